"""A genuine Consul agent as a process on loopback, and its HTTP API."""

from typing import Self
lazy from collections.abc import Callable, Sequence
lazy from pathlib import Path
lazy from types import TracebackType

from simulations.local.agent import HOST, LocalAgent
from simulations.peers.find import find_peer
lazy from simulations.local.ports import Ports

__all__ = ["ConsulAgent"]


class ConsulAgent(LocalAgent):
    """``consul agent``; as a server it elects itself. ``async with`` starts it."""

    def __init__(
        self,
        name: str,
        *,
        ports: Ports,
        folder: Path,
        host: str = HOST,
        server: bool = True,
        encrypt: str = "",
        log_level: str = "debug",
        datacenter: str = "dc1",
        arguments: Sequence[str] = (),
        watch: Callable[[float, bytes], None] | None = None,
    ) -> None:
        """Describe the agent without starting it.

        A server bootstraps itself. `encrypt` is a base64 gossip key. `host` is a loopback address,
        ``::1`` for IPv6. `arguments` go to ``consul agent``. See `Process` for `watch`.
        """
        # Shorten the election timeouts. By default a lone server takes 10 s to elect itself.
        role = (
            ["-server", "-bootstrap", "-hcl=performance { raft_multiplier = 1 }"] if server else []
        )
        if encrypt:
            role.append(f"-encrypt={encrypt}")
        super().__init__(
            name,
            [find_peer("consul"), "agent"],
            http_port=ports.take(),
            gossip_port=ports.take(),
            wan_port=ports.take(),
            folder=folder,
            host=host,
            arguments=[
                *role,
                f"-datacenter={datacenter}",
                f"-server-port={ports.take()}",
                "-dns-port=-1",
                "-grpc-port=-1",
                f"-advertise={host}",
                f"-log-level={log_level}",
                "-disable-host-node-id",
                *arguments,
            ],
            watch=watch,
        )

    async def __aenter__(self) -> Self:
        try:
            await self.start()
            await self.ready()
        except BaseException:
            await self.process.close()
            raise
        return self

    async def __aexit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self.process.close()
