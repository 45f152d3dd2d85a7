"""The servers of a plan. One keeps the store itself, and several share etcd.

With datacenters, each has one server with its own store, and the servers form the WAN pool.

After ``new_address``, a server's etcd member stays behind on the old machine. The WAN pool takes
about 40 s to accept the new address, because the old one must fail first.
"""

import contextlib
from functools import partial
from typing import Any
lazy from collections.abc import Mapping, Sequence
lazy from pathlib import Path

from gossip.wire.address import join_host_port
from simulations.cluster.pacing import scaled
from simulations.local.wait import eventually
from simulations.peers.find import PeerMissingError, find_peer
from simulations.plans.plan import PlanError
lazy from simulations.cluster.logs import Logs
lazy from simulations.local.agent import LocalAgent
lazy from simulations.local.ports import Ports
lazy from simulations.peers.etcd import EtcdCluster, Place
lazy from simulations.plans.plan import Plan

__all__ = ["Servers", "check_servers"]

MAX_SERVERS = 7
READY_WITHIN = 60.0
"""Seconds for the servers to elect a leader and register the nodes, before it is `scaled`."""


def check_servers(plan: Plan) -> None:
    """Raise PlanError if the plan's servers cannot run here."""
    if plan.servers > MAX_SERVERS:
        raise PlanError(f"servers {plan.servers} is more than {MAX_SERVERS}")
    if plan.servers > 1:
        try:
            find_peer("etcd")
        except PeerMissingError as error:
            raise PlanError(f"servers = {plan.servers} needs etcd: {error}") from None


class Servers:
    """Configures the first nodes as servers, and runs their etcd until `close`.

    Attributes:
        names: those of the servers.
        wan_ports: the port of each server that is in the WAN pool.
    """

    def __init__(self, plan: Plan, ports: Ports) -> None:
        self.names = plan.server_names
        self.wan_ports = {name: ports.take() for name in self.names if plan.datacenters}
        self._ports = {name: ports.take() for name in self.names}
        self._rotates_keys = any(step.do == "rotate_key" for step in plan.steps)
        self._ready_within = scaled(READY_WITHIN, plan)
        self._etcd: EtcdCluster | None = None
        self._stack = contextlib.AsyncExitStack()

    async def start_store(self, folder: Path, places: Sequence[Place], logs: Logs) -> None:
        """Start etcd if there are several servers. `places` are those of the nodes.

        Each server's machine gets a member, so a server that is cut off loses the quorum.
        """
        if (size := len(self._ports)) <= 1 or self.wan_ports:
            return
        etcd = EtcdCluster(folder, size, sockets=places[0][1] is None, places=places[:size])
        for member in etcd.members:
            logs.limit(member.process.log)
        self._etcd = await self._stack.enter_async_context(etcd)

    def ports_of(self, name: str) -> list[int]:
        """Return the ports that a node has as a server: for requests, and for the WAN pool."""
        return [ports[name] for ports in (self._ports, self.wan_ports) if name in ports]

    def configuration(self, name: str) -> dict[str, Any]:
        """Return the keys that a node's configuration needs for its role."""
        if self._rotates_keys and not self._ports:
            # Only servers change keys; without a WAN pool they gossip as the others do.
            return {"server": True, "ports": {"serf_wan": -1, "server": -1}}
        if name not in self._ports:
            return {}
        ports = {"serf_wan": self.wan_ports.get(name, -1), "server": self._ports[name]}
        values = {"server": True, "ports": ports}
        if self._etcd is None:
            return values | {"bootstrap": True}
        return values | {"store": self._etcd.url(list(self._ports).index(name))}

    def wan_seeds(self, name: str, addresses: Mapping[str, str]) -> dict[str, Any]:
        """Return the keys that make a server join the others, at their current `addresses`."""
        if name not in self.wan_ports:
            return {}
        seeds = [
            join_host_port(addresses[other], port)
            for other, port in self.wan_ports.items()
            if other != name
        ]
        return {"retry_join_wan": seeds, "retry_interval_wan": "1s"}

    async def ready(self, agents: Sequence[LocalAgent]) -> None:
        """Wait until each agent reaches a leader that lists it as healthy, as sessions need."""

        async def is_listed(agent: LocalAgent) -> bool:
            checks = (await agent.call("GET", f"/v1/health/node/{agent.name}")).json()
            return any(check["Status"] == "passing" for check in checks)

        for agent in agents if self._ports else ():
            what = f"the servers have a leader that lists {agent.name}"
            await eventually(
                partial(is_listed, agent), within=self._ready_within, what=what, every=0.1
            )

    async def close(self) -> None:
        """End etcd."""
        await self._stack.aclose()
