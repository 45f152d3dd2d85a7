"""Takes the date of a leave from a witness, if its packets have waited during our stall.

Such an end is first dated at the wake. That would blame the member for each event of the pause. So
this node asks other members for their entry, and takes its date if that is earlier. The end is
otherwise an ordinary one: it is shared at once, and stays if nobody knows it.

An event that was logged before the end is at least as old. That matters once the end has its true
date, because the only other sign of the event's age may be its sender's clock. A push/pull shows
no such order, so an end that comes in one keeps the date of the wake.
"""

lazy from collections.abc import Callable, Iterator

from gossip.serf.status.rules import BACKLOG_TIME, ROUNDING
from gossip.serf.tags import is_capable
from gossip.swim.evidence import Way
from gossip.swim.members import Status
lazy from gossip.serf.state import SerfState
lazy from gossip.serf.status.failure_table import Entry
lazy from gossip.swim.members import Record

__all__ = ["LateEnds"]

ATTEMPTS = 3
"""Witnesses that are asked about an end. One may have stalled too, or have missed the leave."""


class LateEnds:
    """The ends that one node has read from its backlog.

    Args:
        fetch: asks a member for its entries.
        is_fetching: says whether such a fetch is under way.
        is_backlog: says whether news at a local time may have waited during a stall.
    """

    def __init__(
        self,
        serf: SerfState,
        *,
        fetch: Callable[[str, float], None],
        is_fetching: Callable[[], bool],
        is_backlog: Callable[[float], bool],
    ) -> None:
        self._serf = serf
        self._fetch = fetch
        self._is_fetching = is_fetching
        self._is_backlog = is_backlog
        self._attempts_left: dict[str, int] = {}
        self._logged_before: dict[str, int] = {}  # `Entries.appended` when the end was read
        self._is_timed = False

    def __contains__(self, name: str) -> bool:
        return name in self._logged_before

    def is_undated(self, name: str) -> bool:
        """Whether the date of a name's end is still to come from a witness."""
        return name in self._attempts_left

    def read_after(self, position: int) -> Iterator[str]:
        """Yield the names whose ends were read after so many entries had been logged."""
        return (name for name, count in self._logged_before.items() if count >= position)

    def note(self, name: str, entry: Entry, held: Entry | None, now: float) -> None:
        """Note an entry that replaces the `held` one."""
        self._attempts_left.pop(name, None)
        is_new_end = entry.info is None and (held is None or held.version != entry.version)
        if is_new_end and self._is_from_waiting_packet(entry, now):
            self._attempts_left[name] = ATTEMPTS
            self._logged_before[name] = self._serf.event_log.entries.appended
            self._ask_later(now)

    def _is_from_waiting_packet(self, end: Entry, now: float) -> bool:
        serf = self._serf
        way, _ = serf.journal.origin
        is_dated_now = end.at >= serf.driver_time(now)
        return is_dated_now and self._is_backlog(now) and way is not Way.EXCHANGE

    def forget(self, name: str) -> None:
        """Note that a name has no entry any more."""
        self._attempts_left.pop(name, None)
        self._logged_before.pop(name, None)

    def corrects(self, name: str, held: Entry, witnessed: Entry) -> bool:
        """Whether a witness's entry is our undated end, with an earlier date.

        An end that has lost its tags is not, because its member is back or was removed.
        """
        return (
            self.is_undated(name)
            and witnessed.version == held.version
            and (witnessed.departed is None) == (held.departed is None)
            and witnessed.at < held.at - ROUNDING
        )

    def _ask_later(self, now: float) -> None:
        if not self._is_timed:
            self._is_timed = True
            self._serf.membership.timers.call_at(now + BACKLOG_TIME, self._ask)

    def _ask(self, now: float) -> None:
        self._is_timed = False
        if not self._attempts_left:
            return
        self._ask_later(now)
        if self._is_fetching():
            return
        self._attempts_left = {name: left - 1 for name, left in self._attempts_left.items() if left}
        if self._attempts_left:
            for witness in self._serf.membership.table.choose(1, self._is_witness):
                self._fetch(witness.info.name, now)

    def _is_witness(self, record: Record) -> bool:
        is_other = record is not self._serf.membership.own
        return is_other and record.status is Status.ALIVE and is_capable(record.info.meta)
