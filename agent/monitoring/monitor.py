"""The monitor: the state that the readers of one agent share."""

from __future__ import annotations

import logging
from functools import cached_property
from typing import TYPE_CHECKING

from agent.monitoring.incidents.tracker import Tracker
from agent.monitoring.metrics.measurements import Measurements
from gossip.system.tasks import Tasks

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from agent.agent import Agent
    from agent.monitoring.feed import Feed
    from agent.monitoring.member_texts import MemberTexts
    from agent.monitoring.survey import Survey
    from agent.watches.holdup import Holdup
    from agent.watches.watcher import Watches

__all__ = ["Monitor"]

log = logging.getLogger(__name__)


class Monitor:
    """Observes an agent and the parts that run beside it. Its listeners share one monitor.

    Attributes:
        incidents: the history. It is empty until its `start` is called.
        member_texts: the JSON of members, by the pool's name and whether it is indented.
        connections: the counters of each listener, by its name.
        http_port: updated by the HTTP server if the system chose the port.
        dns_addresses: where DNS is served; filled in by the DNS server.
        watches: the configured watches, if they run.
    """

    def __init__(self, agent: Agent) -> None:
        self.agent = agent
        self._tasks = Tasks(log)
        self.metrics = Measurements(self._tasks, lambda: self.watches)
        self.incidents = Tracker(agent, self._tasks)
        self.member_texts: dict[tuple[str, bool], MemberTexts] = {}
        self.connections: dict[str, Callable[[], Mapping[str, int]]] = {}
        self.http_port = agent.config.ports.http
        self.dns_addresses: list[tuple[str, int]] = []
        self.watches: Watches | None = None

    @property
    def dns_port(self) -> int:
        """The port at which DNS is served, or -1."""
        return self.dns_addresses[0][1] if self.dns_addresses else -1

    def holdups(self) -> list[Holdup]:
        """Return the handlers that have held up their events for too long, the worst first."""
        return [one for one in self.watches.holdups() if one.is_reported] if self.watches else []

    @cached_property
    def survey(self) -> Survey:
        """The reports for the overview."""
        from agent.monitoring.survey import Survey  # noqa: PLC0415 - at first use

        return Survey(self.agent, self._tasks)

    @cached_property
    def feeds(self) -> dict[str, Feed]:
        """What the streams of a pool share, by the pool's name."""
        from agent.monitoring.feed import Feed  # noqa: PLC0415 - at first use

        return {pool.name: Feed(self.agent, pool, self.holdups) for pool in self.agent.pools}

    async def close(self) -> None:
        """Stop the background work, and store the history. Idempotent."""
        await self._tasks.cancel()
        await self.incidents.close()
