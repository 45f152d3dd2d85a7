"""Reads a snapshot that is about to be set aside, and dials its peers.

A pool that was joined by hand has no other way to meet again after it has changed its key, label or
datacenter as a whole. A peer that has stayed behind refuses the join. Unlike in `gossip.serf.rejoin`,
the peers are only hints: the member is a newcomer, and does not miss them.

They are dialed only in the start that sets the snapshot aside, and not if all seeds are new.
"""

import asyncio
from contextlib import suppress
lazy from pathlib import Path

from gossip.errors import GossipError
from gossip.serf.event_log.stored import highest_time
from gossip.serf.rejoin import FIRST_PAUSE, MAX_PAUSE, MAX_TOGETHER, MISSING_ROUNDS
from gossip.serf.snapshot import Snapshot
from gossip.wire.address import join_host_port
lazy from gossip.joining.retry import Joiner
lazy from gossip.view.insight import PoolInsight
lazy from gossip.wire.address import Address

__all__ = ["dial_peers", "read_logged_time", "read_snapshot"]


def read_snapshot(path: Path, *, rejoin_after_leave: bool) -> tuple[dict[str, Address], int]:
    """Return the peers that a start with it would dial, and the time of its last event. Blocks."""
    try:
        data = path.read_bytes()
    except OSError:
        return {}, 0
    snapshot = Snapshot.replay(data, rejoin_after_leave=rejoin_after_leave)
    before_any_leave = Snapshot.replay(data, rejoin_after_leave=True)
    return snapshot.alive | snapshot.failed, before_any_leave.event_clock


def read_logged_time(path: Path) -> int:
    """Return the time of an event log's last event, which its snapshot may still lack. Blocks."""
    try:
        return highest_time(path.read_bytes())
    except OSError:
        return 0


async def dial_peers(cluster: PoolInsight, joiner: Joiner, peers: dict[str, Address]) -> None:
    """Try the peers in turn for as long as this member is alone, and a few rounds more."""
    waiting = [name for name, address in peers.items() if address != cluster.local_address]
    pause = FIRST_PAUSE
    rounds = MISSING_ROUNDS
    while rounds and (waiting := [name for name in waiting if cluster.member(name) is None]):
        group = {name: join_host_port(*peers[name]) for name in waiting[:MAX_TOGETHER]}
        waiting = [*waiting[MAX_TOGETHER:], *group]
        with suppress(GossipError):
            if cluster.node.membership.quarantine.is_on:
                await joiner.join(list(group.values()))  # a peer in quarantine answers no ping
            else:
                await joiner.join_members(group)
        if cluster.node.has_joined:
            rounds -= 1
        await asyncio.sleep(pause)
        pause = min(2 * pause, MAX_PAUSE)
