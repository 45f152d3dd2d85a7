"""Dials the peers of a snapshot that was set aside.

A pool that was joined by hand has no other way to meet again after it has changed its key, label or
datacenter as a whole. A peer that has stayed behind refuses the join. Unlike in `gossip.serf.rejoin`,
the peers are only hints: the member is a newcomer, and does not miss them.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING

from gossip.errors import GossipError
from gossip.serf.rejoin import FIRST_PAUSE, MAX_PAUSE, MAX_TOGETHER, MISSING_ROUNDS
from gossip.serf.snapshot import Snapshot
from gossip.wire.address import join_host_port

if TYPE_CHECKING:
    from pathlib import Path

    from gossip.api.insight import PoolInsight
    from gossip.api.retry import Joiner
    from gossip.wire.address import Address

__all__ = ["dial_peers", "read_peers"]


def read_peers(path: Path, *, rejoin_after_leave: bool) -> dict[str, Address]:
    """Return the peers that a start with this snapshot would dial. Blocks."""
    try:
        snapshot = Snapshot.replay(path.read_bytes(), rejoin_after_leave=rejoin_after_leave)
    except OSError:
        return {}
    return snapshot.alive | snapshot.failed


async def dial_peers(cluster: PoolInsight, joiner: Joiner, peers: dict[str, Address]) -> None:
    """Try the peers in turn for as long as this member is alone, and a few rounds more."""
    joiner.skip_old_events()
    waiting = [name for name, address in peers.items() if address != cluster.local_address]
    pause = FIRST_PAUSE
    rounds = MISSING_ROUNDS
    while rounds and (waiting := [name for name in waiting if cluster.member(name) is None]):
        group = {name: join_host_port(*peers[name]) for name in waiting[:MAX_TOGETHER]}
        waiting = [*waiting[MAX_TOGETHER:], *group]
        with suppress(GossipError):
            if cluster.node.membership.quarantine:
                await joiner.join(list(group.values()))  # a peer in quarantine answers no ping
            else:
                await joiner.join_members(group)
        if cluster.has_joined:
            rounds -= 1
        await asyncio.sleep(pause)
        pause = min(2 * pause, MAX_PAUSE)
