"""Three servers on three etcd members, with a proxy on every link to a member."""

import random
import re
from contextlib import AsyncExitStack, asynccontextmanager
lazy from collections.abc import AsyncIterator
lazy from pathlib import Path

from simulations.local.agent import HOST, LocalAgent
from simulations.local.ports import Ports
from simulations.local.python import python_module
from simulations.local.wait import eventually
from simulations.peers.etcd import EtcdCluster
from simulations.selftest.consistency.history import ViolationError
from simulations.selftest.consistency.proxy import Proxy
lazy from simulations.local.process import Process

__all__ = ["PATIENCE", "Testbed"]

PATIENCE = 300.0
"""Seconds to wait for something that must happen. Speed is not under test."""
_LINES_SHOWN = 30
_ALARMING = re.compile(rb".*(Traceback \(most recent|CRITICAL|unhandled: ).*")


class Testbed:
    """The processes and their links.

    Attributes:
        cut: names of the processes whose links to etcd are stalled. Gossip is never cut.
        stopped: names of the processes that were ended on purpose.
        loss: the share of transaction responses to drop.
        dropped: how many were dropped.
    """

    def __init__(self, folder: Path, seed: int) -> None:
        self.servers: list[LocalAgent] = []
        self.cut: set[str] = set()
        self.stopped: set[str] = set()
        self.loss = 0.0
        self.dropped = 0
        self._folder = folder
        self._random = random.Random(seed)
        self._ports = Ports()
        self._proxies: list[Proxy] = []
        self._peer_headers: dict[str, bytes] = {}
        self._log_offsets: dict[str, int] = {}

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Start everything, and kill it on exit."""
        async with AsyncExitStack() as stack:
            stack.enter_context(self._ports)
            self.etcd = EtcdCluster(self._folder, advertise=self._peer_link)
            gossip = [self._ports.take() for _ in range(3)]
            self.servers += [self._server(n, gossip) for n in range(3)]
            for proxy in self._proxies:
                await stack.enter_async_context(proxy.listening())
            await stack.enter_async_context(self.etcd)
            for server in self.servers:
                stack.push_async_callback(server.process.close)
                await server.start()
            await self.recover()
            yield

    async def recover(self) -> None:
        """Wait until every server answers a consistent read."""
        for server in self.servers:

            async def answers(server: LocalAgent = server) -> bool:
                self.check()
                return bool((await server.call("GET", "/v1/catalog/nodes?consistent")).json())

            await eventually(answers, within=PATIENCE, what=f"{server.name} answers", every=0.2)

    async def leader(self) -> Process:
        """Wait until a server says that it leads."""

        async def find() -> list[Process]:
            for server in self.servers:
                address = (await server.call("GET", "/v1/status/leader")).json()
                if f"-server-port={address.rpartition(':')[2]}" in server.process.command:
                    return [server.process]
            return []

        return (await eventually(find, within=PATIENCE, what="a server leads", every=0.2))[0]

    def check(self) -> None:
        """Raise `ViolationError` if a process exited by itself, or a server logged a crash."""
        servers = [server.process for server in self.servers]
        for one in servers + [member.process for member in self.etcd.members]:
            if not one.running and one.name not in self.stopped:
                raise ViolationError(f"{one.name} exited with status {one.exit_status}{one.tail()}")
        for one in servers:
            with one.log.open("rb") as log:
                offset = log.seek(self._log_offsets.get(one.name, 0))
                text = log.read()
            self._log_offsets[one.name] = offset + text.rfind(b"\n") + 1
            lines = text.splitlines()
            for at in (at for at, line in enumerate(lines) if _ALARMING.match(line)):
                shown = b"\n    ".join(lines[at : at + _LINES_SHOWN]).decode(errors="replace")
                raise ViolationError(f"{one.name} logged: {shown}")

    def _server(self, n: int, gossip: list[int]) -> LocalAgent:
        name, config = f"server{n + 1}", self._folder / "servers.json"
        config.write_text('{"session_ttl_min": "1s"}')
        links = [
            f"{HOST}:{self._link(int(member.address.rpartition(':')[2]), name)}"
            for member in self.etcd.members[n:] + self.etcd.members[:n]
        ]
        return LocalAgent(
            name,
            python_module("agent"),
            http_port=self._ports.take(),
            gossip_port=gossip[n],
            wan_port=self._ports.take(),
            folder=self._folder / name,
            arguments=[
                "-server",
                f"-server-port={self._ports.take()}",
                f"-store=etcd://{','.join(links)}",
                f"-config-file={config}",
                "-retry-interval=1s",
                *(f"-retry-join={HOST}:{port}" for port in gossip if port != gossip[n]),
            ],
        )

    def _link(self, target: int, server: str) -> int:
        """Servers still reach a member that is cut off, so it can offer them old data."""
        port = self._ports.take()
        self._proxies.append(Proxy(port, target, lambda _: server in self.cut, self._drops))
        return port

    def _peer_link(self, member: str, target: int) -> int:
        def is_cut(request: bytes) -> bool:
            senders = (self._peer_headers[name] for name in self.cut & self._peer_headers.keys())
            return member in self.cut or any(header in request for header in senders)

        port = self._ports.take()
        self._peer_headers[member] = f"X-Peerurls: http://{HOST}:{port}".encode()
        self._proxies.append(Proxy(port, target, is_cut, lambda: False))
        return port

    def _drops(self) -> bool:
        drops = self._random.random() < self.loss
        self.dropped += drops
        return drops
