"""Notices a join that reached only this agent itself.

Such a join succeeds, because all machines may share one list of seeds. But it is also what happens
when two agents run on one machine, and the address of the other one is given without its port.
"""

import asyncio
lazy import logging
lazy from collections.abc import Sequence

from gossip.events import MemberStatus
from gossip.wire.address import join_host_port
lazy from gossip.aio import Cluster
lazy from gossip.system.tasks import Tasks
lazy from gossip.wire.address import Address

__all__ = ["SelfJoin"]

LOG_DELAY = 2.0
"""Seconds until the log warns. ``gossip join`` sends its addresses one by one, and the next may answer."""


class SelfJoin:
    """Follows the joins of one pool.

    Attributes:
        warning: for the last successful join; empty if that reached another member.
    """

    def __init__(self, cluster: Cluster, tasks: Tasks, log: logging.Logger) -> None:
        self.warning = ""
        self._cluster = cluster
        self._tasks = tasks
        self._log = log
        self._logging: asyncio.Task[None] | None = None
        cluster.joiner.on_reached = self._note

    def _note(self, addresses: Sequence[Address]) -> None:
        self.warning = ""
        if not addresses or not all(map(self._cluster.joiner.is_own, addresses)):
            return
        self.warning = (
            f"{join_host_port(*addresses[0])} is this agent itself;"
            " an address without a port gets this agent's gossip port."
        )
        if self._logging is None or self._logging.done():
            self._logging = self._tasks.spawn(self._log_if_alone())

    async def _log_if_alone(self) -> None:
        await asyncio.sleep(LOG_DELAY)
        if self.warning and self._cluster.count(MemberStatus.ALIVE) <= 1:
            text = f"{self.warning} On a pool's first machine, this is expected."
            self._log.warning("the join reached no other member: %s", text)
