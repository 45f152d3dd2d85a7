"""Node coordinates of a datacenter, learned by gossip or sent to the leader by clients."""

import asyncio
import contextlib
from dataclasses import replace
from typing import NamedTuple

from agent.model.entries import folded
from agent.pools.coordinates import node_coordinates
from agent.store.watch import NODES
from gossip.system.waiters import Waiters
lazy from agent.pools.coordinates import NodeCoordinate
lazy from agent.pools.pool import Pool
lazy from agent.store.store import Store
lazy from gossip.serf.coordinates import Coordinate

__all__ = ["CoordinateTable"]


class _Sent(NamedTuple):
    entry: NodeCoordinate
    create_index: int
    """The node's create index, which changes if it is deregistered and registered again."""
    gossiped: Coordinate | None
    """The node's coordinate from gossip at the time of the update."""


class CoordinateTable:
    """The leader's view: gossip, plus at most one sent coordinate per node of the catalog.

    A sent coordinate stays in memory until its node is deregistered or gossip brings a newer one.
    """

    def __init__(self, lan: Pool, store: Store) -> None:
        self._lan = lan
        self._store = store
        self._sent: dict[str, _Sent] = {}
        self._version = 0
        self._pruned_at = (0, 0)
        self._waiters: Waiters[None] = Waiters()

    def update(self, entry: NodeCoordinate) -> None:
        """Store a coordinate. One for an unknown node is ignored, as in Consul."""
        found = self._store.catalog.node(entry.node)
        if found is None:
            return
        self._prune()
        name = found.node.node
        self._sent[folded(name)] = _Sent(
            replace(entry, node=name),
            found.node.create_index,
            self._lan.cluster.coordinate_of(name),
        )
        self._version += 1
        self._waiters.wake(None)

    def entries(self) -> list[NodeCoordinate]:
        """All coordinates, sorted by node."""
        self._prune()
        merged = {folded(entry.node): entry for entry in node_coordinates(self._lan.cluster)}
        merged.update((key, sent.entry) for key, sent in self._sent.items())
        return sorted(merged.values(), key=lambda entry: entry.node)

    async def coordinates(self, *, index: int, wait: float) -> tuple[list[NodeCoordinate], int]:
        """Return the entries and their index. Wait for a change first if `index` is current.

        Raises:
            SuspendedError: this server stopped leading during the wait.
        """
        seen = self._index()
        if index >= seen:  # a higher index is another agent's; any change ends the wait
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(wait):
                    while self._index() == seen and await self._next_change(wait):
                        pass
        return self.entries(), self._index()

    def _index(self) -> int:
        self._prune()
        return self._lan.coordinates_index + self._version

    async def _next_change(self, wait: float) -> bool:
        """Wait for gossip, an update or the catalog; True if only the catalog's nodes changed."""
        cluster, watch = self._lan.cluster, self._store.watch
        nodes = asyncio.create_task(watch.outlast(NODES, watch.index(NODES), wait))
        gossip = asyncio.create_task(cluster.coordinates_changed(cluster.coordinates_version))
        version = self._version
        sent = asyncio.create_task(self._waiters.until(None, lambda: self._version != version))
        tasks = (nodes, gossip, sent)
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in tasks:
                task.cancel()
        if nodes in done:
            nodes.result()  # raises if the store was suspended
        return done == {nodes}

    def _prune(self) -> None:
        state = (self._store.watch.index(NODES), self._lan.coordinates_index)
        if state != self._pruned_at:
            self._pruned_at = state
            kept = {key: sent for key, sent in self._sent.items() if self._is_current(sent)}
            self._version += len(self._sent) - len(kept)
            self._sent = kept

    def _is_current(self, sent: _Sent) -> bool:
        found = self._store.catalog.node(sent.entry.node)
        return (
            found is not None
            and found.node.create_index == sent.create_index
            and self._lan.cluster.coordinate_of(sent.entry.node) == sent.gossiped
        )
