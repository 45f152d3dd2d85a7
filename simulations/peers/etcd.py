"""A genuine etcd cluster on this machine."""

import asyncio
import os
from contextlib import suppress
from typing import Any, Self
lazy from collections.abc import Callable, Sequence
lazy from pathlib import Path

import aiohttp

from simulations.local.ports import Ports
from simulations.local.process import Process
from simulations.local.wait import eventually
from simulations.peers.find import find_peer

__all__ = ["EtcdCluster", "EtcdMember"]

SOCKET = "client.sock:0"
"""etcd 3.4 and 3.5 accept only a relative socket name that looks like host:port."""
Place = tuple[str, int | None]
"""An IP address, and the descriptor of the network namespace that has it."""
_HERE: Place = ("127.0.0.1", None)


class EtcdMember:
    """One member. `address` is ``host:port``, or the path of its socket if it has no client port."""

    def __init__(
        self, folder: Path, client_port: int, arguments: Sequence[str], place: Place = _HERE
    ) -> None:
        host, namespace = place
        self.name = folder.name
        self.folder = folder
        self.address = f"{host}:{client_port}" if client_port else str(folder / SOCKET)
        self._port = client_port
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        command = [
            find_peer("etcd"),
            f"--name={self.name}",
            "--data-dir=data",
            f"--listen-client-urls={f'http://{self.address}' if client_port else f'unix://{SOCKET}'}",
            f"--advertise-client-urls=http://{host}:{client_port or 1}",
            "--logger=zap",
            "--log-level=warn",
            "--pre-vote",  # a member that returns does not depose the leader; the default since 3.5
            *arguments,
        ]
        self.process = Process(
            self.name,
            command,
            log=folder / "log",
            environment={"NO_PROXY": "*"},
            enter=self._enter,
            namespace=namespace,
        )

    def _enter(self) -> None:
        os.chdir(self.folder)
        (self.folder / SOCKET).unlink(missing_ok=True)  # etcd does not replace a leftover socket

    async def call(self, path: str, body: object = None) -> Any:
        """Send one request to the JSON gateway; return an empty dict if there is no answer."""
        connector = None if self._port else aiohttp.UnixConnector(self.address)
        url = f"http://{self.address if self._port else 'localhost'}/v3/{path}"
        with suppress(aiohttp.ClientError, TimeoutError):
            async with (
                aiohttp.ClientSession(connector=connector) as session,
                asyncio.timeout(3),
                session.post(url, json=body or {}) as response,
            ):
                return await response.json()
        return {}


class EtcdCluster:
    """Members in subfolders of `folder`, running inside ``async with``.

    With `sockets`, clients connect through Unix sockets, which web pages cannot reach.
    `advertise` maps a member's name and peer port to the port that the others dial, for a proxy.
    `places` puts each member on a machine of its own.
    """

    def __init__(
        self,
        folder: Path,
        size: int = 3,
        *,
        sockets: bool = False,
        arguments: Sequence[str] = (),
        advertise: Callable[[str, int], int] = lambda _name, port: port,
        places: Sequence[Place] = (),
    ) -> None:
        find_peer("etcd")
        self._ports = Ports()
        ports = {f"etcd{n + 1}": self._ports.take() for n in range(size)}
        at = dict(zip(ports, places or [_HERE] * size, strict=True))
        peers = {name: f"http://{at[name][0]}:{advertise(name, ports[name])}" for name in ports}
        cluster = f"--initial-cluster={','.join(map('='.join, peers.items()))}"
        self.members = [
            EtcdMember(
                folder.absolute() / name,
                0 if sockets else self._ports.take(),
                [
                    cluster,
                    f"--listen-peer-urls=http://{at[name][0]}:{ports[name]}",
                    f"--initial-advertise-peer-urls={url}",
                    *arguments,
                ],
                at[name],
            )
            for name, url in peers.items()
        ]
        self._scheme = "etcd+unix" if sockets else "etcd"

    def url(self, first: int = 0) -> str:
        """Return the value for ``-store``, starting with one member."""
        members = self.members[first:] + self.members[:first]
        return f"{self._scheme}://{','.join(member.address for member in members)}"

    async def leader(self) -> EtcdMember:
        """Wait until a member leads, and return it."""

        async def find() -> list[EtcdMember]:
            for member in self.members:
                status = await member.call("maintenance/status")
                if "leader" in status and status["leader"] == status["header"]["member_id"]:
                    return [member]
            return []

        return (await eventually(find, within=30, what=self.members[0].process.tail))[0]

    async def __aenter__(self) -> Self:
        try:
            for member in self.members:
                await member.process.start()
            await self.leader()
        except BaseException:
            await self.__aexit__()
            raise
        return self

    async def __aexit__(self, *_error: object) -> None:
        await asyncio.gather(*(member.process.close() for member in self.members))
        self._ports.close()
