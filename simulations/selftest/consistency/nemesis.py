"""The faults. A seed fixes their order and length, but not the timing of the processes."""

import asyncio
import random
from contextlib import AsyncExitStack
from itertools import product
from typing import NamedTuple
lazy from collections.abc import Callable, Iterator, Sequence

from simulations.local.wait import eventually
from simulations.selftest.consistency.testbed import PATIENCE, Testbed
lazy from simulations.local.process import Process

__all__ = ["Fault", "inflict", "schedule"]

ACTIONS = ("kill", "pause", "cut", "restart")
SERVERS = ("server", "leader", "all servers")
MEMBERS = ("member", "etcd leader", "quorum", "all members")
LONG = 9.0
"""Seconds. This outlasts the leader's lease and a server's retries."""


class Fault(NamedTuple):
    """An action on a target. `pick` chooses among equal processes."""

    action: str
    target: str
    seconds: float
    pick: int = 0


def schedule(seed: int) -> Iterator[list[Fault]]:
    """Yield groups of overlapping faults forever. Each pass has every kind."""
    rng = random.Random(seed)
    kinds = list(product(ACTIONS, SERVERS + MEMBERS))
    while True:
        for n, (action, target) in enumerate(rng.sample(kinds, len(kinds))):
            seconds = LONG if rng.random() < 0.35 else rng.uniform(0.5, 4)
            group = [Fault(action, target, seconds, rng.randrange(3))]
            if n % 3 == 0:
                group.insert(0, Fault("drop", "responses", 3))
            if rng.random() < 0.3:
                other = rng.choice((MEMBERS if target in SERVERS else SERVERS)[:2])
                group.append(Fault(rng.choice(ACTIONS), other, rng.uniform(1, 3), rng.randrange(3)))
            yield group


async def inflict(
    bed: Testbed, group: Sequence[Fault], record: Callable[[Fault, list[str]], None]
) -> None:
    """Begin the faults one after another, then undo them all."""
    chosen = [await _victims(bed, fault) for fault in group]
    async with AsyncExitStack() as undo:
        for fault, victims in zip(group, chosen, strict=True):
            record(fault, [victim.name for victim in victims])
            if fault.action == "drop":
                bed.loss = 0.2
                undo.callback(setattr, bed, "loss", 0.0)
            await asyncio.gather(*(_begin(bed, fault.action, one, undo) for one in victims))
            await asyncio.sleep(0 if fault.action == "restart" else fault.seconds)
    for victims in chosen:
        for victim in victims:
            if victim.name in bed.stopped:
                await victim.start()
                bed.stopped.remove(victim.name)


async def _begin(bed: Testbed, action: str, victim: Process, undo: AsyncExitStack) -> None:
    if action == "pause":
        victim.pause()
        undo.callback(victim.resume)
    elif action == "cut":
        bed.cut.add(victim.name)
        undo.callback(bed.cut.remove, victim.name)
    else:
        bed.check()
        bed.stopped.add(victim.name)
        await (victim.kill() if action == "kill" else victim.stop())


async def _victims(bed: Testbed, fault: Fault) -> list[Process]:
    if fault.target == "leader":
        return [await bed.leader()]
    if fault.target == "etcd leader":
        return [(await eventually(bed.etcd.leader, within=PATIENCE, what="a member leads")).process]
    servers = [server.process for server in bed.servers]
    members = [member.process for member in bed.etcd.members]
    return {
        "server": [servers[fault.pick]],
        "all servers": servers,
        "member": [members[fault.pick]],
        "quorum": [members[fault.pick], members[fault.pick - 1]],
        "all members": members,
        "responses": [],
    }[fault.target]
