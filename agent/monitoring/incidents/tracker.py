"""Follows the journals of an agent's pools, and joins their changes into incidents."""

from __future__ import annotations

import time
from dataclasses import replace
from typing import TYPE_CHECKING

from agent.monitoring.incidents.incident import Incident, Kind
from gossip.stories import tell
from gossip.swim.evidence import State

if TYPE_CHECKING:
    from collections.abc import Callable

    from agent.agent import Agent
    from gossip.system.tasks import Tasks

__all__ = ["Tracker"]


class Tracker:
    """The history of one agent.

    Attributes:
        listeners: called on the loop when an incident opens, changes or ends.
    """

    def __init__(self, agent: Agent, tasks: Tasks) -> None:
        self.listeners: list[Callable[[Incident], None]] = []
        self._agent, self._tasks = agent, tasks
        self._open: dict[str, Incident] = {}

    async def start(self) -> None:
        """Begin to follow the agent, which has started."""
        self._tasks.spawn(self._follow())

    def current(self) -> list[Incident]:
        """Return the open incidents, oldest first."""
        return list(self._open.values())

    async def _follow(self) -> None:
        cluster, seen = self._agent.cluster, 0
        while await cluster.changed(seen) != seen:
            for change in cluster.changes(seen):
                name, now = change.member, time.time()
                if change.after is State.FAILED and not change.is_old_failure:
                    key, story = f"failed-{name}-{change.incarnation}", tell(change)
                    one = Incident(key, Kind.FAILED, "lan", (name,), now, None, name, *story)
                    self._open[name] = one
                elif name in self._open:
                    one = replace(self._open.pop(name), end=now)
                else:
                    continue
                for listener in self.listeners:
                    listener(one)
            seen = cluster.changes_version
