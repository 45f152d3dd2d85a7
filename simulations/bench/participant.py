"""A common interface to every kind of agent under test."""

import asyncio
import contextlib
import time
from abc import ABC, abstractmethod
from http import HTTPStatus
lazy from collections.abc import Callable, Sequence
lazy from pathlib import Path

from gossip.wire.user_event import CONSUL_PREFIX
from simulations.bench.news import Kind, News, NewsFeed, json_news, log_news
from simulations.local.agent import DEFAULT_COMMAND, HOST, LocalAgent, our_agent
from simulations.local.http_requests import HttpError
from simulations.local.process import Process
from simulations.local.python import python_module
from simulations.local.wait import eventually
from simulations.peers.consul import ConsulAgent
from simulations.peers.rpc import SerfRpc
from simulations.peers.serf import SerfAgent
lazy from simulations.cluster.network.machines import Machine
lazy from simulations.local.ports import Ports
lazy from simulations.peers.rpc import Record

__all__ = ["LIBRARY_MEMBER", "OBSERVED", "RELEASE", "RELEASE_NODE", "SYSTEMS", "Participant"]

RELEASE = "release"
"""The system that stands for another release of our agent."""
RELEASE_NODE = "release-node"
"""The system that stands for the library of that release."""
LIBRARY_MEMBER = "simulations.bench.library_member"
OBSERVED = ("-log-level=debug",)
"""The arguments with which our agent logs each user event."""
START_WITHIN = 60.0
CONNECTIONS = 64
"""Concurrent requests per agent. Consul allows 200 connections per client."""
RETRY_AFTER = 0.02
"""Seconds to wait before retrying after status 429."""


class Participant(ABC):
    """An agent process whose events are collected in `news`."""

    name: str
    gossip: tuple[str, int]
    process: Process
    news: NewsFeed

    @abstractmethod
    async def start(self) -> None:
        """Start the agent and wait for its first response."""

    @abstractmethod
    async def join(self, address: tuple[str, int]) -> None:
        """Join by one member's gossip address; returns when the exchange is done."""

    @abstractmethod
    async def fire(self, name: str, payload: bytes) -> None:
        """Broadcast a user event; the request is on its way before the first suspension."""

    async def close(self) -> None:
        """End the process."""
        await self.process.close()


class SerfParticipant(Participant):
    """A genuine Serf agent, driven through its RPC."""

    def __init__(
        self,
        name: str,
        ports: Ports,
        folder: Path,
        *,
        snapshot: bool = False,
        machine: Machine | None = None,
    ) -> None:
        self.news = NewsFeed(log_news)
        self._agent = SerfAgent(
            name,
            port=ports.take(),
            rpc_port=ports.take(),
            folder=folder,
            log_level="info",
            arguments=[f"-snapshot={folder / name}.snapshot"] if snapshot else [],
            watch=self.news.watch,
            host=machine.address if machine else HOST,
            namespace=machine.namespace if machine else None,
        )
        self.name, self.gossip, self.process = name, self._agent.gossip, self._agent.process

    async def start(self) -> None:
        await self._agent.start(START_WITHIN)

    async def join(self, address: tuple[str, int]) -> None:
        await self._agent.join([address])

    async def fire(self, name: str, payload: bytes) -> None:
        await self._agent.rpc.fire(name, payload)

    async def confirm(self, name: str, payload: bytes, members: int, within: float) -> bool:
        """Send a query. Return whether this many members acknowledged it in time."""
        acked: set[str] = set()
        complete = asyncio.Event()

        def note(record: Record) -> None:
            if record["Type"] == "ack":
                acked.add(record["From"])
                if len(acked) == members:
                    complete.set()

        query = {"Name": name, "Payload": payload, "RequestAck": True, "Timeout": int(within * 1e9)}
        await self._agent.rpc.subscribe("query", query, note)
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(complete.wait(), within)
        return complete.is_set()

    async def close(self) -> None:
        await self._agent.close()


class HttpParticipant(Participant):
    """An agent driven through Consul's HTTP API, observed through its log.

    With `serf_format`, it fires plain Serf events, which only our agent can. Consul's format about
    doubles the size of a small event, so a comparison needs the format of the peer beside it.
    """

    def __init__(self, agent: LocalAgent, news: NewsFeed, *, serf_format: bool = False) -> None:
        self.news = news
        self.serf_format = serf_format
        self.http = agent.http
        self._agent = agent
        self._connections = asyncio.Semaphore(CONNECTIONS)
        self.name, self.gossip, self.process = agent.name, agent.gossip, agent.process

    async def start(self) -> None:
        await self._agent.start()
        await self._agent.ready(START_WITHIN)

    async def join(self, address: tuple[str, int]) -> None:
        await self._agent.join([address])

    def fire_path(self, name: str, *parameters: str) -> str:
        """Return the path that fires an event of this name, in this agent's format."""
        query = "&".join(("serf", *parameters) if self.serf_format else parameters)
        return f"/v1/event/fire/{name}?{query}".removesuffix("?")

    async def fire(self, name: str, payload: bytes) -> None:
        async with self._connections:
            while True:
                try:
                    await self._agent.call("PUT", self.fire_path(name), payload)
                except HttpError as error:
                    if error.status != HTTPStatus.TOO_MANY_REQUESTS:
                        raise
                    await asyncio.sleep(RETRY_AFTER)
                else:
                    return


class AgentParticipant(HttpParticipant):
    """Our full agent, or the release that `command` starts."""

    def __init__(
        self,
        name: str,
        ports: Ports,
        folder: Path,
        command: Sequence[str] = DEFAULT_COMMAND,
        arguments: Sequence[str] = OBSERVED,
        *,
        machine: Machine | None = None,
        serf_format: bool = True,
    ) -> None:
        news = NewsFeed(log_news)
        agent = our_agent(
            name,
            ports=ports,
            folder=folder / name,
            server=False,
            command=command,
            arguments=arguments,
            watch=news.watch,
            host=machine.address if machine else HOST,
            namespace=machine.namespace if machine else None,
        )
        super().__init__(agent, news, serf_format=serf_format)

    async def start(self) -> None:
        await super().start()
        # Unlike Serf and Consul, our agent does not log its own join.
        self.news.add(News(time.monotonic(), Kind.JOINED, self.name))

    async def confirm(self, name: str, payload: bytes, members: int, within: float) -> bool:
        """Fire an event of any size. Return whether this many members sent a receipt in time."""
        path = self.fire_path(name, "large", "receipts", f"wait={within}s")
        answer = await self._agent.call("PUT", path, payload, within=2 * within)
        states = [one["State"] for one in answer.json()["Receipts"]["Members"].values()]
        return states.count("received") == members


class RpcParticipant(AgentParticipant):
    """Our agent at its default log level. Serf's RPC reports its user events.

    It also fires them, unless they are in Consul's format, which needs HTTP.
    """

    def __init__(
        self, name: str, ports: Ports, folder: Path, command: Sequence[str], *, serf_format: bool
    ) -> None:
        port = ports.take()
        arguments = [f"-rpc-addr={HOST}:{port}"]
        super().__init__(name, ports, folder, command, arguments, serf_format=serf_format)
        self._rpc = SerfRpc((HOST, port), within=60)

    async def start(self) -> None:
        def note(event: Record) -> None:
            name = event["Name"].removeprefix(CONSUL_PREFIX)
            self.news.add(News(time.monotonic(), Kind.EVENT, name))

        async def connected() -> bool:
            await self._rpc.connect()
            return True

        await super().start()
        await eventually(connected, within=START_WITHIN, what=f"{self.name}'s RPC answers")
        await self._rpc.subscribe("stream", {"Type": "user"}, note)

    async def fire(self, name: str, payload: bytes) -> None:
        if self.serf_format:
            await self._rpc.fire(name, payload)
        else:
            await super().fire(name, payload)

    async def close(self) -> None:
        await super().close()
        await self._rpc.close()


class ConsulParticipant(HttpParticipant):
    """A genuine Consul agent: the pool's first is its server, the others are clients."""

    def __init__(self, name: str, ports: Ports, folder: Path) -> None:
        news = NewsFeed(log_news)
        agent = ConsulAgent(
            name, ports=ports, folder=folder / name, server=name.endswith("-1"), watch=news.watch
        )
        super().__init__(agent, news)


class NodeParticipant(Participant):
    """Our library without the agent around it: ``python -m simulations.bench.library_member``.

    It keeps a snapshot and an event log on disk, as our agents do. `command` may start another
    release's library.
    """

    def __init__(self, name: str, ports: Ports, folder: Path, command: Sequence[str] = ()) -> None:
        self.news = NewsFeed(json_news)
        self.gossip = (HOST, ports.take())
        self.name = name
        self.process = Process(
            name,
            [
                *(command or python_module(LIBRARY_MEMBER)),
                name,
                str(self.gossip[1]),
                f"-data-dir={folder / name}",
            ],
            log=folder / f"{name}.log",
            watch=self._watch,
            commanded=True,
        )
        self._rest = b""
        self._answers: asyncio.Queue[bytes] = asyncio.Queue()
        self._turn = asyncio.Lock()

    def _watch(self, at: float, output: bytes) -> None:
        """Extract command replies immediately and buffer events for later."""
        self.news.watch(at, output)
        lines, _, self._rest = (self._rest + output).rpartition(b"\n")
        if b"=" in lines:
            for line in lines.splitlines():
                if line.startswith(b"="):
                    self._answers.put_nowait(line[1:])

    async def _answer(self, within: float) -> bytes:
        async def received() -> bytes:
            if not self.process.running and self._answers.empty():
                raise RuntimeError(f"{self.name} ended{self.process.tail()}")
            async with asyncio.timeout(0.2):
                return await self._answers.get()

        return await eventually(
            received,
            within=within,
            what=lambda: f"{self.name} answers{self.process.tail()}",
            every=0,
        )

    async def _command(self, line: str, within: float) -> None:
        async with self._turn:
            self.process.send(line)
            answer = await self._answer(within)
            if answer != b"ok":
                raise OSError(f"{self.name}: {line}: {answer.decode(errors='replace')}")

    async def start(self) -> None:
        await self.process.start()
        await self._answer(START_WITHIN)

    async def join(self, address: tuple[str, int]) -> None:
        await self._command(f"join {address[0]}:{address[1]}", 15)

    async def fire(self, name: str, payload: bytes) -> None:
        self.process.send(f"fire {name} {payload.hex()}")


SYSTEMS: dict[str, Callable[[str, Ports, Path], Participant]] = {
    "serf": SerfParticipant,
    "consul": ConsulParticipant,
    "node": NodeParticipant,
    "agent": AgentParticipant,
}
"""What can be measured: genuine Serf and Consul, our library alone and our agent."""
