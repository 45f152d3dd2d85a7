"""What ``report_checks`` costs while all checks pass, beside a release that runs without it."""

import asyncio
from dataclasses import replace

from simulations.bench.figure import Figure, Goal, Quantity, Samples
from simulations.bench.figures.idle import window
from simulations.bench.participant import RELEASE, AgentParticipant
from simulations.local.agent import HOST
from simulations.local.http_requests import request
from simulations.local.wait import eventually
lazy from simulations.bench.lab import Lab, Pool

WARM_UP = 60.0
"""Seconds by which each agent has made its first push/pull."""


async def measure(lab: Lab, system: str) -> Samples:
    """Observe one idle window for each trial. Every agent checks a TCP port."""
    if system not in {"agent", RELEASE}:
        return {}
    samples: Samples = {}
    async with await asyncio.start_server(lambda _, writer: writer.close(), HOST, 0) as server:
        port = server.sockets[0].getsockname()[1]
        check = f'-hcl=check {{ name = "app" tcp = "{HOST}:{port}" interval = "10s" }}'
        arguments = [check] if system == RELEASE else [check, "-report-checks=1m"]
        # Packets carry names, so those of both pools have the same length.
        async with replace(lab, arguments=arguments, by_rpc=False).pool(system, prefix="m") as pool:
            await pool.quiet(WARM_UP, "warming up")
            await eventually(lambda: _all_pass(pool), within=30, what="the checks pass", every=0.5)
            for _ in range(lab.trials):
                for key, values in (await window(pool)).items():
                    samples.setdefault(key, []).extend(values)
    return samples


async def _all_pass(pool: Pool) -> bool:
    for agent in pool.agents:
        assert isinstance(agent, AgentParticipant)  # noqa: S101 - only our systems get here
        checks = (await request(agent.http, "GET", "/v1/agent/checks")).json()
        if checks["app"]["Status"] != "passing":
            return False
    return True


FIGURE = Figure(
    "healthy",
    "an idle pool whose checks pass, per agent; only ours has report_checks",
    (
        Quantity("cpu", "CPU", "s/min", Goal(1.05, against=RELEASE)),
        Quantity("rss", "resident memory", "MiB", Goal(1.05, against=RELEASE)),
        Quantity("packets", "UDP packets each way", "/s"),
        Quantity("bytes", "UDP bytes each way", "B/s"),
        Quantity("tcp", "TCP bytes (push/pull)", "B/s"),
    ),
    measure,
    together=True,
)
