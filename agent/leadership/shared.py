"""A server on etcd. Every such server has the store; the elected one also does the leader's work.

That work is to reconcile gossip into the catalog, and to end sessions and lock delays on time.
The leader announces itself in its gossip tag, so that agents send it their requests first.
"""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING

from agent.config.store_rules import etcd_settings
from agent.leadership.reconcile import Reconciler
from agent.local.anti_entropy.catalogs import CatalogOfNode, StoredCatalog
from agent.logs.lines import Value
from agent.model.tags import ELECTED, GRACE_TAG, LEAD_TAG, MAX_TERM, Claim
from agent.pools.servers import tag_port
from agent.store.etcd.election import Peer
from agent.store.etcd.engine import EtcdEngine
from agent.store.etcd.records import MARKERS
from agent.store.store import Store
from gossip.errors import GossipError
from gossip.events import MemberStatus
from gossip.system.tasks import Tasks
from gossip.wire.address import join_host_port

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from agent.config.schema import AgentConfig
    from gossip.aio import Cluster

__all__ = ["SharedServer"]

log = logging.getLogger(__name__)

CHECK_INTERVAL = 0.25
"""Seconds between checks of the term. A lease can run out without any event."""
RETRY_INTERVAL = 2.0
"""Seconds between attempts to create the master token."""


class SharedServer:
    """The counterpart of `agent.leadership.leader.Leader`. `changed` publishes new `tags`."""

    def __init__(
        self, config: AgentConfig, node_id: str, *, changed: Callable[[], Awaitable[None]]
    ) -> None:
        self.engine = EtcdEngine(
            etcd_settings(config), compacts=config.store_compact, refusal=_unmigrated(config)
        )
        self.store = Store(self.engine)
        self._config = config
        self._node_id = node_id
        self._changed = changed
        self._announced_term = 0
        self._is_in_minority = False
        self._tasks = Tasks(log)

    @property
    def leads(self) -> bool:
        """Whether this server certainly leads now."""
        return bool(self.engine.term)

    @property
    def tags(self) -> dict[str, str]:
        """The gossip tags. A successor outranks a dead leader that gossip still shows as alive."""
        term = self._announced_term
        # Both together are shorter than `LONGEST_TAG`, for which the configuration leaves room.
        return {LEAD_TAG: Claim(ELECTED, term % MAX_TERM).tag(leads=bool(term)), GRACE_TAG: "1"}

    def catalog_of_node(self, _others: CatalogOfNode) -> CatalogOfNode:
        """Return the catalog for anti-entropy: this server writes its own entries."""
        return StoredCatalog(self.store, self._config.node_name)

    async def open(self) -> None:
        """Connect to etcd. Raises `ConfigError` for wrong credentials, but not for an outage."""
        await self.store.start()
        if self.store.index:
            await self._create_master_token()

    async def run(self, cluster: Cluster, *, is_isolated: Callable[[], bool]) -> None:
        """Start to take part in elections."""
        self._tasks.spawn(
            self.engine.election.run(
                lambda: self._describe(cluster), lambda: self._sees_majority(cluster)
            )
        )
        self._tasks.spawn(self._follow_terms(cluster, is_isolated))

    async def resign(self) -> None:
        """Let another server lead, because this one leaves."""
        await self._tasks.cancel()
        self.store.timers.switch(active=False)
        await self.engine.election.withdraw()

    async def close(self) -> None:
        """Stop and disconnect. Idempotent."""
        await self._tasks.cancel()
        await self.store.close()

    def give_up(self, _name: str) -> bool:
        """Return False: a lease, not ``force-leave``, ends a leadership here."""
        return False

    async def _follow_terms(self, cluster: Cluster, is_isolated: Callable[[], bool]) -> None:
        work, restored, clock = None, 0, asyncio.get_running_loop().time
        while True:
            await self.engine.follower.changes.wait(MARKERS, clock() + CHECK_INTERVAL)
            # After a restore the work starts over, which makes all agents register again.
            current = self.engine.term, self.engine.replica.head.restored
            if current == (self._announced_term, restored):
                continue
            self._announced_term, restored = current
            self.store.timers.switch(active=bool(self._announced_term))
            if work is not None:
                work.cancel()
                work = None
                log.warning("this server no longer leads")
            if self._announced_term:
                log.info("this server leads the datacenter term=%d", self._announced_term)
                work = self._tasks.spawn(self._lead(cluster, is_isolated))
            self._tasks.spawn(self._announce())

    async def _announce(self) -> None:
        try:
            await self._changed()
        except GossipError as error:
            log.warning("cannot announce the leadership error=%s", Value(error))

    async def _lead(self, cluster: Cluster, is_isolated: Callable[[], bool]) -> None:
        reconciler = Reconciler(
            cluster, self.store, self._config.datacenter, is_isolated=is_isolated
        )
        await asyncio.gather(self._insist_on_master_token(), reconciler.run())

    async def _insist_on_master_token(self) -> None:
        level = logging.ERROR
        while not await self._create_master_token(level):
            level = logging.DEBUG
            await asyncio.sleep(RETRY_INTERVAL)

    async def _create_master_token(self, level: int = logging.ERROR) -> bool:
        try:
            if self._config.keeps_tokens:
                await self.store.ensure_master_token(self._config.acl_master_token)
        except GossipError as error:
            log.log(level, "cannot create the master token error=%s", Value(error))
            return False
        return True

    def _describe(self, cluster: Cluster) -> Peer:
        member = cluster.local_member()
        return Peer(
            member.name, self._node_id, join_host_port(member.addr, tag_port(member, "port"))
        )

    def _sees_majority(self, cluster: Cluster) -> bool:
        """A server that reaches etcd but not the pool would declare every node failed."""
        members = [cluster.member(peer.name) for peer in self.engine.election.peers]
        alive = sum(one is not None and one.status is MemberStatus.ALIVE for one in members)
        was, self._is_in_minority = self._is_in_minority, 2 * alive < len(members)
        if self._is_in_minority and not was:
            log.warning(
                "cannot lead until gossip shows half of the servers alive; check retry_join "
                "alive=%d servers=%d",
                alive,
                len(members),
            )
        return not self._is_in_minority and tag_port(cluster.local_member(), "port") > 0


def _unmigrated(config: AgentConfig) -> str:
    path = config.catalog_path
    if path is None or not path.exists():
        return ""
    copy = f"gossip store copy -datacenter={config.datacenter} {path} {config.store}"
    return f"etcd is empty, but {path} exists: run `{copy}`, or move the file away"
