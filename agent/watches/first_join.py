"""Delays the first run of a ``members`` watch until the agent has reached its pool.

Before that, the agent lists only itself, and such a run would empty a load balancer.
"""

lazy from agent.model.watches import Plan
lazy from agent.pools.seeds import Seeds
lazy from gossip.aio import Cluster

__all__ = ["JOIN_WAIT", "lists_lan_members", "wait_for_pool"]

JOIN_WAIT = 10.0
"""Seconds to wait for an answer. The agent may be its pool's first machine, or its only survivor."""


def lists_lan_members(plan: Plan) -> bool:
    """Whether a watch gets the members of the LAN pool."""
    return plan.kind == "members" and "wan" not in dict(plan.query)


async def wait_for_pool(cluster: Cluster, seeds: Seeds) -> None:
    """Wait while the agent looks for its seeds or former peers, for at most `JOIN_WAIT`.

    A seed that has accepted a connection by then may only be slow, so that one exchange may end.
    """
    if not await cluster.joiner.until(lambda: not seeds.is_joining, JOIN_WAIT):
        await cluster.joiner.isolation.wait_for_first_answer(cluster.config.tcp_timeout)
