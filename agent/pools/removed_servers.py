"""Repeats in the WAN pool the force-leaves of this datacenter's servers in the LAN pool.

A client is not in the WAN pool, so its force-leave reaches only the LAN. Each server compares the two
pools instead of following events. It thus also repeats a force-leave that it has missed while it was
down, for as long as `Internals.was_removed` holds. No leader is needed, since a repeat is harmless.
"""

import asyncio
from contextlib import suppress

from agent.logs.lines import Value
from gossip.events import MemberStatus
lazy from agent.pools.pool import Pool
lazy from gossip.aio import Cluster

__all__ = ["repeat_force_leaves"]

INTERVAL = 15.0
"""Most seconds between two comparisons. The WAN pool notices a failure later than the LAN pool."""
PAUSE = 1.0
"""Least seconds between them, however often the LAN pool changes."""


async def repeat_force_leaves(lan: Cluster, wan: Pool, datacenter: str) -> None:
    """Run until cancelled."""
    while True:
        await asyncio.sleep(PAUSE)
        seen = lan.members_version
        for name, prune in _due(lan, wan, f".{datacenter}").items():
            wan.log.info("repeating a force-leave of the LAN pool name=%s", Value(name))
            with suppress(TimeoutError):  # the broadcast stays queued
                await wan.cluster.force_leave(name, prune=prune)
        with suppress(TimeoutError):
            async with asyncio.timeout(INTERVAL):
                await lan.members_changed(seen)


def _due(lan: Cluster, wan: Pool, suffix: str) -> dict[str, bool]:
    """Return the WAN names whose force-leave is still to be repeated, and whether to prune each."""
    returning = wan.absences.returning()
    statuses = dict.fromkeys(returning, MemberStatus.NONE)
    statuses |= {member.name: member.status for member in wan.cluster.members()}
    due = {}
    for name, status in statuses.items():
        # A server that seems to run may be back, and not yet in the LAN pool.
        if status in {MemberStatus.ALIVE, MemberStatus.LEAVING} or not name.endswith(suffix):
            continue
        node = name.removesuffix(suffix)
        listed = lan.member(node)
        if not lan.internals.was_removed(node) or lan.internals.is_awaited(node):
            continue
        still_counts = status is MemberStatus.FAILED or name in returning
        if listed is None:
            due[name] = True
        elif listed.status is MemberStatus.LEFT and still_counts:
            due[name] = False
    return due
