"""How soon the sender knows that all members have an event, and what a large one does to them."""

import asyncio
import math
import os
import time
from dataclasses import replace

from gossip.wire.keyring import encode_key
from gossip.wire.user_event import LARGE_MAX
from simulations.bench.delivery.speed import APART, NONE, PROBE_TIMEOUT, ping
from simulations.bench.figure import Figure, Goal, Quantity, Samples
from simulations.bench.figures.event import WITHIN
from simulations.bench.lab import SETTLE
from simulations.bench.participant import AgentParticipant, SerfParticipant
lazy from simulations.bench.lab import Lab
lazy from simulations.bench.participant import Participant

LARGE_APART = 1.0
"""Seconds between large events, which is more than a sender's pace requires."""


async def _confirmations(lab: Lab, agents: list[Participant], apart: float) -> list[float]:
    """Fire at each agent in turn. Return the milliseconds until all members had confirmed."""
    times = []
    for number in range(math.ceil(lab.trials * lab.seconds / apart)):
        sender, started = agents[number % len(agents)], time.monotonic()
        assert isinstance(sender, AgentParticipant | SerfParticipant)  # noqa: S101 - see the callers
        confirmed = await sender.confirm(f"ev{number:07}", lab.payload, len(agents), WITHIN)
        times.append(1000 * (time.monotonic() - started) if confirmed else math.inf)
        await asyncio.sleep(started + apart - time.monotonic())
    return times


async def _receipts(lab: Lab, system: str) -> Samples:
    if system not in {"agent", "serf"}:
        return {}
    async with replace(lab, arguments=()).pool(system, size=3 * lab.size) as pool:
        return {"all": await _confirmations(lab, pool.agents, APART)}


async def _large(lab: Lab, system: str) -> Samples:
    if system != "agent":
        return {}
    plain, keyed = await _large_with(lab, b""), await _large_with(lab, os.urandom(32))
    return plain | {f"keyed-{name}": samples for name, samples in keyed.items()}


async def _large_with(lab: Lab, key: bytes) -> Samples:
    """Ping every agent while the events spread. Suspicions are counted in the logs."""
    arguments = [*lab.arguments, *([f"-encrypt={encode_key(key)}"] if key else [])]
    lab = replace(lab, arguments=arguments, payload=os.urandom(LARGE_MAX))
    acks: list[list[tuple[float, float]]] = [[] for _ in range(lab.size)]
    async with lab.pool("agent") as pool, asyncio.TaskGroup() as group:
        pings = [
            group.create_task(ping(*pair, key)) for pair in zip(pool.agents, acks, strict=True)
        ]
        if not await pool.until(lambda: all(acks), WITHIN):
            raise RuntimeError("an agent answered no ping")
        times = await _confirmations(lab, pool.agents, LARGE_APART)
        await asyncio.sleep(SETTLE)  # the last probes end
        for task in pings:
            task.cancel()
        logs = [agent.process.log.read_bytes() for agent in pool.agents]
    return {
        "all": times,
        "ack": [1000 * max(seconds for one in acks for _, seconds in one)],
        "suspected": [sum(log.count(b"MemberSuspected") for log in logs)],
    }


RECEIPTS = Figure(
    "receipts",
    "receipts, or the acks of a Serf query, in a pool of three times the size",
    (Quantity("all", "from all members", "ms", Goal(2.0)),),
    _receipts,
)
LARGE = Figure(
    "large",
    "one event of 1 MiB a second",
    tuple(
        Quantity(prefix + key, label + suffix, unit, goal)
        for prefix, suffix in (("", ""), ("keyed-", ", with a gossip key"))
        for key, label, unit, goal in (
            ("all", "receipts from all members", "ms", None),
            ("ack", "slowest ack", "ms", Goal(1000 * PROBE_TIMEOUT, against=None)),
            ("suspected", "suspicions", "", NONE),
        )
    ),
    _large,
)
