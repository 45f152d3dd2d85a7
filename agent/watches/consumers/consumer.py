"""One consumer: the entries that wait for its acknowledgement, and what became of earlier ones.

An event ends in one of these ways, and its receipt is `running` until then:

    acknowledged                                   handled, or failed with the client's reason
    expired                                        failed, and the client gets a gap
    its name is dropped, or the consumer deleted   failed

The oldest waiting event of each name is the consumer's *current run* of that name, which the journal
has as `running`. A start finds it interrupted, like that of any handler, and begins it again.

Example: the consumer wants `drop`. The log has a tick at position 1, drops at 2 and 4, and ticks at
3 and 5. The stored position is 1, and 2 is running. After an acknowledgement of 2, the position is
3, and 4 is running. After that of 4, the position is 5, and it follows each further tick.

An acknowledgement of many events must stay cheap. So the journal gets only the runs that a report
may ask for: the current ones, the last of each name, and those of rollouts. Any other event counts
as handled because the record has no failure for it. `ReaderState.handled_after` tells the next
start from where that is true.
"""

import asyncio
import logging
from bisect import bisect_right
from collections import deque
from dataclasses import dataclass
from itertools import islice
from operator import attrgetter
lazy from collections.abc import Sequence

from gossip.consul_events import fired_event
from gossip.errors import GossipError
from gossip.events import Gap, UserEvent
from gossip.handlers.cursors import ReaderState
from gossip.handlers.event_reader import SKIP_DELAY, warn_missed
from gossip.handlers.holdup import NOT_ADMITTED, Holdup
from gossip.handlers.outcomes import (
    FILTERED,
    FORGOTTEN,
    HANDLED,
    INTERRUPTED,
    NO_RUN,
    RECEIVED,
    RUNNING,
    failure,
    skipped_for_tags,
)
from gossip.handlers.run_table import MAX_NAMES
from gossip.handlers.runner import HandlerOptions
from gossip.handlers.selection import Selection, Taken
from gossip.system.log_values import Value
from gossip.system.machine import machine_of
from gossip.system.waiters import Waiters
lazy from agent.watches.consumers.intake import Waiting
lazy from gossip.delivery.event_feed import EventFeed
lazy from gossip.handlers.cursors import ProgressFile
lazy from gossip.handlers.journal import RunJournal
lazy from gossip.serf.event_log.entries import Entry
lazy from gossip.serf.event_log.latest import Rank
lazy from gossip.wire.receipt import Receipt

__all__ = ["BACKLOG_LIMIT", "Consumer", "ConsumerError"]

log = logging.getLogger(__name__)

BACKLOG_LIMIT = 300.0
"""Seconds that an entry may wait before log and overview name its consumer."""
MAX_CURRENT = 64
"""Names that have a current run. The events of further names wait like those of a busy handler."""
_NOT_ACKNOWLEDGED = "it has not acknowledged it"
_POSITION = attrgetter("position")
_OUR_REASONS = (*NO_RUN, INTERRUPTED, FORGOTTEN.stderr)
"""The journal gives a meaning to a reason that begins like one of these."""


class ConsumerError(GossipError):
    """A request about a consumer is invalid, and has changed nothing."""


@dataclass(slots=True)
class _Loss:
    """Entries up to a position are gone, at most `count` of them. None stands for an unknown number."""

    count: int | None
    until: int
    since: float


class Consumer:
    """The consumer `name`, which takes the events with these `names`. An empty one stands for all.

    It begins after the position `first`, unless its `file` has a position that the log knows.

    Attributes:
        begins_after: the entries up to here are never offered to it.
        options: describe it to the journal.
        holdup: knows for how long its oldest entry has waited.
        last_contact: the Unix time of its client's last request since the agent's start, if any.
    """

    def __init__(
        self,
        name: str,
        names: tuple[str, ...],
        file: ProgressFile,
        first: int,
        *,
        feed: EventFeed,
        journal: RunJournal,
        moves: int,
    ) -> None:
        self.name = name
        self.file = file
        self.begins_after = first
        self.options = HandlerOptions(f"consumer {name}", names, fingerprints=(name,))
        self.holdup = Holdup(self.options.description, BACKLOG_LIMIT)
        self.holdup.cause = _NOT_ACKNOWLEDGED
        self.last_contact: float | None = None
        self._feed = feed
        self._journal = journal
        self._moves = moves
        self._clock = asyncio.get_running_loop().time
        self._record = journal.record_for(file)
        self._selection = Selection(feed, names)
        self._waiting: deque[Waiting] = deque()
        self._current: dict[str, Waiting] = {}  # by name
        self._notices = 0  # the waiting entries that report lost events
        self._loss: _Loss | None = None
        self._created_at = first  # the position, or 0 if an earlier start created it
        self._edited_at = 0
        self._handled_after = first
        self._expects_repeats = False  # the log has lost entries, which peers may supply again
        self._readers: Waiters[None] = Waiters()
        self._is_held = False
        self._is_closed = False
        if file.state is not None:
            self._resume(file.state)
        self._record.passed = self.begins_after
        self._hurried_at = self.begins_after  # the last position that was stored without a delay
        file.save(self._state(), 0.0)  # a new position must replace a lost one before a kill
        journal.readers.append(self)

    def _resume(self, saved: ReaderState) -> None:
        feed = self._feed
        self._created_at = 0
        position = feed.position(saved.after) if saved.after else None
        if position is None:
            self._expects_repeats = True
            self.lose(None, self.begins_after)
        else:
            self.begins_after = max(position, feed.first)
            handled_after = feed.position(saved.handled_after) if saved.handled_after else None
            self._handled_after = position if handled_after is None else handled_after
            if saved.missed or saved.has_gap:
                self.lose(None if saved.has_gap else saved.missed, position)
            if position < feed.first:
                self.lose(feed.first - position, feed.first)
        self._record.forget(self._handled_after)

    def hold(self) -> None:
        """Show no entry until `release`, except a gap, which an empty page's cursor would pass."""
        self._is_held = True
        self.holdup.cause = NOT_ADMITTED

    def release(self) -> None:
        """Undo `hold`."""
        self._is_held = False
        self.holdup.cause = _NOT_ACKNOWLEDGED
        self._readers.wake(None)

    def close(self) -> None:
        """End the waits of its readers. The waiting events stay for the next start."""
        self._is_closed = True
        self.holdup.close()
        self._readers.wake(None)
        self._journal.readers.remove(self)

    # Requests of the client

    @property
    def backlog(self) -> int:
        """The number of entries that wait. A gap is one."""
        return len(self._waiting) + (self._loss is not None)

    @property
    def position(self) -> int:
        """No event up to here waits."""
        return self._waiting[0].position - 1 if self._waiting else self._record.passed

    def note_contact(self) -> None:
        """Note a request of the client."""
        self.last_contact = machine_of().wall()

    def read(self, after: int, limit: int) -> list[Entry]:
        """Return a gap, if there is one, and up to `limit` waiting entries, all after a position."""
        self.expire()
        found: list[Entry] = []
        if self._loss is not None and self._loss.until > after:
            found.append(Gap(self._loss.count or 0, cursor=self._feed.cursor(self._loss.until)))
        if self._is_held:
            return found
        start = self._count_until(after)
        return found + [one.entry for one in islice(self._waiting, start, start + limit)]

    async def wait(self, seconds: float) -> bool:
        """Wait until an entry waits, or the consumer is closed. Return False after `seconds`."""

        def has_news() -> bool:
            is_readable = bool(self._waiting) and not self._is_held
            return is_readable or self._loss is not None or self._is_closed

        return await self._readers.until(None, has_news, seconds)

    def acknowledge(self, position: int, reason: str | None) -> bool:
        """End the entries up to a position. With a `reason`, the one at that position has failed.

        Return whether anything has changed. The caller must then await `store`.

        Raises:
            ConsumerError: other events would count as handled, and none as failed.
        """
        self.expire()
        count = self._count_until(position)
        if reason is not None and count and self._waiting[count - 1].position != position:
            raise ConsumerError(
                "No event of this consumer is at that cursor, so none would count as failed."
                " Give the Cursor of the entry that has failed"
            )
        has_changed = self._acknowledge_loss(position) or count > 0
        ended = [self._waiting.popleft() for _ in range(count)]
        if reason is not None and ended:
            self._end(ended[:-1], HANDLED)
            self._end(ended[-1:], self._failure(reason))
            if ended[-1].name is not None:
                text = "a consumer has failed to handle an event consumer=%s name=%s"
                log.warning(text, self.name, Value(ended[-1].name))
        else:
            self._end(ended, HANDLED)
        self._begin_next(ended)
        return has_changed

    def _acknowledge_loss(self, position: int) -> bool:
        """End the gap, or shrink it if the client had read a part of it before that expired."""
        loss = self._loss
        if loss is None:
            return False
        if position >= loss.until:
            self._loss = None
            return True
        if loss.count is None or loss.count <= loss.until - position:
            return False
        loss.count = loss.until - position
        return True

    def _failure(self, reason: str) -> Receipt:
        outcome = failure(reason)
        if not outcome.stderr:
            return failure(f"the consumer {self.name} gave no reason")
        if outcome.stderr.startswith(_OUR_REASONS):
            return failure(f"{self.name}: {outcome.stderr[:100]}")
        return outcome

    def change(self, names: tuple[str, ...], reason: str) -> None:
        """Take events with other names from now on. The waiting ones that these exclude fail."""
        passed = self._record.passed
        self._selection.change(names, passed)
        self.options = self.options._replace(names=names)
        self._record.forget(self._edited_at)  # the selection keeps only some former names
        self._edited_at = passed
        self._handled_after = passed  # the next start knows only the new names
        excluded = [one for one in self._waiting if not self._takes(one.name)]
        self._waiting = deque(one for one in self._waiting if self._takes(one.name))
        events = [one for one in excluded if one.name is not None]
        warn_missed(self.options.description, len(events), reason)
        self._end(excluded, failure(f"the consumer {self.name} did not get it, because {reason}"))
        self._follow_backlog()

    async def store(self) -> None:
        """Write the state, and wait for the disk as a handler does before its run."""
        await self.file.save_now(self._state())

    # Called by the intake

    def wants(self, position: int, name: str | None) -> bool:
        """Whether an entry is for this consumer. Without a name, it may concern any."""
        return position > self.begins_after and self._takes(name)

    def _takes(self, name: str | None) -> bool:
        names = self.options.names
        return name in names or "" in names or (name is None and bool(names))

    def add(self, waiting: Waiting) -> None:
        """Let an entry wait, unless the client had acknowledged it before the log lost it."""
        entry = waiting.entry
        if not isinstance(entry, UserEvent):
            self._notices += 1
        elif self._expects_repeats and self._record.had_before_start(entry):
            self._record.forget(waiting.position)
            self._handled_after = waiting.position
            return
        self._waiting.append(waiting)
        self._begin(waiting)
        if len(self._waiting) == 1:
            self._follow_backlog()

    def skip(self, position: int, name: str) -> None:
        """Pass over an event that asks for tags which this member lacks."""
        self._record.passed = position
        self._record.add(position, position, [name], FILTERED)
        self._handled_after = max(self._handled_after, position)

    def lose(self, count: int | None, until: int) -> None:
        """Add to the gap that entries up to a position are gone. None is an unknown number."""
        loss = self._loss
        if loss is None:
            log.warning("a consumer gets a gap, because events are gone consumer=%s", self.name)
            since = self._waiting[0].arrived_at if self._waiting else self._clock()
            self._loss = _Loss(count, until, since)
        else:
            loss.count = None if count is None or loss.count is None else loss.count + count
            loss.until = max(loss.until, until)
        self._follow_backlog()

    def follow(self, position: int) -> None:
        """Note that the entries up to a position have been offered."""
        self._record.passed = max(self._record.passed, position)
        self.expire()
        # After a kill, the expiry of a stored position is a gap. So in a burst, store it in time.
        is_urgent = self._hurried_at < min(self.position, (self._feed.first + position) // 2)
        if is_urgent:
            self._hurried_at = self.position
        self.file.save(self._state(), 0.0 if is_urgent else SKIP_DELAY)

    def expire(self) -> None:
        """Let the waiting events fail that the log has dropped, and put a gap in their place."""
        first = self._feed.first
        if not self._waiting or self._waiting[0].position > first:
            return
        count = self._count_until(first)
        self.lose(count, self._waiting[count - 1].position)
        expired = [self._waiting.popleft() for _ in range(count)]
        self._end(expired, failure(f"it expired before the consumer {self.name} acknowledged it"))
        self._begin_next(expired)

    # Runs

    def _begin(self, waiting: Waiting) -> None:
        """Make an event the current run of its name, unless there is one."""
        name = waiting.name
        if name is not None and name not in self._current and len(self._current) < MAX_CURRENT:
            self._current[name] = waiting
            self._journal.activity.begin(self._run_key(name), [name])
            self._journal.note(self._record.key, self.options, _taken([waiting]), RUNNING)

    def _end(self, ended: Sequence[Waiting], outcome: Receipt) -> None:
        """Note the outcome of entries that wait no more."""
        events = [one for one in ended if one.name is not None]
        self._notices -= len(ended) - len(events)
        if not events:
            return
        last = {one.name or "": one for one in events}
        noted = {one.position: one for one in events if one.is_of_rollout}
        noted |= {one.position: one for one in sorted(last.values(), key=_POSITION)[-MAX_NAMES:]}
        for name in last.keys() & self._current.keys():
            noted[last[name].position] = last[name]
            if self._current[name].position <= last[name].position:
                current = self._current.pop(name)
                noted[current.position] = current
        taken = _taken(sorted(noted.values(), key=_POSITION))
        for name in dict.fromkeys(one.event.name for one in taken):
            if name not in self._current:
                self._journal.activity.begin(self._run_key(name), [name])  # if it had no run
                self._journal.activity.end(self._run_key(name), self._clock())
        self._journal.note(self._record.key, self.options, taken, outcome)
        self._record.note_run(taken, self.options)
        if outcome != HANDLED:
            self._handled_after = max(self._handled_after, events[-1].position)
            if events[-1].position > self._feed.first:  # else no receipt can ask for them
                self._record.add(events[0].position, events[-1].position, last, outcome)

    def _begin_next(self, ended: Sequence[Waiting]) -> None:
        """Begin the next run for each name of the entries that have just ended."""
        for last in {one.name: one for one in ended}.values():
            following = last.next
            while following is not None and not self._is_waiting(following.position):
                following = following.next
            if following is not None:
                self._begin(following)
        self._follow_backlog()

    def _run_key(self, name: str) -> str:
        return f"{self._record.key} {name}"

    def _count_until(self, position: int) -> int:
        """Count the waiting entries up to a position, without visiting a long deque's slow middle."""
        if not self._waiting:
            return 0
        at_most = min(len(self._waiting), max(position - self._waiting[0].position + 1, 0))
        return bisect_right(self._waiting, position, hi=at_most, key=_POSITION)

    def _is_waiting(self, position: int) -> bool:
        index = self._count_until(position)
        return index > 0 and self._waiting[index - 1].position == position

    def _follow_backlog(self) -> None:
        if not self.backlog:
            self.holdup.release()
            return
        self.holdup.hold(self._loss.since if self._loss else self._waiting[0].arrived_at)
        self._readers.wake(None)

    def _state(self) -> ReaderState:
        loss = self._loss
        return ReaderState(
            after=self._feed.cursor(self.position),
            missed=(loss.count or 0) if loss else 0,
            fingerprints=self.options.fingerprints,
            names=self.options.names,
            high_water_marks=self._record.marks,
            key=self._record.key,
            ran=self._record.ran,
            moves=self._moves,
            handled_after=self._feed.cursor(self._handled_after),
            has_gap=loss is not None and loss.count is None,
        )

    # Receipts and reports

    def outcome_of(self, logged: UserEvent) -> Receipt:
        """Return this consumer's outcome for a logged event."""
        position, event = self._feed.position(logged.cursor or "") or 0, fired_event(logged)
        if position <= self._created_at or not self._selection.was_wanted(position, event.name):
            return RECEIVED
        if self._is_waiting(position):
            return RUNNING
        found = self._record.outcome_of(Taken(position, event, logged), is_coalescable=False)
        if found == FILTERED:
            return skipped_for_tags(has_them_now=self._feed.has_tags_for(event))
        return HANDLED if found == RECEIVED else found

    def is_behind(self, name: str) -> bool:  # noqa: ARG002 - as the journal's `Reader`
        """Return False, because only a `latest` handler is owed the retained event."""
        return False

    def last_rank(self, name: str) -> Rank:
        """Return the rank of the last event of a name that has ended."""
        return self._record.last_rank(name)

    def has_waiting(self, name: str) -> bool:
        """Whether an event of this name is the current run."""
        return name in self._current

    def has_loss(self, name: str) -> bool:
        """Whether it takes events of this name, and has yet to acknowledge a loss."""
        return (self._loss is not None or self._notices > 0) and self._takes(name)


def _taken(entries: Sequence[Waiting]) -> list[Taken]:
    return [
        Taken(one.position, fired_event(one.entry), one.entry)
        for one in entries
        if isinstance(one.entry, UserEvent)
    ]
