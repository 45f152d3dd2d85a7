"""Outages that make members silent: machines without power, and a partition that heals.

Each agent has a network namespace of its own here. On a shared loopback, a firewall could not tell
which agent opened a TCP connection.
"""

import asyncio
import contextlib
import time
from dataclasses import replace
lazy from collections.abc import AsyncIterator, Iterable, Sequence

from simulations.bench.figure import Figure, Goal, Quantity, Samples
from simulations.bench.figures.detect import kill
from simulations.bench.news import Kind
from simulations.bench.participant import OBSERVED, RELEASE
from simulations.cluster.network.machines import GATEWAY
from simulations.cluster.network.nftables import Among, Rule, packet_counts, replace_rules
lazy from simulations.bench.lab import Lab, Pool
lazy from simulations.bench.participant import Participant

SYSTEMS = {"serf", "agent", RELEASE}
"""The systems that a lab can start on machines."""
CUTS = (6.0, 8.0, 10.0, 12.0, 14.0, 16.0)
"""Seconds that the partitions last, in turn. Each is long enough for a suspicion to end."""
AFTERMATH = 5.0
"""Seconds after a repair in which the verdicts of each side can spread to the other."""
SURVIVING = 0.2
"""The share of the pool that keeps its power in a blackout."""
EVENTS = 8
"""Events that the survivors fire in turn, from the moment of the blackout to the window's end."""
EVENT_WITHIN = 200.0
"""Seconds after which an event counts as never delivered. Serf has needed more than 100."""


@contextlib.asynccontextmanager
async def _pool(lab: Lab, system: str, *arguments: str) -> AsyncIterator[Pool]:
    # This process asks for the joins, and it is not on an agent's own machine.
    lab = replace(lab, arguments=[f"-allow-write-http-from={GATEWAY}/32", *arguments], by_rpc=False)
    async with lab.pool(system, machines=True) as pool:
        try:
            yield pool
        finally:
            replace_rules([])


def _cut_off(agents: Iterable[Participant]) -> None:
    """Drop all packets between these agents and the others."""
    inside = Among(frozenset(agent.gossip[0] for agent in agents))
    outside = replace(inside, all_but=True)
    replace_rules([Rule(inside, outside), Rule(outside, inside)])


async def _power(lab: Lab, system: str) -> Samples:
    """Cut off and kill agents in turn. The cut keeps their kernel from resetting connections."""
    if system not in SYSTEMS:
        return {}
    samples: Samples = {"first": [], "all": []}
    unplugged: list[Participant] = []

    def unplug(victim: Participant) -> None:
        unplugged.append(victim)
        _cut_off(unplugged)

    async with _pool(lab, system) as pool:
        for victim in pool.agents[-min(lab.trials, lab.size - 2) :]:
            lab.say(f"{system}: {victim.name} loses power")
            first, everybody = await kill(pool, victim, pool.others(victim), before=unplug)
            samples["first"].append(first)
            samples["all"].append(everybody)
    return samples


async def _blackout(lab: Lab, system: str) -> Samples:
    """Cut off and kill most agents at once, and time the events of the others."""
    if system not in SYSTEMS:
        return {}
    async with _pool(lab, system, *OBSERVED) as pool:
        await pool.quiet(lab.seconds, "the news of the joins ends")
        survivors = pool.agents[: max(2, round(SURVIVING * lab.size))]
        victims = pool.others(*survivors)
        lab.say(f"{system}: {len(victims)} of {lab.size} lose power, and the others fire events")
        _cut_off(victims)
        await asyncio.gather(*(victim.process.kill() for victim in victims))
        samples = await time_events(pool, survivors)
        if not any(packet_counts()):
            raise RuntimeError("the blackout dropped no packet")
    return samples


async def time_events(pool: Pool, survivors: Sequence[Participant]) -> Samples:
    """Fire `EVENTS`, and time each until the last survivor has it. A missing one takes infinity."""

    async def time_event(number: int) -> float:
        await asyncio.sleep(pool.lab.seconds * number / (EVENTS - 1))
        sender = survivors[number % len(survivors)]
        delays = await pool.spread(sender, f"failover-{number}", survivors, EVENT_WITHIN)
        return max(delays)

    times = await asyncio.gather(*map(time_event, range(EVENTS)))
    return {"all": times, "slowest": [max(times)]}


async def _cut(lab: Lab, system: str) -> Samples:
    """Report totals, because a median of the partitions would hide a rare false failure."""
    if system not in SYSTEMS:
        return {}
    counts = []
    async with _pool(lab, system) as pool:
        minority = pool.agents[-(lab.size // 3) :]
        sides = (minority, pool.others(*minority))
        for trial in range(lab.trials):
            began = time.monotonic()
            _cut_off(minority)
            await pool.quiet(CUTS[trial % len(CUTS)], f"partition {trial + 1} of {lab.trials}")
            if not any(packet_counts()):
                raise RuntimeError("the partition dropped no packet")
            replace_rules([])
            await pool.quiet(AFTERMATH, "healed")
            if not pool.complete():
                await pool.join(AFTERMATH)  # Serf retries a failed member only every 30 s
            counts.append(sum(false_failures(side, began) for side in sides))
    return {"false": [sum(counts)], "cuts": [100 * sum(map(bool, counts)) / len(counts)]}


def false_failures(side: Sequence[Participant], since: float) -> int:
    """Count how often these agents, which could always reach each other, announced each other."""
    names = {agent.name for agent in side}
    return sum(
        news.kind is Kind.FAILED and news.subject in names and news.at >= since
        for agent in side
        for news in agent.news.all()
    )


POWER = Figure(
    "power",
    "one machine loses power",
    (
        Quantity("first", "first announces it failed", "s"),
        Quantity("all", "all announce it failed", "s", Goal(1.0, least=1.2)),
    ),
    _power,
    machines=True,
)
BLACKOUT = Figure(
    "blackout",
    "four fifths of the pool lose power, and the survivors fire events",
    (
        Quantity("all", "an event reaches all survivors", "s", Goal(0.05)),
        Quantity("slowest", "the slowest event does", "s", Goal(2, against=None)),
    ),
    _blackout,
    machines=True,
)
CUT = Figure(
    "cut",
    "a third of the pool is cut off, and the network is repaired",
    (
        Quantity("false", "false failures within a side", "", Goal(0, against=None)),
        Quantity("cuts", "partitions with a false failure", "%"),
    ),
    _cut,
    machines=True,
)
