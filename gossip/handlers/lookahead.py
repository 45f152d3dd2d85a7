"""Reads the log ahead of a handler that wants only the latest event of some names.

The reader still takes events in the log's order. It skips one if a newer one is anywhere in the log,
or was there before a restart. An event that is put back is judged again, so it can be overtaken.

A late event is also skipped for a newer retained one. It may come from another history, whose Lamport
times only `RetainedEvents` can put in order; see `gossip.retained.histories`.

An event is *late* if it arrives over a second after its firing, by the two machines' clocks. The member
may be catching up, so the event waits 0.5 s for a newer one, or about 3 s in all while newer ones keep
coming. It also waits up to 5 s while the member fetches retained events.

A newer event replaces one that waits for another attempt, because its handler cannot start or an
idempotent watch was interrupted. The newest event still waits behind earlier ones of other names.
"""

import asyncio
import logging

from gossip.events import UserEvent
from gossip.serf.event_log.latest import Latest
from gossip.system.log_values import Value
from gossip.system.machine import machine_of
lazy from gossip.handlers.catch_up import CatchUp
lazy from gossip.handlers.cursors import ReaderState
lazy from gossip.handlers.runner import Runner
lazy from gossip.handlers.selection import Selection, Taken
lazy from gossip.view.view import PoolView

__all__ = ["Lookahead"]

log = logging.getLogger(__name__)

LATE = 1.0
"""Seconds from firing to arrival beyond which the member is probably catching up."""
SETTLE, MAX_SETTLE = 0.5, 3.0
"""Seconds that a late event waits for a newer one, and that several in a row wait in total."""
PAGE = 256
"""Entries that are read before other tasks get a turn."""


class Lookahead:
    """The latest events for one reader, which has a `saved` state or starts at position `first`.

    With a state, the whole log counts: the state may be damaged, or from before the handler had `latest`.
    """

    def __init__(
        self,
        cluster: PoolView,
        runner: Runner,
        saved: ReaderState | None,
        first: int,
        catch_up: CatchUp,
    ) -> None:
        self._cluster, self._feed = cluster, cluster.feed
        self._runner = runner
        self._catch_up = catch_up
        self._first = 0 if saved else first
        self._position = self._first
        self._highest = 0  # the highest Lamport time that was noted from the log
        self._settled = 0  # the position of the last event that has waited
        self._deadline: float | None = None
        self.latest = Latest(saved.latest if saved else ())
        if saved and saved.latest and not self._feed.position(self._feed.start):  # the log is lost
            self._check_clock()

    def rewind(self) -> None:
        """Read the log again, because an edit may have added names."""
        self._position = self._first

    async def prepare(self, taken: Taken, selection: Selection, arrived_at: float) -> bool:
        """Take one step towards judging an event. Return False if another is needed."""
        if not self._read_page(selection):
            await asyncio.sleep(0)
            return False
        if taken.event.tag_selector:  # the page may have been read before the tags were set
            self.latest.note(taken.event)
        if self.latest.supersedes(taken.event):
            return not self._check_clock()
        now, fired_at = asyncio.get_running_loop().time(), taken.logged.fired_at
        waited, deadline = now - arrived_at, self._deadline or now + MAX_SETTLE
        is_late = fired_at is not None and machine_of().wall() - waited - fired_at > LATE
        if is_late and waited < MAX_SETTLE and now < deadline and taken.position > self._settled:
            self._settled, self._deadline = taken.position, deadline
            await asyncio.sleep(SETTLE)
            await self._catch_up.retained_events.up_to_date()
            return False
        is_copy = taken.event.ltime < taken.logged.ltime  # a retry has sent an old event again
        if (is_late or is_copy) and (rival := self._catch_up.rival_of(taken.event)):
            self.latest.note_rank(rival.name, rival.rank)
        self._deadline = None
        return True

    def skips(self, taken: Taken) -> bool:
        """Whether the handler must skip a prepared event. If so, log it."""
        event = taken.event
        if event.name not in self._runner.options.latest or not self.latest.supersedes(event):
            return False
        name = Value(self._runner.holdup.name)
        log.info("event is superseded id=%s ltime=%d watch=%s", event.id, event.ltime, name)
        return True

    def _read_page(self, selection: Selection) -> bool:
        """Note the next entries. Return whether they were the last."""
        feed = self._feed
        page = feed.read(feed.cursor(self._position), PAGE)
        for entry in page:
            self._position = feed.position(entry.cursor or "") or 0
            taken = isinstance(entry, UserEvent) and selection.wanted(self._position, entry)
            if taken and taken.event.name in self._runner.options.latest:
                self.latest.note(taken.event)
                self._highest = max(self._highest, taken.event.ltime)
        return len(page) < PAGE

    def _check_clock(self) -> bool:
        """Forget stored events that the Lamport clock has not reached. Return whether there were any.

        The clock has then started again, and they would supersede every new event.
        """
        clock = max(self._cluster.node.event_clock.time, self._highest + 1)
        if not self.latest.forget_from(clock):
            return False
        self.rewind()
        log.warning(
            "the Lamport clock is behind a handler's latest event, as after a loss of data;"
            " new events count as newer watch=%s",
            Value(self._runner.holdup.name),
        )
        return True
