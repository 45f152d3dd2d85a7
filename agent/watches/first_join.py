"""Delays the runs that must wait until the agent has reached its pool.

Before that, the agent lists only itself, and a run of a ``members`` watch would empty a load balancer.

Nor does it know whether it is a clone, whose disk was copied from a running agent. The events that
waited on that disk are the original's. So their handlers wait as long, and further while the pool
refuses the agent for its name or node ID. That ends when the original is gone, or nobody refuses the
agent any more. A clone that reaches nobody cannot be told from the original.
"""

import logging

from agent.logs.lines import Value
lazy from agent.model.watches import Plan
lazy from agent.pools.seeds import Seeds
lazy from gossip.aio import Cluster

__all__ = ["JOIN_WAIT", "lists_lan_members", "wait_for_admission", "wait_for_pool"]

log = logging.getLogger(__name__)

JOIN_WAIT = 10.0
"""Seconds to wait for an answer. The agent may be its pool's first machine, or its only survivor."""
REVIEW_INTERVAL = 1.0
"""Seconds between looks whether a refusal has become too old to count."""


def lists_lan_members(plan: Plan) -> bool:
    """Whether a watch gets the members of the LAN pool."""
    return plan.kind == "members" and "wan" not in dict(plan.query)


async def wait_for_pool(cluster: Cluster, seeds: Seeds) -> None:
    """Wait while the agent looks for its seeds or former peers, for at most `JOIN_WAIT`.

    A seed that has accepted a connection by then may only be slow, so that one exchange may end.
    """
    if not await cluster.joiner.until(lambda: not seeds.is_joining, JOIN_WAIT):
        await cluster.joiner.isolation.wait_for_first_answer(cluster.config.tcp_timeout)


async def wait_for_admission(cluster: Cluster, seeds: Seeds, node_id: str) -> None:
    """Wait for the pool, and then while a live member has this agent's name or node ID."""
    await wait_for_pool(cluster, seeds)
    has_warned = False

    def is_admitted() -> bool:
        return not (cluster.internals.is_name_contested or _refusal(cluster, seeds, node_id))

    while not await cluster.joiner.until(is_admitted, REVIEW_INTERVAL):
        if not has_warned and (reason := _refusal(cluster, seeds, node_id)):
            has_warned = True
            text = "handlers hold their waiting events, because this agent may be a clone error=%s"
            log.warning(text, Value(reason))
    if has_warned:
        log.info("handlers no longer hold their waiting events")


def _refusal(cluster: Cluster, seeds: Seeds, node_id: str) -> str:
    """Return the reason if the agent's last join has failed because another has its name or ID."""
    refusal = seeds.recent_refusal
    if refusal is None or not refusal.dialed or cluster.internals.has_joined:
        return ""
    signs = f"conflicting node ID '{node_id}'", f"the name {cluster.config.name!r} is in use"
    return refusal.reason if any(sign in refusal.reason for sign in signs) else ""
