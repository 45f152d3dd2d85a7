"""Keeps the serfHealth of a returning member critical until its agent has synced.

A failure leaves a node's other checks as they were. If a machine boots and its application does not,
those checks would put the application into ``?passing`` until the agent's first sync. So the leader
asks the agent to sync now, and waits for the answer. Making the checks critical instead would end
sessions that do not depend on serfHealth.

The wait always ends. A member that does not know the call passes at once: Consul, Serf or a library
member. A silent member passes when the call times out, after three seconds.
"""

import asyncio
import logging
from contextlib import suppress
lazy from collections.abc import Awaitable, Callable

from agent.local.anti_entropy.schedule import SYNC_CALL
from agent.model.entries import SERF_CHECK, Status, are_two_nodes, folded
from agent.store.watch import Topic
from gossip.errors import GossipError
from gossip.events import MemberStatus
from gossip.system.tasks import Tasks
lazy from agent.store.catalog import Catalog
lazy from agent.store.store import Store
lazy from gossip.aio import Cluster

__all__ = ["Returns", "wait_for_return"]

log = logging.getLogger(__name__)

MAX_CALLS = 16
"""Members that are asked at a time. This paces their syncs, and leaves channels for reports."""
MAX_HOLD = 15.0
"""Seconds for which a member is held, including its wait for a turn. By then, even the agents of a
pool of 2,000 have begun to sync on their own."""
SESSION_WAIT = 8.0
"""Seconds that a new session waits for its node. The agent that forwarded it must not give up first."""


class Returns:
    """The returning members that one server waits for. `admit` lets a member's serfHealth pass."""

    def __init__(
        self, cluster: Cluster, catalog: Catalog, admit: Callable[[str], Awaitable[None]]
    ) -> None:
        self._cluster = cluster
        self._catalog = catalog
        self._admit = admit
        self._is_held: dict[str, bool] = {}  # by name; False while the member is being admitted
        self._turns = asyncio.Semaphore(MAX_CALLS)
        self._tasks = Tasks(log)

    def holds(self, name: str, *, is_overlaid: bool = False) -> bool:
        """Whether the serfHealth of an alive member must wait. The first call asks it to sync.

        `is_overlaid` says that the member was down, although the catalog could not record that.
        """
        if name not in self._is_held and (is_overlaid or self._has_stale_checks(name)):
            self._is_held[name] = True
            self._tasks.spawn(self._admit_after_sync(name))
        return self._is_held.get(name, False)

    async def close(self) -> None:
        """End the waits without admitting anybody."""
        try:
            await self._tasks.cancel()
        finally:
            self._is_held.clear()  # a task that had not begun has left its entry

    def _has_stale_checks(self, name: str) -> bool:
        """Whether only a node's serfHealth keeps its other checks from counting."""
        return _is_down(self._catalog, name) and any(
            check.status is not Status.CRITICAL for check in self._catalog.node_checks(name)
        )

    async def _admit_after_sync(self, name: str) -> None:
        try:
            with suppress(GossipError, TimeoutError):
                async with asyncio.timeout(MAX_HOLD), self._turns:
                    await self._cluster.internals.reports.call(name, SYNC_CALL, b"")
            self._is_held[name] = False
            await self._admit(name)
        finally:
            self._is_held.pop(name, None)


async def wait_for_return(cluster: Cluster, store: Store, name: str) -> None:
    """Wait until the serfHealth of a returning member passes. Return at once for any other node.

    Its agent is ready before that, and its clients would be refused a session.
    """
    clock = asyncio.get_running_loop().time
    deadline = clock() + SESSION_WAIT
    topic = Topic("checks-of-node", folded(name))
    while _is_returning(cluster, store.catalog, name) and not store.disk.problem:
        index = store.watch.index(topic)
        await store.watch.outlast(topic, index, deadline - clock())
        if store.watch.index(topic) == index:
            return  # the time is up


def _is_returning(cluster: Cluster, catalog: Catalog, name: str) -> bool:
    node = catalog.node_entry(name)
    if node is None or not _is_down(catalog, name):
        return False
    member = cluster.member(node.node)
    if member is None or member.status is not MemberStatus.ALIVE:
        return False
    return not are_two_nodes(node.id, member.tags.get("id", ""))


def _is_down(catalog: Catalog, name: str) -> bool:
    serf = catalog.check(name, SERF_CHECK)
    return serf is not None and serf.status is Status.CRITICAL
