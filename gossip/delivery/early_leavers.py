"""Asks the members that leave after an event's firing, but before its receipts are collected.

An event spreads while its sender still waits: for its disk, for ``retain``, for the failures from
before its join, or for the further parts of a selection. A handler may stop its member meanwhile.
The collection omits the members that have left when it begins, and they may have ended by then.

So the sender notes who is alive at the firing, and asks each of those as soon as it begins to leave.
A fires, and waits 2 s for ``retain``:

    the member                                          in A's receipts
    B began to leave before the firing                  omitted
    C leaves, answers "handled", and ends               handled
    D leaves, and its handler still runs after 2 s      asked on, like any other member
    worker E answers that it leaves without beginning   omitted

If nobody leaves, nothing is sent. Serf and Consul give no receipts, so such a leaver stays omitted.
"""

from contextlib import suppress
from typing import NamedTuple
lazy from collections.abc import Callable, Iterable

from gossip.errors import GossipError
from gossip.events import MemberStatus
from gossip.serf.tags import is_capable
lazy from gossip.serf.event_log.receipts import Tally
lazy from gossip.serf.node import Node
lazy from gossip.wire.receipt import Receipt, Subject

__all__ = ["AWAY", "EarlyLeavers", "Leavers"]

AWAY = (MemberStatus.LEAVING, MemberStatus.LEFT)
"""The statuses of a member that owes no receipt for a new event."""
ASKING_TIME = 60.0
"""Seconds for which a leaver is asked at most. Every wait of the sender is shorter."""


class Leavers(NamedTuple):
    """The early leavers of one event: the `final` receipts, and those who are still `owing` one."""

    final: dict[str, Receipt]
    owing: list[str]


class _Inquiry:
    """The questions about one event. It has at most one tally, which uses the event's reserved slot."""

    def __init__(self, node: Node, subject: Subject) -> None:
        self._node = node
        self._subject = subject
        self._tally: Tally | None = None
        self._asked: list[str] = []
        self._final: dict[str, Receipt] = {}
        self._excused: set[str] = set()

    def ask(self, leavers: list[str], now: float) -> None:
        """Ask those of the leavers that have no result yet."""
        self.stop(now)
        self._asked = self.result(leavers).owing
        with suppress(GossipError):  # without a tally, they are asked when the collection begins
            self._tally = self._node.ask_receipts(
                self._subject, ASKING_TIME, now, on_done=lambda _now: None, asked=self._asked
            )

    @property
    def is_asking(self) -> bool:
        """Whether its tally is open."""
        return self._tally is not None and not self._tally.done

    def stop(self, now: float) -> None:
        """End the questions, and keep their results."""
        tally, self._tally = self._tally, None
        if tally is None:
            return
        if not tally.done:
            self._node.close_receipts(tally.number, now)
        for name in self._asked:
            if name not in tally.members:
                self._excused.add(name)
            elif name not in tally.open:
                self._final[name] = tally.members[name]

    def result(self, leavers: list[str]) -> Leavers:
        """Return what the stopped questions have shown of these members."""
        final = {name: self._final[name] for name in leavers if name in self._final}
        owing = [name for name in leavers if name not in final and name not in self._excused]
        return Leavers(final, owing)


class EarlyLeavers:
    """The early leavers of one request, which collects the receipts of its first `events` events.

    A member that leaves between two parts of a selection was alive at the first, so it counts for all.
    `wake` tells the driver that the node has output.
    """

    def __init__(
        self,
        node: Node,
        clock: Callable[[], float],
        wake: Callable[[], None],
        *,
        events: int,
        handled: bool,
    ) -> None:
        self._node = node
        self._clock = clock
        self._wake = wake
        self._events = events
        self._handled = handled
        self._alive: list[str] = []
        self._leavers: list[str] = []
        self._inquiries: dict[Subject, _Inquiry] = {}

    @property
    def unused_slots(self) -> int:
        """The slots that are reserved for the request, and that no tally fills now."""
        return self._events - sum(inquiry.is_asking for inquiry in self._inquiries.values())

    def note_firing(self, series: bytes, seq: int) -> None:
        """Note an event of the request, at the instant of its firing."""
        if len(self._inquiries) >= self._events:
            return
        if not self._inquiries:
            alive = self._node.members.with_status(MemberStatus.ALIVE)
            self._alive = [one.info.name for one in alive if is_capable(one.info.meta)]
        subject = series, seq, self._handled
        self._inquiries[subject] = _Inquiry(self._node, subject)
        if self._leavers:
            self._inquiries[subject].ask(self._leavers, self._clock())

    def check(self) -> None:
        """Ask the members that have begun to leave. Call it after each change of a member's status."""
        leavers = self._away_now()
        if set(leavers).difference(self._leavers):
            for inquiry in self._inquiries.values():
                inquiry.ask(leavers, self._clock())
            self._wake()
        self._leavers = leavers

    def take(self, subject: Subject, excluded: Iterable[str]) -> Leavers:
        """Stop asking about an event, because its collection begins.

        Return its early leavers, without those that its filter has `excluded`.
        """
        inquiry = self._inquiries.pop(subject, None) or _Inquiry(self._node, subject)
        inquiry.stop(self._clock())
        return inquiry.result(sorted(set(self._away_now()).difference(excluded)))

    def close(self) -> None:
        """Stop asking, also about the events of a request that goes on without its caller."""
        self._events = 0
        while self._inquiries:
            self._inquiries.popitem()[1].stop(self._clock())

    def _away_now(self) -> list[str]:
        members = self._node.members
        return [
            name
            for name in self._alive
            if (member := members.get(name)) is None or member.status in AWAY
        ]
