"""Answers scrapes. Its timers start with the first one, so an unscraped agent pays nothing."""

import asyncio
import time
from contextlib import suppress
from functools import partial
from typing import Any
lazy from collections.abc import AsyncIterator, Awaitable, Callable

from agent.monitoring.metrics.formats import JsonReport, TextReport
from agent.monitoring.metrics.series import gauge
from agent.monitoring.metrics.sources import process_series, read_series
from gossip.swim.meter import Sample
lazy from agent.acl.rights import Rights
lazy from agent.agent import Agent
lazy from agent.monitoring.metrics.measurements import Measurements
lazy from agent.monitoring.metrics.series import Key, Series

__all__ = ["Reporter"]

INTERVAL = 10.0
"""Seconds in an interval of the JSON format, and between checks of the servers' health."""
FIRST_CHECK_TIMEOUT = 0.5
"""Seconds that a scrape waits for the first such check. Netdata gives up after one."""
BATCH = 64
"""Series rendered in one turn of the loop."""
_NODE_LABELS = {"accuser", "agent", "member"}


class Reporter:
    """Cuts an agent's running totals into intervals, and renders them for a token.

    `check_servers` returns the autopilot report. It uses the network, so it runs in the background.
    """

    def __init__(
        self,
        agent: Agent,
        measured: Measurements,
        check_servers: Callable[[], Awaitable[dict[str, Any]]],
    ) -> None:
        self._agent, self._measured = agent, measured
        self._at_end: dict[Key, Series] = {}
        self.end_interval(max(time.time() - agent.started.timestamp(), INTERVAL))
        measured.tasks.keep("metrics", self._run_intervals)
        self._autopilot: list[Series] = []
        self._checked = asyncio.Event()
        if agent.config.server:
            measured.tasks.keep(
                "the metrics of servers", partial(self._watch_servers, check_servers)
            )

    def end_interval(self, seconds: float) -> None:
        """Finish an interval of this length, and sample the broadcast queues."""
        agent = self._agent
        for pool in filter(None, (agent.lan, agent.wan)):
            for name, length in pool.cluster.telemetry().queues.items():
                self._measured.meter.observe(f"serf.queue.{name.title()}", length)
        self._at_start, self._at_end = (
            self._at_end,
            {one.key: one for one in read_series(agent, self._measured)},
        )
        self._began_at, self._seconds = time.time() - min(seconds, INTERVAL), seconds

    async def _run_intervals(self) -> None:
        """End intervals midway between scrapes that are 10 s apart, so jitter skips none."""
        clock = asyncio.get_running_loop().time
        began = clock()
        deadline = began + INTERVAL / 2
        while True:
            await asyncio.sleep(deadline - clock())
            now = clock()
            self.end_interval(now - began)
            began = now
            deadline += INTERVAL * (1 + round((now - deadline) / INTERVAL))  # more after a stall

    async def _watch_servers(self, check: Callable[[], Awaitable[dict[str, Any]]]) -> None:
        while True:
            report = await check()
            self._autopilot = [
                gauge("consul.autopilot.healthy", report["Healthy"]),
                gauge("consul.autopilot.failure_tolerance", report["FailureTolerance"]),
            ]
            self._checked.set()
            await asyncio.sleep(INTERVAL)

    async def text(self, rights: Rights | None) -> str:
        """Return the running totals, with quantiles over the last and the current interval."""
        report, at_start = TextReport(), self._at_start
        async for key, series in self._visible(rights, *process_series(self._agent)):
            report.add(key, series, series.since(at_start.get(series.key)))
        return "".join(report.lines())

    async def json(self, rights: Rights | None) -> dict[str, Any]:
        """Return the current gauges, and the counters and samples of the last finished interval."""
        report = JsonReport(self._began_at, self._seconds)
        at_start, at_end = self._at_start, self._at_end
        async for key, series in self._visible(rights):
            ended = at_end.get(series.key)
            report.add(key, series, ended.since(at_start.get(series.key)) if ended else Sample())
        return report.data()

    async def _visible(
        self, rights: Rights | None, *extra: Series
    ) -> AsyncIterator[tuple[Key, Series]]:
        """Yield the series that the settings and the token allow, each with the key to show."""
        if self._agent.config.server:
            with suppress(TimeoutError):
                async with asyncio.timeout(FIRST_CHECK_TIMEOUT):
                    await self._checked.wait()
        settings = self._agent.config.telemetry
        for position, series in enumerate(
            [*read_series(self._agent, self._measured), *self._autopilot, *extra]
        ):
            if position % BATCH == 0:
                await asyncio.sleep(0)
            name, labels = series.key
            if name.startswith("consul."):
                name = (settings.metrics_prefix + name.removeprefix("consul")).removeprefix(".")
            if rights is not None:
                if series.event is not None and not rights.reads("event", series.event):
                    continue
                labels = tuple(
                    (
                        label,
                        "" if label in _NODE_LABELS and not rights.reads("node", text) else text,
                    )
                    for label, text in labels
                )
            if settings.shows(name):
                yield (name, labels), series
