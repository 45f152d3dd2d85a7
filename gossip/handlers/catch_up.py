"""Finds the retained events that a `latest` handler has yet to run, by asking its record."""

lazy from collections.abc import Callable, Iterable

from gossip.events import UserEvent
from gossip.handlers.ids import part_ids
from gossip.handlers.selection import Taken
from gossip.retained.table import as_fired
from gossip.serf.event_log.latest import rank_of
lazy from gossip.consul_events import FiredEvent, Service
lazy from gossip.handlers.record import RunRecord
lazy from gossip.handlers.runner import Runner
lazy from gossip.retained.retained_events import RetainedEvents
lazy from gossip.view.view import PoolView
lazy from gossip.wire.receipt import Receipt
lazy from gossip.wire.retained import RetainedEvent

__all__ = ["CatchUp"]


class CatchUp:
    """The retained events of one runner's handler, which offers these `services`."""

    def __init__(
        self,
        cluster: PoolView,
        retained_events: RetainedEvents,
        runner: Runner,
        record: RunRecord,
        services: Callable[[], Iterable[Service]],
    ) -> None:
        self.retained_events = retained_events
        self._cluster = cluster
        self._record = record
        self._runner = runner
        self._services = services
        self._checked: object = None  # the circumstances in which nothing was due

    def due(self, position: int) -> list[Taken]:
        """Return the events that the handler should run now, oldest first."""
        circumstances = self.retained_events.version, self._runner.options.latest
        if circumstances == self._checked:
            return []
        lacking = filter(None, map(self.lacks, self._runner.options.latest))
        events = sorted(
            filter(self.retained_events.is_offered, lacking), key=lambda event: event.rank
        )
        if not events:
            self._checked = circumstances
        return [_taken(event, position) for event in events]

    def lacks(self, name: str) -> RetainedEvent | None:
        """Return the retained event of a name, if the handler has yet to finish it."""
        if name not in self._runner.options.latest:
            return None
        event = self.retained_events.newest(name, self._services())
        if event is None:
            return None
        first = self.retained_events.unlifted(
            event
        )  # a lift must not undo what has followed the event
        is_owed = self._record.owes(
            first, self._runner.options, self._cluster.node.event_clock.time
        )
        return event if is_owed else None

    def rival_of(self, event: FiredEvent) -> RetainedEvent | None:
        """Return the retained event for this member, if it is another one and outranks this."""
        held = self.retained_events.newest(event.name, self._services())
        rank = rank_of(event)
        if held is None or held.rank <= rank or rank[1] in {held.id, *part_ids(held.id)}:
            return None
        return held

    def outcome_of_copy(self, event: FiredEvent) -> Receipt | None:
        """Return the outcome of a logged event, if it has already run as the retained one."""
        if event.name not in self._runner.options.latest:
            return None
        may_be_part = (
            event.node_filter and event.rollout is None and self.retained_events.table.digest
        )
        return self._record.outcome_as_retained(event, may_be_part=bool(may_be_part))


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
