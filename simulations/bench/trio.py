"""A datacenter of three servers, ours on etcd or Consul's, and measurements on it."""

import asyncio
import contextlib
import itertools
import time
lazy from collections.abc import AsyncIterator, Sequence
lazy from pathlib import Path

from simulations.bench.lab import share
from simulations.bench.load import connected, encode, load
from simulations.cluster.cluster import LocalCluster, leader_of
from simulations.local.ports import Ports
from simulations.local.usage import cpu_seconds
from simulations.local.wait import eventually
from simulations.peers.consul import ConsulAgent
lazy from simulations.bench.figure import Samples
lazy from simulations.local.agent import LocalAgent
lazy from simulations.peers.etcd import EtcdCluster

__all__ = ["Trio", "consul_trio", "our_trio"]

SIZE = 3
KEYS = 100
WITHIN = 60.0
"""Seconds allowed for a start or an election."""


class Trio:
    """Three running servers. Consul's have no `etcd`."""

    def __init__(self, servers: Sequence[LocalAgent], etcd: EtcdCluster | None = None) -> None:
        self._servers = servers
        self._etcd = etcd
        self._numbers = itertools.count()

    async def prepare(self) -> None:
        """Wait until one server may fail, and create the keys."""

        async def tolerant() -> bool:
            health = await self._servers[0].call("GET", "/v1/operator/autopilot/health")
            return bool(health.json()["FailureTolerance"])

        await eventually(tolerant, within=WITHIN, what="one server may fail", every=0.1)
        for _ in range(KEYS):
            await self._servers[0].call("PUT", *self._next_write())

    async def requests(self, kind: str, role: str, clients: int, seconds: float) -> Samples:
        """Send ``write``, ``read`` or ``consistent`` requests to the leader or a follower."""
        leader, followers = await self._roles()
        address = (leader if role == "leader" else followers[0]).http

        def request() -> bytes:
            path, value = self._next_write()
            if kind == "write":
                return encode(address, "PUT", path, value)
            return encode(address, "GET", path if kind == "read" else f"{path}?consistent")

        async with connected(address, clients) as connections:
            await asyncio.gather(*(one.call(request()) for one in connections))  # warm up
            before, end = self._cpu(), time.perf_counter() + seconds
            timing = await load(
                connections,
                lambda: request() if time.perf_counter() < end else None,
                within=seconds + WITHIN,
            )
        count = len(timing.times)
        return {
            "rate": [count / timing.seconds],
            "median": [1e3 * share(timing.times, 0.5)],
            "p99": [1e3 * share(timing.times, 0.99)],
            **{key: [1e3 * (now - before[key]) / count] for key, now in self._cpu().items()},
        }

    async def failover(self, *, of_etcd: bool) -> Samples:
        """Kill a leader, and write at a follower until a write follows the next election."""
        leader, followers = await self._roles()
        etcd = self._etcd if of_etcd else None
        if of_etcd and etcd is None:
            return {}
        member = await etcd.leader() if etcd else None
        victim = (member or leader).process
        times = [time.perf_counter()]

        async def elect() -> float:
            await (etcd.leader() if etcd else leader_of(followers, within=WITHIN))
            return time.perf_counter()

        await victim.kill()
        election = asyncio.create_task(elect())
        try:
            while not election.done() or times[-1] < election.result():
                await eventually(
                    lambda: followers[0].call("PUT", *self._next_write(), within=WITHIN),
                    within=WITHIN,
                    what=f"a write without {victim.name}",
                )
                times.append(time.perf_counter())
        finally:
            election.cancel()
        if member:  # the next case needs all members
            await victim.start()
            await self.prepare()
        gap = max(after - before for before, after in itertools.pairwise(times))
        return {"gap": [gap], "election": [election.result() - times[0]]}

    async def _roles(self) -> tuple[LocalAgent, list[LocalAgent]]:
        leader = await leader_of(self._servers)
        return leader, [one for one in self._servers if one is not leader]

    def _next_write(self) -> tuple[str, bytes]:
        number = next(self._numbers)
        return f"/v1/kv/bench/{number % KEYS}", b"%0100d" % number

    def _cpu(self) -> dict[str, float]:
        spent = {"cpu": sum(cpu_seconds(one.process.pid) for one in self._servers)}
        if self._etcd:
            spent["etcd"] = sum(cpu_seconds(one.process.pid) for one in self._etcd.members)
        return spent


@contextlib.asynccontextmanager
async def our_trio(folder: Path) -> AsyncIterator[Trio]:
    """Start the servers of ``make run SERVERS=3``."""
    async with LocalCluster(SIZE, servers=SIZE, etcd_members=SIZE, folder=folder) as cluster:
        yield Trio(cluster.agents, cluster.etcd)


@contextlib.asynccontextmanager
async def consul_trio(folder: Path, raft_multiplier: int) -> AsyncIterator[Trio]:
    """Start and join Consul's servers."""
    # With server=True, each would bootstrap a cluster of its own.
    role = [
        "-server",
        f"-bootstrap-expect={SIZE}",
        f"-hcl=performance {{ raft_multiplier = {raft_multiplier} }}",
    ]
    async with contextlib.AsyncExitStack() as stack:
        ports = stack.enter_context(Ports())
        servers = []
        for name in (f"consul{number + 1}" for number in range(SIZE)):
            agent = ConsulAgent(
                name,
                ports=ports,
                folder=folder / name,
                server=False,
                log_level="info",
                arguments=role,
            )
            servers.append(await stack.enter_async_context(agent))
        await servers[0].join([one.gossip for one in servers[1:]])
        yield Trio(servers)
