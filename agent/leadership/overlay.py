"""Shows dead nodes and services as failing while the store cannot record that.

On a full disk, the leader's write fails, and the catalog goes on listing the node as passing. The
health routes therefore read through this overlay. It changes nothing that is stored, so no session
ends, and the leader repeats its write until it succeeds.

    in step --the member fails or leaves--> late --`PATIENCE`, and writes fail--> overlaid
       ^                                     |                                       |
       +---- the catalog has the verdict, or the member is back and has synced ------+

A member that returns is held as in `agent.leadership.returns`, so that its agent can first report
what died with it. The store refuses such reports too; `agent.leadership.refusals` keeps them.

Each change of the overlay raises the indexes of the answers that it affects, so blocking queries
return. On etcd, a server that does not lead overlays only while etcd refuses writes. Otherwise the
leader sees the member alive, and its view counts. Writes go to the leader, so only it has refusals.
"""

import asyncio
from contextlib import suppress
from dataclasses import replace
from math import inf
lazy from collections.abc import Sequence

from agent.leadership.reconcile import FAILED, wanted
from agent.leadership.refusals import Refusals
from agent.leadership.returns import Returns
from agent.model.entries import SERF_CHECK, Status, are_two_nodes
from agent.pools.departed import departed
from gossip.errors import GossipError
from gossip.events import MemberStatus
lazy from agent.model.entries import CheckEntry
lazy from agent.store.catalog import Instance
lazy from agent.store.store import Store
lazy from gossip.aio import Cluster

__all__ = ["HealthOverlay"]

PATIENCE = 1.0
"""Seconds that the leader's write may take, and between looks at a store that has not taken it."""
LINGER = 3.0
"""Seconds for which a follower keeps its overlay after a refusal, so the leader can write first."""


class HealthOverlay:
    """The checks of one server's store, as its clients see them."""

    def __init__(self, cluster: Cluster, store: Store, datacenter: str) -> None:
        self._cluster = cluster
        self._store = store
        self._catalog = store.catalog
        self._datacenter = datacenter
        self._clock = asyncio.get_running_loop().time
        self._late_since: dict[str, float] = {}  # by node
        self._overlaid: dict[str, CheckEntry] = {}  # the stored serfHealth, by node
        self._refused_at = -inf
        self._reviewing = asyncio.Lock()
        self._returns = Returns(cluster, store.catalog, lambda _name: self._review())
        self._refusals = Refusals(store)
        store.on_catalog_write = self._refusals.hear

    # Reading

    def node_checks(self, node: str) -> list[CheckEntry]:
        """See `Catalog.node_checks`."""
        return self._shown(self._catalog.node_checks(node))

    def service_checks(self, service: str) -> list[CheckEntry]:
        """See `Catalog.service_checks`."""
        return self._shown(self._catalog.service_checks(service))

    def checks(self, status: str) -> list[CheckEntry]:
        """See `Catalog.checks`."""
        if self._is_idle():
            return self._catalog.checks(status)
        return [one for one in self._shown(self._catalog.checks()) if status in {"any", one.status}]

    def instances(self, service: str) -> Sequence[Instance]:
        """See `Catalog.instances`."""
        found = self._catalog.instances(service)
        if self._is_idle():
            return found
        return [
            one._replace(checks=tuple(self._shown(list(one.checks))))
            for one in found
            if not self._refusals.hides(one.service)
        ]

    def _is_idle(self) -> bool:
        return not (self._overlaid or self._refusals)

    def _shown(self, checks: list[CheckEntry]) -> list[CheckEntry]:
        if self._is_idle():
            return checks
        return [
            _critical(one) if self._overlaid.get(one.node) == one else self._refusals.shown(one)
            for one in checks
        ]

    # Following gossip

    async def run(self) -> None:
        """Keep the overlay current until the pool is closed."""
        try:
            await self._follow()
        finally:
            self._refusals.close()
            await self._returns.close()

    async def _follow(self) -> None:
        while True:
            seen = self._cluster.members_version
            await self._review()
            with suppress(TimeoutError):
                # A disk that hangs raises no error, so only time shows that a write is missing.
                async with asyncio.timeout(PATIENCE if self._late_since else None):
                    if await self._cluster.members_changed(seen) == seen:
                        return

    async def _review(self) -> None:
        async with self._reviewing:  # or a slow probe could bring back a member that was admitted
            late, now = self._late_checks(), self._clock()
            self._late_since = {node: self._late_since.get(node, now) for node in late}
            if not self._store.disk.problem:
                late = {
                    node: check
                    for node, check in late.items()
                    if node in self._overlaid or now >= self._late_since[node] + PATIENCE
                }
            self._show(late if late and await self._is_store_at_fault() else {})

    def _late_checks(self) -> dict[str, CheckEntry]:
        """Return the serfHealth checks that still pass, although their members are gone or held."""
        names = [
            member.name
            for member in departed(self._cluster.members()).values()
            if member.name != self._cluster.config.name  # a server that leaves still answers
            and wanted(member, self._catalog, self._datacenter)
        ]
        checks = filter(None, (self._catalog.check(name, SERF_CHECK) for name in names))
        late = {check.node: check for check in checks if check.status is not Status.CRITICAL}
        return late | {
            node: check
            for node, check in self._overlaid.items()
            if self._is_stored(check) and self._stays_out(node)
        }

    def _stays_out(self, name: str) -> bool:
        """Whether an overlaid node was reaped or replaced, or is back and has yet to sync."""
        member, node = self._cluster.member(name), self._catalog.node_entry(name)
        if member is None or node is None or are_two_nodes(node.id, member.tags.get("id", "")):
            return True
        return member.status is MemberStatus.ALIVE and self._returns.holds(name, is_overlaid=True)

    async def _is_store_at_fault(self) -> bool:
        """Whether the catalog lags for lack of a write, and not because its leader disagrees."""
        if self._store.engine.term:
            return True  # this server leads
        try:
            await self._store.engine.probe()
        except GossipError:
            self._refused_at = self._clock()
        return self._clock() < self._refused_at + LINGER

    def _show(self, overlaid: dict[str, CheckEntry]) -> None:
        before, self._overlaid = self._overlaid, overlaid
        topics = set()
        for check in (*before.values(), *overlaid.values()):
            has_changed = before.get(check.node) != overlaid.get(check.node)
            if has_changed and self._is_stored(check):  # otherwise a write has woken the queries
                topics |= self._catalog.topics_of(check) | self._catalog.topics_of(_critical(check))
        self._store.watch.run_ahead(topics, self._store.index)

    def _is_stored(self, check: CheckEntry) -> bool:
        return self._catalog.check(check.node, SERF_CHECK) == check


def _critical(check: CheckEntry) -> CheckEntry:
    return replace(check, status=Status.CRITICAL, output=FAILED)
