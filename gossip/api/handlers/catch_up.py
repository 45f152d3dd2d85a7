"""Finds the retained event that a `latest` handler has yet to run, and keeps it from running twice.

It remembers the newest event of each name that the handler has *run*. The marks of `lookahead` would
not do, because they also cover events that were only waiting, and may have expired since.
"""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING

from gossip.api.handlers.ids import MAX_PARTS, part_id
from gossip.api.handlers.selection import Taken
from gossip.api.retained.table import as_fired
from gossip.events import UserEvent
from gossip.serf.event_log.latest import Latest, rank_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from gossip.api.handlers.runner import Runner
    from gossip.api.retained.keeper import Keeper
    from gossip.consul_events import FiredEvent, Service
    from gossip.serf.event_log.latest import StoredLatest
    from gossip.wire.retained import RetainedEvent

__all__ = ["CatchUp"]

MAX_NAMES = 16
"""Names whose last run is remembered. No handler has more `latest` names."""


class CatchUp:
    """The retained events of one runner's handler, which offers these `services`."""

    def __init__(
        self, keeper: Keeper, runner: Runner, services: Callable[[], Iterable[Service]]
    ) -> None:
        self.keeper = keeper
        self._ran = Latest()
        self._runner = runner
        self._services = services
        self._checked: object = None  # the circumstances in which nothing was due

    def resume(self, ran: StoredLatest, clock: int) -> None:
        """Restore the runs of earlier starts. After a loss of data, the Lamport `clock` is behind them."""
        self._ran = Latest(ran)
        self._ran.demote_from(clock)

    def due(self, position: int) -> list[Taken]:
        """Return the events that the handler should run now, oldest first."""
        circumstances = self.keeper.version, self._runner.options.latest
        if circumstances == self._checked:
            return []
        lacking = filter(None, map(self.lacks, self._runner.options.latest))
        events = sorted(filter(self.keeper.is_offered, lacking), key=lambda event: event.rank)
        if not events:
            self._checked = circumstances
        return [_taken(event, position) for event in events]

    def lacks(self, name: str) -> RetainedEvent | None:
        """Return the retained event of a name, unless the handler has run it or a newer one."""
        if name not in self._runner.options.latest:
            return None
        event = self.keeper.newest(name, self._services())
        ltime, ident = self._ran.rank(name)
        if event is None or event.id == ident or event.rank < (ltime, ident):
            return None
        return event

    def original_of(self, event: FiredEvent) -> str:
        """If a logged event is a late copy of the last one that ran, return the ID of that one."""
        if event.name not in self._runner.options.latest:
            return ""
        ltime, ident = self._ran.rank(event.name)
        if not ltime:
            return ""
        may_be_part = event.node_filter and event.rollout is None and self.keeper.table.digest
        is_copy = rank_of(event) == (ltime, ident) or (may_be_part and event.id in _parts(ident))
        return ident if is_copy else ""

    def stored(self, events: Iterable[Taken] = ()) -> StoredLatest:
        """Return what the next start must know once these events have run."""
        options = self._runner.options
        # Other names count too, so that changing `user:NAME` to `latest:NAME` repeats nothing.
        names = list(dict.fromkeys((*options.latest, *options.names)))[:MAX_NAMES]
        ran = Latest(self._ran.stored(names))
        for taken in events:
            ran.note(taken.event)
        return ran.stored(names)

    def note_run(self, events: Iterable[Taken]) -> None:
        """Note that these events have had their run, whatever its outcome."""
        self._ran = Latest(self.stored(events))


def _taken(event: RetainedEvent, position: int) -> Taken:
    unlogged = UserEvent(
        event.ltime,
        event.name,
        event.payload,
        coalesce=False,
        origin=event.origin,
        fired_at=event.fired_at,
    )
    return Taken(position, as_fired(event), unlogged, event.selector)


@lru_cache(maxsize=4)
def _parts(ident: str) -> frozenset[str]:
    return frozenset(part_id(ident, str(number)) for number in range(1, MAX_PARTS))
