# ruff: noqa: D102 - `Checker` defines and documents the hooks
"""The checker for the states that leave out the ring's numbered events (E14)."""

lazy from collections.abc import Iterator

from simulations.world.hooks import assign, named
from simulations.world.watch import Checker
lazy from gossip.events import UserEvent
lazy from gossip.serf.node import Node
lazy from simulations.world.host import Host
lazy from simulations.world.watch import Watch

__all__ = ["BriefStatesSuffice"]

MAX_STATES = 256
"""Brief states that are remembered until they arrive."""


class BriefStatesSuffice(Checker):
    """E14: compares each brief state that its receiver accepts with the sender's ring."""

    invariant = "E14"
    honest = True

    def __init__(self, watch: Watch) -> None:
        super().__init__(watch)
        # By encoded state: its sender, what it left out, and the series that were not old there.
        self._sent: dict[bytes, tuple[str, list[UserEvent], set[bytes]]] = {}

    def started(self, host: Host) -> None:
        node, delegate = host.node, host.node.membership.delegate
        local_state, brief_suffices = delegate.local_state, delegate.brief_suffices

        def sending(*, join: bool, brief: bool = False) -> bytes:
            data = local_state(join=join, brief=brief)
            if brief:
                current = {*node.event_log.heads.advertised, *node.user_events.ordering.holes}
                self._sent.pop(data, None)
                self._sent[data] = (
                    host.name,
                    [event for _, event in node.ring.stamped()],
                    current,
                )
                if len(self._sent) > MAX_STATES:
                    del self._sent[next(iter(self._sent))]
            return data

        def judging(data: bytes) -> bool:
            suffices = brief_suffices(data)
            if suffices and data in self._sent:
                self.world.covered["brief_states"] += 1
                sender, events, current = self._sent[data]
                if event := next(_lacking(node, events, current), None):
                    text = f"{host.name} lacks event {event.seq} of {event.origin}"
                    self.violated(f"{text}, which {sender} left out", host.name, sender)
            return suffices

        assign(named(delegate).local_state, sending)
        assign(named(delegate).brief_suffices, judging)


def _lacking(node: Node, events: list[UserEvent], current: set[bytes]) -> Iterator[UserEvent]:
    """Yield the events that a node would have taken from a full state."""
    log = node.event_log
    in_ring = {(ltime, *key) for ltime, keys in node.ring.snapshot() for key in keys}
    for event in events:
        head = log.heads.head(event.run or b"")
        is_past = not (head or log.settled) and event.ltime < (log.floor or 0)
        if (event.seq or 0) <= head or is_past:
            continue
        if event.run in current or (
            node.ring.accepts(event.ltime, node.event_clock.time)
            and (event.ltime, event.name, event.payload) not in in_ring
        ):
            yield event
