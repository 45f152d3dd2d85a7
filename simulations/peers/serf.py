"""A genuine Serf agent as a process on loopback, with its RPC connection."""

import asyncio
import contextlib
from typing import Self
lazy from collections.abc import Callable, Mapping, Sequence
lazy from pathlib import Path
lazy from types import TracebackType

from gossip.wire.address import join_host_port
from simulations.local.process import Process
from simulations.local.wait import eventually
from simulations.peers.find import find_peer
from simulations.peers.rpc import SerfRpc

__all__ = ["SerfAgent"]

HOST = "127.0.0.1"


class SerfAgent:
    """A ``serf agent`` process. ``async with`` starts it and connects to its RPC port."""

    def __init__(
        self,
        name: str,
        *,
        port: int,
        rpc_port: int,
        folder: Path,
        host: str = HOST,
        tags: Mapping[str, str] | None = None,
        encrypt: str = "",
        keyring: Path | None = None,
        profile: str = "lan",
        log_level: str = "debug",
        arguments: Sequence[str] = (),
        watch: Callable[[float, bytes], None] | None = None,
        namespace: int | None = None,
    ) -> None:
        """Describe the agent without starting it.

        `host` is a loopback address, ``::1`` for IPv6. Pass either `encrypt`, a base64 key, or
        `keyring`, a JSON file of such keys that the agent rewrites. `profile` is ``lan``, ``wan``
        or ``local``. `arguments` go to ``serf agent``.

        The log is ``NAME.log`` in `folder`. At level ``debug`` it includes memberlist's failed
        probes and push/pulls. See `Process` for `watch` and `namespace`, in which `host` may be
        any of its addresses.
        """
        self.name = name
        self.gossip = (host, port)
        self.rpc = SerfRpc((host, rpc_port))
        self.rpc_address = (host, rpc_port)
        command = [
            find_peer("serf"),
            "agent",
            f"-node={name}",
            f"-bind={join_host_port(host, port)}",
            f"-rpc-addr={join_host_port(host, rpc_port)}",
            f"-profile={profile}",
            f"-log-level={log_level}",
            *(f"-tag={key}={value}" for key, value in (tags or {}).items()),
            *arguments,
        ]
        if encrypt:
            command.append(f"-encrypt={encrypt}")
        if keyring is not None:
            command.append(f"-keyring-file={keyring}")
        self.process = Process(
            name, command, log=folder / f"{name}.log", watch=watch, namespace=namespace
        )

    async def __aenter__(self) -> Self:
        try:
            await self.start()
        except BaseException:
            await self.close()
            raise
        return self

    async def __aexit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self.close()

    async def start(self, within: float = 10.0) -> None:
        """Start the process and connect to its RPC port. Errors include the end of the log.

        Raises:
            RuntimeError: the process exited.
            TimeoutError: the agent did not respond in time.
        """
        await self.process.start()
        await self.ready(within)

    async def ready(self, within: float = 10.0) -> None:
        """Wait until its RPC answers and stay connected."""
        await self.rpc.close()
        self.rpc = SerfRpc(self.rpc_address)

        async def answers() -> bool:
            if not self.process.running:
                raise RuntimeError(
                    f"{self.name} ended with status {self.process.exit_status}{self.process.tail()}"
                )
            await self.rpc.connect()
            return True

        await eventually(
            answers,
            within=within,
            what=lambda: f"{self.name}'s RPC answers{self.process.tail()}",
            every=0.005,
        )

    async def members(self) -> dict[str, str]:
        """Status (Serf's words) by name."""
        return {member["Name"]: member["Status"] for member in await self.rpc.members()}

    async def alive(self) -> set[str]:
        """Names of the members it sees alive."""
        return {name for name, status in (await self.members()).items() if status == "alive"}

    async def join(self, addresses: Sequence[tuple[str, int]]) -> int:
        """Join by gossip addresses; returns how many worked."""
        return await self.rpc.join([join_host_port(*address) for address in addresses])

    async def leave(self, within: float = 15.0) -> int:
        """Leave gracefully; returns the exit status of the process."""
        with contextlib.suppress(OSError):  # it may hang up before it has answered
            await self.rpc.leave()
        return await self.process.wait(within)

    async def close(self) -> None:
        """Drop the RPC connection and end the process; safe to call again."""
        try:
            await self.rpc.close()
        finally:
            await asyncio.shield(self.process.close())
