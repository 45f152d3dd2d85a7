"""How soon events arrive: in a healthy pool, under packet loss, and at a member that returns.

Our agents are observed through Serf's RPC, at their default log level. The one that returns is
observed through its debug log, because it gets events before a client can connect.
"""

import asyncio
import contextlib
import math
import os
import socket
import time
from dataclasses import replace
from functools import partial
lazy from collections.abc import Sequence

from gossip.wire.keyring import NONCE_SIZE, Keyring
from gossip.wire.messages import Ping
from gossip.wire.packet import PacketCodec
from simulations.bench.figure import Figure, Goal, Quantity, Samples
from simulations.bench.figures.event import WITHIN
from simulations.bench.lab import SETTLE, share
from simulations.bench.news import Kind
from simulations.bench.participant import RELEASE
from simulations.cluster.network.nftables import Rule, replace_rules
lazy from simulations.bench.lab import Lab, Pool
lazy from simulations.bench.participant import Participant

RATE = 50
"""Events per second in a steady stream."""
DRAIN = 6.0
"""Seconds to wait for the last events of a stream."""
APART = 0.4
"""Seconds between single events."""
REST = 2.0
"""Seconds for the retransmissions of a join to end."""
PROBE_TIMEOUT = 0.5
"""Seconds after which a member of a LAN pool stops waiting for a direct ack."""
PING_INTERVAL = 0.02
NONE = Goal(0, against=None)


async def _spread(lab: Lab, system: str) -> Samples:
    times = []
    async with replace(lab, by_rpc=True).pool(system, size=3 * lab.size) as pool:
        await pool.quiet(min(REST, lab.seconds), "settling")
        for number in range(math.ceil(lab.trials * lab.seconds / APART)):
            due = time.monotonic() + APART
            sender = pool.agents[number % len(pool.agents)]
            times.append((await pool.spread(sender, f"ev{number:07}", pool.agents, WITHIN))[-1])
            await asyncio.sleep(due - time.monotonic())
    return {"all": [1000 * seconds for seconds in times]}


async def _loss(percent: int, lab: Lab, system: str) -> Samples:
    if lab.traffic is None:
        return {}  # packets are dropped only in a namespace of our own
    fired: dict[str, float] = {}
    async with replace(lab, by_rpc=True).pool(system) as pool:
        sender, *others = pool.agents
        replace_rules([Rule(udp_only=True, rate=percent / 100)], local=True)
        try:
            started = time.monotonic()
            for number in range(math.ceil(RATE * lab.trials * lab.seconds)):
                await asyncio.sleep(started + number / RATE - time.monotonic())
                name = f"ev{number:07}"
                fired[name] = time.monotonic()
                await sender.fire(name, lab.payload)
            delays = await _delays_of(pool, fired, others)
        finally:
            replace_rules([], local=True)
    return {
        "lost": [delays.count(math.inf)],
        "disordered": [sum(map(_disordered, others))],
        "p99": [1000 * share(delays, 0.99)],
    }


async def _delays_of(
    pool: Pool, fired: dict[str, float], observers: Sequence[Participant]
) -> list[float]:
    """Return the sorted delivery delays in seconds, with infinity for missing deliveries."""

    def arrived() -> bool:
        return all(fired.keys() <= agent.news.first(Kind.EVENT).keys() for agent in observers)

    await pool.until(arrived, DRAIN)
    return sorted(
        agent.news.first(Kind.EVENT).get(name, math.inf) - at
        for agent in observers
        for name, at in fired.items()
    )


def _disordered(agent: Participant) -> int:
    """Count the deliveries that repeat an event or follow a later one. Names sort by age."""
    count, newest = 0, ""
    for news in agent.news.all():
        if news.kind is Kind.EVENT:
            count += news.subject <= newest
            newest = max(newest, news.subject)
    return count


async def _return(missed: int, lab: Lab, system: str) -> Samples:
    """Kill one of three members, fire, and restart it. It is back when it first answers a ping."""
    async with replace(lab, snapshots=True).pool(system, size=3) as pool:
        sender, _, victim = pool.agents
        await pool.spread(sender, "before", pool.agents, WITHIN)
        await asyncio.sleep(SETTLE)  # snapshots are written in the background
        await victim.close()
        lab.say(f"{system}: firing {missed} events")
        names = {f"ev{number:07}" for number in range(missed)}
        for name in sorted(names):
            await sender.fire(name, lab.payload)
        await asyncio.sleep(SETTLE)
        acks: list[tuple[float, float]] = []
        async with asyncio.TaskGroup() as group:
            pinging = group.create_task(ping(victim, acks))
            await victim.start()
            await pool.until(lambda: bool(acks), WITHIN)
            await pool.until(lambda: names <= victim.news.first(Kind.EVENT).keys(), WITHIN)
            pinging.cancel()
    times = [victim.news.first(Kind.EVENT).get(name, math.inf) for name in names]
    if not acks:
        raise RuntimeError(f"{victim.name} answered no ping after its restart")
    return {
        "lost": [times.count(math.inf)],
        "whole": [max(0.0, max(times) - acks[0][0])],
        "ack": [1000 * max(seconds for _, seconds in acks[1:] or acks)],
    }


async def ping(agent: Participant, acks: list[tuple[float, float]], key: bytes = b"") -> None:
    """Ping until cancelled. From the first ack on, append the end and the duration of each ping."""
    loop = asyncio.get_running_loop()
    keyring = Keyring([key] if key else [])
    codec = PacketCodec(keyring=keyring, new_nonce=partial(os.urandom, NONCE_SIZE))
    while True:
        sent, answered = time.monotonic(), False
        with socket.socket(type=socket.SOCK_DGRAM) as udp:
            udp.settimeout(0)
            udp.connect(agent.gossip)
            udp.send(codec.encode([Ping(1, agent.name).encode()])[0])
            with contextlib.suppress(OSError):
                async with asyncio.timeout(2 * PROBE_TIMEOUT):
                    answered = bool(await loop.sock_recv(udp, 65536))
        if answered or acks:
            now = time.monotonic()
            acks.append((now, now - sent if answered else math.inf))
        await asyncio.sleep(PING_INTERVAL)


SPREAD = Figure(
    "spread",
    "single events in a pool of three times the size",
    (Quantity("all", "at all members", "ms", Goal(1.0, against=RELEASE)),),
    _spread,
)


def loss_of(name: str, percent: int) -> Figure:
    """Return the figure of a network that drops this share of the UDP packets."""
    return Figure(
        name,
        f"{RATE} events a second from one sender, at {percent} % UDP loss",
        (
            Quantity("lost", "deliveries missing", "", NONE),
            Quantity("disordered", "deliveries out of order", "", NONE),
            Quantity("p99", "99 % of deliveries within", "ms", Goal(1.2, against=RELEASE)),
        ),
        partial(_loss, percent),
    )


def return_after(missed: int) -> Figure:
    """Return the figure of a member that misses this many events."""
    return Figure(
        "return",
        f"a member restarts after it missed {missed} events",
        (
            Quantity("lost", f"missing after {WITHIN:g} s", "", NONE),
            Quantity("whole", "from its first ack until it has all", "s", Goal(2.0, against=None)),
            Quantity("ack", "slowest ack", "ms", Goal(1000 * PROBE_TIMEOUT, against=None)),
        ),
        partial(_return, missed),
    )
