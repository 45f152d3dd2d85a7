"""Whether the address that this agent announces may be one that the others cannot reach.

Such a member can still join, and then flaps. The usual causes are a container behind a bridge, a
machine with two networks, and an advertised closed port or 127.0.0.1.
"""

import time

from gossip.stories import IF_FAMILIES_DIFFER, lost_address, other_family, unanswered_address
from gossip.swim.detection.false_accusers import WINDOW
from gossip.swim.evidence import Path, State, Tcp
lazy from agent.pools.pool import Pool
lazy from gossip.stories import Story
lazy from gossip.swim.evidence import Change

__all__ = ["doubt_own_address", "family_behind", "family_gap", "family_hint"]


def doubt_own_address(pool: Pool) -> Story | None:
    """Name the announced address if members answer only over TCP, and the fault may be here.

    UDP answers go to the announced address, while TCP answers use this agent's own connection. Some
    UDP answers clear the address only if nobody accuses this agent: the containers of one bridge
    reach each other, although the rest of the pool reaches none of them.
    """
    cluster = pool.cluster
    if lost := cluster.internals.lost_address():
        return lost_address(lost)
    gaps = [family_gap(pool, name) for name, path in cluster.paths().items() if path is Path.TCP]
    if not gaps or pool.history.loss():
        return None
    if all(gaps):
        return gaps[0]
    paths = set(cluster.paths().values())
    if paths & {Path.DIRECT, Path.RELAYED} and not _was_accused(pool):
        return None
    return unanswered_address(cluster.local_address, wan=pool.history.wan)


def family_gap(pool: Pool, name: str) -> Story | None:
    """Explain why UDP cannot reach a member, if this agent is bound to the other IP family."""
    bind, member = pool.cluster.config.bind, pool.cluster.member(name)
    if member is None or bind == "::" or (":" in bind) == (":" in member.addr):
        return None
    return other_family(bind)


def family_behind(pool: Pool, change: Change) -> Story | None:
    """Return the `family_gap` of a failed or suspect member, unless another cause is known."""
    if change.after not in {State.FAILED, State.SUSPECT} or change.planned:
        return None
    if change.probe and change.probe.tcp not in {Tcp.UNTRIED, Tcp.UNREACHABLE}:
        return None
    return family_gap(pool, change.member)


def family_hint(pool: Pool, ip: str) -> str:
    """Return a sentence to append if a member announces the other family. Its bind is unknown."""
    own, _ = pool.cluster.local_address
    return f" {IF_FAMILIES_DIFFER}" if (":" in own) != (":" in ip) else ""


def _was_accused(pool: Pool) -> bool:
    last = pool.cluster.last_changes().get(pool.cluster.config.name)
    if last is None or time.monotonic() - last.at > WINDOW:
        return False
    return last.before is last.after is State.ALIVE
