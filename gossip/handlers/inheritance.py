"""Passes the waiting events of removed handlers to the handlers that are added at the same time.

No comparison can tell for sure whether a new handler is an edited old one. So a new handler, the
*heir*, gets each event that its filter selects and that waits for all the removed handlers that
took it. Say that A and B are removed, and C is added, with one filter:

    event   A           B           C
    v1      has run     has run     nothing
    v2      has run     waits       counts it as missed, since nobody knows which one C continues
    v3      waits       waits       runs it

The heir begins to read where the slowest of them stood. *Floors* hide the other events up to the
edit: C's floor is the position of v2. Each name has its own floor, because handlers for different
names stand at different positions. A waiting event below its floor counts as missed, such as one that
was delayed for coalescing while a later one of its name ran.
"""

from typing import NamedTuple
lazy from collections.abc import Collection, Sequence

from gossip.handlers.cursors import UNKNOWN, ReaderState
from gossip.handlers.runner import HandlerOptions
from gossip.handlers.selection import Selection, takes
from gossip.serf.event_log.latest import key_of
lazy from gossip.delivery.event_feed import EventFeed
lazy from gossip.handlers.record import RunRecord
lazy from gossip.handlers.selection import Taken

__all__ = ["Inheritance", "Legacy", "inherit", "stored_legacy"]

MAX_FLOORS = 16
"""Names with a floor of their own. Further ones share one, so their events may count as missed."""


class Legacy(NamedTuple):
    """What a removed handler leaves behind.

    Attributes:
        state: its last state. The names are those of its filter.
        position: it has taken the entries up to here.
        pending: the positions of the events that it has taken, but not begun.
        interrupted: the events of a run that a stop has cut short.
    """

    state: ReaderState
    selection: Selection
    record: "RunRecord"
    position: int
    pending: Collection[int] = ()
    interrupted: Sequence[Taken] = ()

    def took(self, taken: Taken) -> bool:
        """Whether an event was for this handler."""
        return self.selection.was_wanted(taken.position, taken.event.name)

    def is_waiting(self, taken: Taken) -> bool:
        """Whether this handler has yet to begin an event that it took."""
        if self.record.earlier_run(taken):
            return False
        if taken.position in self.pending:
            return True
        return taken.position > self.position and not self.record.had_before_start(taken.logged)


class Inheritance(NamedTuple):
    """What one new handler gets.

    Attributes:
        state: where it begins. Its losses include the next two kinds.
        events: those that it runs.
        doubtful: the positions of the waiting events that it must not run.
        interrupted: the positions of those whose runs were cut short.
    """

    state: ReaderState
    events: list[Taken]
    doubtful: set[int]
    interrupted: set[int]


def stored_legacy(feed: EventFeed, saved: ReaderState, record: RunRecord, until: int) -> Legacy:
    """Return the legacy in a progress file. An unusable one may have begun any event `until` then."""
    selection = Selection(feed, saved.names or ("",))
    position = feed.position(saved.after) if saved.after and saved.names else None
    if position is None:
        return Legacy(UNKNOWN._replace(names=selection.names), selection, record, until)
    selection.restore_floors(saved.floors, until)
    record.resume(HandlerOptions("", saved.names))
    pending: set[int] = set()
    interrupted: list[Taken] = []
    if saved.delayed_after:
        delayed = selection.between(saved.delayed_after, position)
        pending = {taken.position for taken in delayed if taken.logged.coalesce}
    if saved.running_after and not record.has_ended_saved_run():
        interrupted = list(selection.between(saved.running_after, position))[: saved.running]
    pending.difference_update(taken.position for taken in interrupted)
    return Legacy(saved, selection, record, position, pending, interrupted)


def inherit(
    feed: EventFeed, heir: HandlerOptions, legacies: Sequence[Legacy], until: int
) -> Inheritance | None:
    """Return what a new handler gets of the entries `until` a position. None if that is nothing."""
    legacies = [one for one in legacies if _overlap(one.state.names, heir.names)]
    begins = (min([one.position, *(at - 1 for at in one.pending)]) for one in legacies)
    first = min([until, *begins])
    missed = max((one.state.missed for one in legacies), default=0)
    interrupted = {
        taken.position
        for one in legacies
        for taken in one.interrupted
        if takes(heir.names, taken.event.name)
    }
    waiting, hidden = [], []
    for taken in Selection(feed, heir.names).named_between(feed.cursor(first), until):
        waits = [one.is_waiting(taken) for one in legacies if one.took(taken)]
        if any(waits):
            waiting.append(taken)
        if not waits or not all(waits):
            hidden.append(taken)
    names = list(dict.fromkeys(taken.event.name for taken in waiting))
    floors = dict.fromkeys(["", *names[:MAX_FLOORS]], first)

    def group_of(taken: Taken) -> str:
        return taken.event.name if taken.event.name in floors else ""

    floors |= {group_of(taken): taken.position for taken in hidden}
    events = [taken for taken in waiting if taken.position > floors[group_of(taken)]]
    doubtful = {one.position for one in waiting}.difference(one.position for one in events)
    missed += len(doubtful | interrupted)
    if first == until and not missed:
        return None
    # In ascending order, so that the newest event of each name counts.
    latest = {row[0]: row for row in sorted(row for one in legacies for row in one.state.latest)}
    state = ReaderState(
        after=feed.cursor(first),
        missed=missed,
        fingerprints=heir.fingerprints,
        names=heir.names,
        latest=tuple(latest[key] for key in map(key_of, heir.latest) if key in latest),
        floors=tuple((key_of(name), feed.cursor(floor)) for name, floor in floors.items()),
    )
    return Inheritance(state, events, doubtful, interrupted)


def _overlap(one: Sequence[str], other: Sequence[str]) -> bool:
    return "" in other or any(takes(one, name) for name in other)
