"""A cluster of agent processes on loopback."""

import asyncio
import contextlib
import shutil
import tempfile
from pathlib import Path
from typing import Self
lazy from collections.abc import Iterable, Sequence
lazy from types import TracebackType

from simulations.local.agent import DEFAULT_COMMAND, HOST, LocalAgent
from simulations.local.ports import Ports
from simulations.local.wait import eventually
from simulations.local.walls import system_obstacle
lazy from simulations.local.walls import Walls
lazy from simulations.peers.etcd import EtcdCluster

__all__ = ["LocalCluster", "all_see", "leader_of"]

MAX_ETCD_FOLDER = 80
"""Bytes. A Unix socket's path has at most 107, including the member's folder and the file name."""


class LocalCluster:
    """One datacenter of `size` agents, named node1 to nodeN.

    ``async with`` starts and joins the agents.

    No process outlives the block; see `simulations.local.process`.

    Example:
        async with LocalCluster(3) as cluster:
            await cluster.agents[0].fire("deploy", b"v2")
            await cluster.agents[2].process.kill()
            await cluster.complete(within=20)  # wait until the failure is detected
    """

    def __init__(
        self,
        size: int,
        *,
        join: bool = True,
        servers: int = 0,
        bootstrap: bool = False,
        etcd_members: int = 0,
        datacenter: str = "dc1",
        prefix: str = "node",
        http_port: int | None = None,
        dns: bool = False,
        arguments: Sequence[str] = (),
        host: str = HOST,
        folder: Path | None = None,
        command: Sequence[str] = DEFAULT_COMMAND,
        start_within: float = 20.0,
        fork: bool = True,
        walls: Walls | None = None,
    ) -> None:
        """Describe the cluster without starting it.

        Args:
            size: the number of agents to start.
            join: join the agents and wait until every view is complete.
            servers: the number of agents, from the first, that are servers.
            bootstrap: make the first server leader at once, so that catalog and health work.
            etcd_members: the size of an etcd cluster to start as the servers' store. The servers
                then elect their leader, and `bootstrap` is ignored.
            datacenter: the datacenter's name.
            prefix: the prefix of agent and folder names.
            http_port: the first agent's HTTP port (OSError if taken). The others use the next ports
                if free. None picks free ports.
            dns: let the first agent serve DNS, at `dns_port`: 100 above its HTTP port if free.
            arguments: extra arguments for every agent.
            host: the loopback address, ``::1`` for IPv6.
            folder: where to keep data and logs. None uses a temporary folder.
            command: the command that starts an agent.
            start_within: the timeout in seconds for starting, and again for joining.
            fork: fork the agents from one parent. If false, each is a program of its own.
            walls: lets the caller cut the network between the agents, unless `cut_obstacle` says
                why not. Several clusters may share it.
        """
        self.agents: list[LocalAgent] = []
        self.folder = folder or Path()
        self._temporary = folder is None
        self._size = size
        self._join = join
        self._servers = servers
        self._bootstrap = bootstrap
        self._etcd_members = etcd_members
        self.etcd: EtcdCluster | None = None
        self._stack = contextlib.AsyncExitStack()
        self.datacenter = datacenter
        self._prefix = prefix
        self._http_port = http_port
        self._dns = dns
        self.dns_port: int | None = None
        self._host = host
        self._arguments = tuple(arguments)
        self._command = tuple(command)
        self._start_within = start_within
        self._fork = fork
        self._walls = walls
        self._ports = Ports()

    async def __aenter__(self) -> Self:
        if self._temporary:
            self.folder = Path(tempfile.mkdtemp(prefix="gossip-cluster-"))
        try:
            if self._etcd_members:
                self.etcd = await self._stack.enter_async_context(self._new_etcd())
            for _ in range(self._size):
                self.add()
            await self.start()
            if self._join and self._size > 1:
                await self.join()
                await self.complete(within=self._start_within)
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

    def cut_obstacle(self) -> str:
        """Say why `walls` cannot cut this cluster, whose agents then ignore it. Empty if it can."""
        if self._walls is None:
            return "the agents were not started for that"
        if self._command != DEFAULT_COMMAND:
            return "another program does not cut its own sockets"
        if self._etcd_members:
            return "the etcd of several servers would not be cut"
        if self._host != HOST:
            return f"only agents on {HOST} cut their own sockets"
        return system_obstacle()

    def _new_etcd(self) -> EtcdCluster:
        folder = self.folder.absolute() / f"etcd-{self.datacenter}"
        folder.mkdir(parents=True, exist_ok=True)
        # Use a short link if the path does not fit a socket, or the list in -store.
        if len(bytes(folder)) > MAX_ETCD_FOLDER or "," in str(folder):
            short = tempfile.TemporaryDirectory(prefix="gossip-", dir="/tmp")  # TMPDIR may be long
            link = Path(self._stack.enter_context(short), "etcd")
            link.symlink_to(folder)
            folder = link
        return EtcdCluster(folder, self._etcd_members, sockets=True)

    def add(self, *arguments: str, name: str = "") -> LocalAgent:
        """Add an agent with extra `arguments`, without starting it. By default it is numbered."""
        number = len(self.agents) + 1
        name = name or f"{self._prefix}{number}"
        if self._http_port is not None and number == 1:
            http_port = self._ports.take_exactly(self._http_port)
        else:
            # Prefer consecutive ports, which are easy to remember.
            near = None if self._http_port is None else self._http_port + number - 1
            http_port = self._ports.take(near)
        server = number <= self._servers
        gossip_port = self._ports.take()
        server_port = self._ports.take() if server else None
        wan_port = self._ports.take() if server else None
        role = ["-server", f"-server-port={server_port}"] if server else []
        if server and self.etcd is not None:
            role.append(f"-store={self.etcd.url(number - 1)}")
        elif server and number == 1 and self._bootstrap:
            role.append("-bootstrap")
        if self._dns and number == 1:
            self.dns_port = self._ports.take(min(http_port + 100, 65535))
            role.append(f"-dns-port={self.dns_port}")
        elif self._command == DEFAULT_COMMAND:  # another program may not know the flag
            role.append("-dns-port=-1")
        command = self._command
        if self._walls is not None and not self.cut_obstacle():
            ports = (http_port, gossip_port, server_port, wan_port)
            command = self._walls.admit(name, filter(None, ports))
        agent = LocalAgent(
            name,
            command,
            http_port=http_port,
            gossip_port=gossip_port,
            wan_port=wan_port,
            folder=self.folder / name,
            host=self._host,
            arguments=(f"-datacenter={self.datacenter}", *role, *self._arguments, *arguments),
            fork=self._fork,
        )
        self.agents.append(agent)
        return agent

    async def start(self, agents: Iterable[LocalAgent] | None = None) -> None:
        """Start agents (None: all) together and wait until each answers HTTP."""
        starting = list(self.agents if agents is None else agents)
        for agent in starting:
            await agent.start()
        await asyncio.gather(*(agent.ready(self._start_within) for agent in starting))

    async def join(self) -> None:
        """Join all running agents through the first one."""
        first, *others = self.running()
        await asyncio.gather(*(agent.join([first.gossip]) for agent in others))

    def servers(self) -> list[LocalAgent]:
        """Return the running agents that have a WAN address."""
        return [agent for agent in self.running() if agent.wan is not None]

    def running(self) -> list[LocalAgent]:
        """The agents whose process runs, paused ones included."""
        return [agent for agent in self.agents if agent.process.running]

    async def complete(self, *, within: float) -> None:
        """Wait until every running agent sees exactly the running ones alive.

        Raises:
            TimeoutError: showing what each agent saw instead.
        """
        agents = self.running()
        await all_see(agents, {agent.name for agent in agents}, within=within)

    def logs(self, lines: int = 15) -> str:
        """The end of every agent's log, for a failure message."""
        return "".join(agent.process.tail(lines) for agent in self.agents)

    async def close(self) -> None:
        """Kill all processes, release the ports and remove a temporary folder. Idempotent.

        Use `LocalAgent.leave` for a graceful exit.
        """
        try:
            await asyncio.gather(*(agent.process.close() for agent in self.agents))
        finally:
            await self._stack.aclose()
            self._ports.close()
            if self._temporary:
                shutil.rmtree(self.folder, ignore_errors=True)


async def leader_of(servers: Sequence[LocalAgent], *, within: float = 60.0) -> LocalAgent:
    """Wait until all `servers`, ours or Consul's, name the same one of them as leader."""

    async def find() -> list[LocalAgent]:
        named = {(await one.call("GET", "/v1/status/leader")).json() for one in servers}
        flags = {f"-server-port={address.rpartition(':')[2]}" for address in named}
        return [one for one in servers if flags.issubset(one.process.command)]

    found = await eventually(find, within=within, what="the servers agree on a leader", every=0.1)
    return found[0]


async def all_see(
    agents: Sequence[LocalAgent], expected: set[str], *, within: float, wan: bool = False
) -> None:
    """Wait until each agent sees exactly the `expected` members alive in the LAN or WAN pool.

    Raises:
        TimeoutError: showing what each agent saw instead.
    """
    views: dict[str, set[str]] = {}

    async def views_are_complete() -> bool:
        seen = await asyncio.gather(*(agent.alive(wan=wan) for agent in agents))
        views.update({agent.name: view for agent, view in zip(agents, seen, strict=True)})
        return all(view == expected for view in seen)

    def progress() -> str:
        holes = [
            f"\n  {name} misses {', '.join(sorted(expected - view)) or 'none'}"
            f" and still has {', '.join(sorted(view - expected)) or 'none'}"
            for name, view in views.items()
            if view != expected
        ]
        return f"every agent sees {len(expected)} members alive" + "".join(holes)

    await eventually(views_are_complete, within=within, what=progress, every=0.05)
