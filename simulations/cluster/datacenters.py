"""Several datacenters on this machine, each a cluster of its own, joined by their servers."""

import contextlib
from typing import Any, Self
lazy from pathlib import Path
lazy from types import TracebackType

from simulations.cluster.cluster import LocalCluster, all_see
lazy from simulations.local.agent import LocalAgent

__all__ = ["LocalDatacenters"]


class LocalDatacenters:
    """`count` datacenters (dc1, dc2, ...) of `size` agents. The first `servers` are servers.

    ``async with`` starts the agents. `LocalCluster.join` forms a LAN pool, `join` the WAN pool.
    """

    def __init__(
        self,
        count: int,
        size: int = 3,
        *,
        servers: int = 1,
        http_port: int | None = None,
        folder: Path | None = None,
        **settings: Any,
    ) -> None:
        """Describe the datacenters without starting them.

        HTTP ports count up from `http_port` across datacenters. Starting raises OSError if a
        datacenter's first port is taken. `folder` and `settings` are passed to `LocalCluster`.
        """
        self.clusters = [
            LocalCluster(
                size,
                servers=servers,
                datacenter=f"dc{number}",
                prefix=f"dc{number}-node",
                http_port=None if http_port is None else http_port + (number - 1) * size,
                folder=folder,
                **settings,
            )
            for number in range(1, count + 1)
        ]
        self._stack = contextlib.AsyncExitStack()

    async def __aenter__(self) -> Self:
        async with contextlib.AsyncExitStack() as stack:
            for cluster in self.clusters:
                await stack.enter_async_context(cluster)
            self._stack = stack.pop_all()
        return self

    async def __aexit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self._stack.aclose()

    def servers(self) -> dict[str, LocalAgent]:
        """The running servers by their names in the WAN pool."""
        return {
            f"{server.name}.{cluster.datacenter}": server
            for cluster in self.clusters
            for server in cluster.servers()
        }

    async def join(self) -> None:
        """Join one server of each datacenter to the first one's in the WAN pool."""
        first, *others = (cluster.servers()[0] for cluster in self.clusters)
        assert first.wan is not None  # noqa: S101 - it is a server
        for other in others:
            await other.join([first.wan], wan=True)

    async def complete(self, *, within: float) -> None:
        """Wait until every server sees exactly the running servers alive in the WAN pool.

        Raises:
            TimeoutError: showing what each server saw instead.
        """
        servers = self.servers()
        await all_see(list(servers.values()), set(servers), within=within, wan=True)
