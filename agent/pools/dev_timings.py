"""Warns when a ``-dev`` agent, with its fast failure detection, gets other members."""

import logging
from functools import partial
lazy from collections.abc import Sequence

from gossip.config import Config
from gossip.events import MemberJoined
lazy from agent.pools.pool import Pool
lazy from gossip.delivery.subscriptions import Subscription
lazy from gossip.system.tasks import Tasks

__all__ = ["warn_when_joined"]

log = logging.getLogger(__name__)


def warn_when_joined(pools: Sequence[Pool], tasks: Tasks) -> None:
    """Log one warning at the first other member in a pool with faster probes than the default."""
    usual = Config.lan("usual").probe_interval
    joins = {
        pool: pool.cluster.subscribe(kinds=(MemberJoined,))
        for pool in pools
        if pool.cluster.config.probe_interval < usual
    }

    async def watch(pool: Pool, events: Subscription[MemberJoined]) -> None:
        async for _ in events:
            if joins and len(pool.cluster.members()) > 1:
                log.warning(
                    "-dev timings now judge other members: a pause of under a second can get one "
                    "declared failed in the whole pool; for normal timings, use -data-dir instead "
                    "of -dev pool=%s probe_interval=%gs",
                    pool.name,
                    pool.cluster.config.probe_interval,
                )
                while joins:
                    joins.popitem()[1].close()

    for pool, events in joins.items():
        tasks.supervise("the warning about -dev", partial(watch, pool, events))
