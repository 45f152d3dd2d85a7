# ruff: noqa: D102 - `Checker` defines and documents the hooks
"""The checker for handlers that want only the latest event (E8)."""

from collections import deque
from dataclasses import dataclass, field
from itertools import combinations
from math import inf

from gossip.consul_events import serf_event
from gossip.events import UserEvent
from gossip.serf.event_log.latest import Latest
from simulations.world.watch import Checker
lazy from gossip.consul_events import FiredEvent
lazy from gossip.events import Event
lazy from simulations.world.host import Host
lazy from simulations.world.watch import Watch

__all__ = ["LatestHandlers"]

RUN_TIME = 0.3
"""Seconds that a run takes, so that events wait."""


@dataclass
class _Handler:
    latest: Latest = field(default_factory=Latest)
    waiting: deque[FiredEvent] = field(default_factory=deque)
    free_at: float = 0.0
    got: set[FiredEvent] = field(default_factory=set)
    last: dict[str, FiredEvent] = field(default_factory=dict)


class LatestHandlers(Checker):
    """E8: gives each member a handler with the agent's rule for every name, and checks its runs.

    The handlers set no timers, so they do not change the history of a seed.
    """

    invariant = "E8"
    honest = True

    def __init__(self, watch: Watch) -> None:
        super().__init__(watch)
        watch.latest = self
        self._handlers: dict[Host, _Handler] = {}
        self._ended: dict[object, _Handler] = {}  # by disk

    def started(self, host: Host) -> None:
        handler = self._handlers[host] = self._ended.pop(host.disk, _Handler())
        handler.latest = Latest(handler.latest.stored({event.name for event in handler.got}))

    def stopped(self, host: Host) -> None:
        if (handler := self._handlers.pop(host, None)) and host.disk is not None:
            self._ended[host.disk] = handler

    def told(self, host: Host, event: Event) -> None:
        if isinstance(event, UserEvent) and (handler := self._handlers.get(host)):
            self._run_until(host, self.world.now)
            fired = serf_event(event.name, event.payload, event.ltime)
            handler.free_at = max(handler.free_at, self.world.now)
            handler.got.add(fired)
            handler.waiting.append(fired)
            handler.latest.note(fired)

    def _run_until(self, host: Host, now: float) -> None:
        handler = self._handlers[host]
        while handler.waiting and handler.free_at < now:
            event = handler.waiting.popleft()
            if handler.latest.supersedes(event):
                self.world.covered["events_superseded"] += 1
                continue
            if event.ltime < (last := handler.last.get(event.name, event)).ltime:
                self.violated(f"{host.name} runs {event.ltime} after {last.ltime}", host.name)
            handler.last[event.name] = event
            handler.free_at += RUN_TIME

    def close(self, hosts: list[Host]) -> None:
        """Compare the last runs of these members, once the pool has recovered.

        Two may differ only if one never got the other's event, which E7 judges.
        """
        for host in hosts:
            self._run_until(host, inf)
            got, last = self._handlers[host].got, self._handlers[host].last
            if any(one.name not in last or last[one.name].ltime < one.ltime for one in got):
                self.violated(f"{host.name} has not run its latest event", host.name)
        for a, b in combinations(hosts, 2):
            ours, theirs = self._handlers[a], self._handlers[b]
            for name, event in ours.last.items():
                other = theirs.last.get(name, event)
                if other != event and event in theirs.got and other in ours.got:
                    self.violated(f"{a.name} and {b.name} end on different events", a.name, b.name)
