"""The events that wait for one watch or event handler, and which of them comes next.

They are the log's entries after a position, and the delayed events before it. The backlog only
reads the handler's record of runs: `gossip.handlers.event_reader` keeps it, and the files.

A handler is notified of these losses, in ``GOSSIP_EVENTS_MISSED``:

* Events that the member never got, or that expired before their turn. All count, whatever their names.
* The events of a run that a kill, stop or reload cut short.
* Events that expired while the handler could not start, or that an edited filter excludes. An event
  that waits during an edit must pass both the old filter and the new one.
* A lost log or progress file, or a log that was set aside. This counts as 1, since the number is
  unknown.

After a restart, the waiting events are coalesced as if they had come together.
"""

import asyncio
from enum import Enum, auto
from typing import NamedTuple
lazy from collections.abc import Callable, Sequence

from gossip.events import EventsMissed, Gap, UserEvent
from gossip.handlers.arrivals import Arrivals
from gossip.handlers.cursors import ReaderState
from gossip.handlers.lookahead import Lookahead
from gossip.handlers.selection import Selection
lazy from gossip.consul_events import FiredEvent
lazy from gossip.handlers.catch_up import CatchUp
lazy from gossip.handlers.cursors import Floors
lazy from gossip.handlers.record import RunRecord
lazy from gossip.handlers.runner import Runner
lazy from gossip.handlers.selection import Accepts, Taken
lazy from gossip.view.view import PoolView

__all__ = ["Backlog", "Found", "Skip"]

PAGE = 256
"""Entries that are read before other tasks get a turn."""
_EXPIRED_WHILE_DOWN = "they expired while this member was down"


class Skip(Enum):
    """Why an event that was meant for a handler gets no run."""

    DUPLICATE = auto()
    """The handler had it before a restart. The log lost it, and has fetched it again."""
    SUPERSEDED = auto()
    """The handler wants only the latest event of this name, and there is a newer one."""
    SUPERSEDED_WHILE_DELAYED = auto()
    """The same for a delayed event, which also stands for those that were coalesced into it."""
    EXCLUDED = auto()
    """It was waiting when an edit narrowed the filter. It counts as missed."""
    OTHER_TAGS = auto()
    """It selected this member by tags that the member no longer has."""


class Found(NamedTuple):
    """An event that has left the backlog. `skip` is None if the handler should get it."""

    taken: Taken
    skip: Skip | None = None


class Backlog:
    """What waits for one runner's handler, from position `first` or from where `resume` says.

    `on_loss` gets the number of lost events and the reason. `accepts` is as for `Selection`.

    Attributes:
        position: the entries up to here have been taken.
        delayed: events that were taken and wait to be coalesced, oldest first.
        arrivals: knows when each entry arrived, while it listens to the feed.
    """

    def __init__(
        self,
        cluster: PoolView,
        runner: Runner,
        saved: ReaderState | None,
        first: int,
        *,
        record: RunRecord,
        catch_up: CatchUp,
        accepts: Accepts | None,
        on_loss: Callable[[int, str], None],
    ) -> None:
        self._feed = cluster.feed
        self._runner = runner
        self._on_loss = on_loss
        self._selection = Selection(self._feed, runner.options.names, accepts)
        self._ahead = Lookahead(cluster, runner, saved, first, catch_up)
        for name in runner.options.latest:  # the progress file may be behind the record
            rank = record.last_rank(name)
            if 0 < rank[0] < cluster.node.event_clock.time:
                self._ahead.latest.note_rank(name, rank)
        self._record = record
        self._harmless_gap: int | None = None  # its position; see `ReaderState.is_ahead`
        self._stop_position: int | None = None
        self.position = first
        self.delayed: list[Taken] = []
        self.arrivals = Arrivals(lambda: self.end)

    @property
    def selection(self) -> Selection:
        """The handler's filter."""
        return self._selection

    @property
    def end(self) -> int:
        """The position of the newest entry."""
        return self._feed.position(self._feed.end) or 0

    def stop_at_end(self) -> None:
        """Note that the entries from now on are not for this handler."""
        if self._stop_position is None:
            self._stop_position = self.end

    def unread(self, until: int | None = None) -> list[Taken]:
        """Return the handler's events that have not been taken, up to a position."""
        if until is None:
            until = self.end if self._stop_position is None else self._stop_position
        found = self._selection.between(self._feed.cursor(self.position), until)
        return [taken for taken in found if not self._record.had_before_start(taken.logged)]

    def taken_since(self, position: int) -> list[Taken]:
        """Return the handler's events after a position that have been taken, and are still logged."""
        if position >= self.position:
            return []
        return list(self._selection.between(self._feed.cursor(position), self.position))

    def was_wanted(self, position: int, name: str) -> bool:
        """Whether an event was for the handler when it was logged."""
        if self._stop_position is not None and position > self._stop_position:
            return False
        return self._selection.was_wanted(position, name)

    def has_tags_for(self, event: FiredEvent) -> bool:
        """Whether this member now has the tags that an event asks for."""
        return self._feed.has_tags_for(event)

    def newer_than(self, event: FiredEvent) -> str:
        """Return the ID that supersedes an event, if the handler wants only the latest of its name."""
        return self._ahead.latest.newer_than(event)

    def note_retained(self, event: FiredEvent) -> None:
        """Let a retained event that the handler is about to run supersede older ones in the log."""
        self._ahead.latest.note(event)

    def has_waiting(self, name: str) -> bool:
        """Whether a logged event of this name waits for the handler."""
        return any(taken.event.name == name for taken in (*self.delayed, *self.unread()))

    def coalesces(self, logged: UserEvent) -> bool:
        """Whether an event is delayed before the handler gets it."""
        return logged.coalesce and self._runner.options.coalesces

    # Taking events

    async def take(self, until: int, *, past_losses: bool, may_skip: bool) -> Found | None:
        """Remove the handler's next event up to a position; see `EventReader.take`."""
        feed = self._feed
        while self.position < until:
            if self.position % PAGE == PAGE - 1:
                await asyncio.sleep(0)
            (entry,) = feed.read(feed.cursor(self.position), 1)
            if not isinstance(entry, UserEvent):
                if not past_losses:
                    break
                self._pass_loss(entry)
                continue
            taken = self._selection.named(self.position + 1, entry)
            if taken and not feed.has_tags_for(taken.event, taken.position):
                if await self._gets_tags_for(taken):
                    continue
                self.position += 1
                return Found(taken, Skip.OTHER_TAGS)
            if taken and may_skip and not await self._prepare(taken):
                continue
            self.position += 1
            if taken:
                try:
                    return Found(taken, self._reason_to_skip(taken, may_skip=may_skip))
                except Exception:
                    self.position -= 1  # a restarted task takes it again
                    raise
        return None

    def _reason_to_skip(self, taken: Taken, *, may_skip: bool) -> Skip | None:
        if self._record.had_before_start(taken.logged):
            return Skip.DUPLICATE
        if may_skip and self._ahead.skips(taken):
            return Skip.SUPERSEDED
        return None

    async def take_delayed(self) -> Found | None:
        """Remove the oldest delayed event."""
        while self.delayed:
            if await self._prepare(self.delayed[0]):
                taken = self.delayed.pop(0)
                if self._ahead.skips(taken):
                    return Found(taken, Skip.SUPERSEDED_WHILE_DELAYED)
                return Found(taken)
        return None

    async def _gets_tags_for(self, taken: Taken) -> bool:
        """Wait for tags that this member may be about to set. Return whether they select it."""

        def between(after: str, until: int) -> list[FiredEvent]:
            return [later.event for later in self._selection.between(after, until)]

        await self._feed.wait_for_tags(taken.event, taken.position, between)
        return self._feed.has_tags_for(taken.event)

    async def _prepare(self, taken: Taken) -> bool:
        """Return whether an event can be judged. If not, look again: an edit may have come."""
        if taken.event.name not in self._runner.options.latest:
            return True
        arrived_at = self.arrivals.time_of(taken.position)
        return await self._ahead.prepare(taken, self._selection, arrived_at)

    def _pass_loss(self, entry: EventsMissed | Gap) -> None:
        self.position = self._feed.position(entry.cursor or "") or 0
        if isinstance(entry, EventsMissed):
            self._on_loss(self._record.count_missed(entry), "this member never got them")
        elif entry.missed:
            self._on_loss(entry.missed, "they expired before the handler got them")
        elif self.position != self._harmless_gap:
            self._on_loss(1, "the log was damaged; the true count is unknown")

    # Returning events

    def delay(self, new: Taken) -> None:
        """Keep an event for later. As in Serf, only the highest Lamport time of each name stays."""
        name = new.event.name
        ltime = new.event.ltime
        highest = next((old.event.ltime for old in self.delayed if old.event.name == name), ltime)
        if highest < ltime:
            self.delayed = [old for old in self.delayed if old.event.name != name]
        if highest <= ltime:
            self.delayed.append(new)

    def undo_take(self) -> None:
        """Undo the last `take`, which must have returned an event."""
        self.position -= 1

    def put_back(self, events: Sequence[Taken]) -> list[Taken]:
        """Let the events of a run be taken again. Return those that an edit has excluded since."""
        if events and not self.coalesces(events[0].logged):
            self.position = events[0].position - 1
        else:
            self.delayed[:0] = filter(self._is_wanted, events)
        return self._unwanted(events)

    # Edits

    def follow_edit(self, until: int) -> list[Taken]:
        """Use the runner's filter after a position. Return the waiting events that it excludes."""
        self._ahead.rewind()
        names = self._runner.options.names
        if names == self._selection.names:
            return []
        waiting = [*self.delayed, *self.unread(until)]
        self._selection.change(names, until)
        self.delayed = list(filter(self._is_wanted, self.delayed))
        return self._unwanted(waiting)

    def _is_wanted(self, taken: Taken) -> bool:
        return self._selection.wanted(taken.position, taken.logged) is not None

    def _unwanted(self, events: Sequence[Taken]) -> list[Taken]:
        return [taken for taken in events if not self._is_wanted(taken)]

    # Restarts

    def state(self) -> ReaderState:
        """Return the backlog's part of the state to save."""
        cursor = self._feed.cursor
        return ReaderState(
            after=cursor(self.position),
            delayed_after=cursor(self.delayed[0].position - 1) if self.delayed else "",
            delayed=len(self.delayed),
            names=self._selection.names,
            latest=self._ahead.latest.stored(self._runner.options.latest),
            floors=self.floors_after(self.position),
        )

    def floors_after(self, position: int) -> Floors:
        """Return the floors for a state that names the delayed events and those after a position."""
        if self.delayed:
            position = min(position, self.delayed[0].position - 1)
        return self._selection.floors_after(position)

    def resume(self, saved: ReaderState, start: int) -> bool:
        """Restore the position, filter and delayed events of the previous start.

        `start` is the position after that start's entries. If the log lacks the saved position,
        resume there and return False: the older entries may have been handled.
        """
        if saved.is_ahead:
            self._harmless_gap = start
        position = self._feed.position(saved.after) if saved.after else None
        if position is None:
            self.position = start
            lost = saved.running + saved.delayed
            if not lost and not saved.is_ahead:
                lost = 1
            self._on_loss(lost, "its saved position is lost; the true count is unknown")
            return False
        self.position = position
        if saved.names:
            self._selection = Selection(self._feed, saved.names, self._selection.accepts)
        self._selection.restore_floors(saved.floors, start)
        if saved.delayed_after:
            found = self._selection.between(saved.delayed_after, position)
            self.delayed = [taken for taken in found if taken.logged.coalesce]
            self._on_loss(saved.delayed - len(self.delayed), _EXPIRED_WHILE_DOWN)
        return True

    def coalesce_restored(self) -> None:
        """Coalesce the delayed events again, since `resume` also finds those that were dropped."""
        restored = self.delayed
        self.delayed = []
        for taken in restored:
            self.delay(taken)

    def find_interrupted(self, saved: ReaderState) -> list[Taken]:
        """Return what is left of the run that the previous start did not end, and count the rest."""
        events = list(self._selection.between(saved.running_after, self.position))
        self._on_loss(saved.running - len(events), _EXPIRED_WHILE_DOWN)
        return events
