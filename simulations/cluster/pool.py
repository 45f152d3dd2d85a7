"""The agent processes of an experiment. With a router, each has its own network namespace."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import json
import shutil
from typing import TYPE_CHECKING, Any, Final

from gossip.wire.address import join_host_port
from simulations.campaign.faults import FIRST_KEY
from simulations.campaign.plan import PlanError
from simulations.campaign.seeds import SEEDS
from simulations.cluster.cluster import DEFAULT_COMMAND
from simulations.cluster.machines import mount_memory
from simulations.local.agent import LocalAgent
from simulations.local.usage import cpu_seconds

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from simulations.campaign.plan import Plan
    from simulations.cluster.machines import Machine, Router
    from simulations.cluster.observe import Observer
    from simulations.local.ports import Ports

__all__ = ["Host", "Pool", "check_settings"]

GOSSIP_PORT = 7946
"""The port for nodes that have their own address."""
DISK = 4 << 20
"""A node's disk size in bytes, for plans with a disk_full step."""
START_WITHIN = 60.0
"""The startup timeout in seconds. Fifty agents that cannot be forked take 20 s on two cores."""
LEAVE_WITHIN = 30.0
"""Seconds allowed for a leaving agent to exit."""
_TUNING: Final = {
    "gossip_interval": True, "gossip_nodes": False, "probe_interval": True, "probe_timeout": True,
    "suspicion_mult": False, "retransmit_mult": False, "restart_grace": True,
}  # fmt: skip
"""Settings of a plan that an agent takes, and whether they are durations."""


def check_settings(plan: Plan) -> None:
    """Raises PlanError for a setting that an agent does not have."""
    known = (*_TUNING, "tags", "reconnect_timeout")
    for name in plan.settings:
        if name not in known:
            raise PlanError(f"settings.{name} cannot be set for processes: {', '.join(known)} can")


class Host:
    """One node.

    Attributes:
        machine: the node's namespace, or None if it shares this process's network.
        running: the process is up or paused, and has not begun to leave.
        leaving: the node was asked to leave and has not been killed since.
        paused_until: the monotonic time at which the pause ends.
    """

    def __init__(self, agent: LocalAgent, machine: Machine | None, tags: dict[str, str]) -> None:
        self.agent = agent
        self.machine = machine
        self.running = False
        self.leaving = False
        self.paused_until = 0.0
        self.tags = tags

    @property
    def name(self) -> str:
        """The node name."""
        return self.agent.name

    @property
    def address(self) -> str:
        """The node's IP address."""
        return self.agent.gossip[0]

    @property
    def data(self) -> Path:
        """The node's data folder."""
        return self.agent.folder / "data"


class Pool:
    """Starts and stops the nodes of a plan.

    `folder` holds data, logs and Unix sockets, so its path must be short. Without a `router`, the
    nodes share loopback and use `ports`.
    """

    def __init__(
        self, plan: Plan, folder: Path, ports: Ports, router: Router | None, observer: Observer
    ) -> None:
        self.hosts: dict[str, Host] = {}
        self.key = FIRST_KEY
        """The gossip key of nodes that start, if the plan is encrypted."""
        self._plan = plan
        self._folder = folder
        self._ports = ports
        self._router = router
        self._observer = observer
        self._small_disks = any(step.do == "disk_full" for step in plan.steps)

    def running(self) -> list[Host]:
        """The nodes whose process runs, in the order of their first start."""
        return [host for host in self.hosts.values() if host.running]

    def addresses(self) -> dict[str, str]:
        """The address of every node."""
        return {host.name: host.address for host in self.hosts.values()}

    async def begin(self) -> None:
        """Start the plan's nodes at once; they join through the first ones.

        Raises:
            RuntimeError, TimeoutError: one of them did not start.
            OSError: the system refuses a machine or a port.
        """
        hosts = [await self._add(name) for name in self._plan.names]
        seeds = hosts[:SEEDS]
        await asyncio.gather(*(self._start(host, seeds) for host in seeds))
        await asyncio.gather(*(self._start(host, seeds) for host in hosts[SEEDS:]))

    async def start(self, name: str) -> Host:
        """Start a node of a new name; it joins through the oldest ones."""
        host = await self._add(name)
        await self._start(host, self.running()[:SEEDS])
        return host

    async def restart(self, host: Host, *, with_memory: bool, new_address: bool) -> None:
        """Start a node's process again, killing it if it runs."""
        await self.kill(host)
        if new_address:
            assert self._router is not None  # noqa: S101 - checked with the plan
            old = host.machine
            await self._place(host, await self._router.new_machine())
            if old is not None:
                old.close()
        if not with_memory and host.data.exists():
            for entry in host.data.iterdir():
                shutil.rmtree(entry) if entry.is_dir() else entry.unlink()
        await self._start(host, [seed for seed in self.running()[:SEEDS] if seed is not host])

    async def kill(self, host: Host) -> None:
        """Kill a node's process, even if it is in the middle of leaving."""
        host.running = host.leaving = False
        host.paused_until = 0.0  # a pause does not carry over to the next process
        self._observer.forget(host.agent)
        if host.agent.process.running:
            await host.agent.process.kill()

    async def leave(self, host: Host) -> None:
        """Make a node leave and exit. It may be killed or restarted in the meantime."""
        host.running, host.leaving = False, True
        self._observer.forget(host.agent)
        try:
            await host.agent.leave(within=LEAVE_WITHIN)
        except OSError:
            if not host.leaving:
                return
            await host.agent.process.kill()
            raise

    async def set_tags(self, host: Host, tags: dict[str, str]) -> None:
        """Change a node's tags with a reload. Raise `HttpError` if they are rejected."""
        before, host.tags = host.tags, tags
        self._write_configuration(host, ())
        try:
            await host.agent.call("PUT", "/v1/agent/reload")
        except OSError:
            host.tags = before
            raise

    async def close(self) -> None:
        """Kill all processes and release their namespaces."""
        await asyncio.gather(*(host.agent.process.close() for host in self.hosts.values()))
        for host in self.hosts.values():
            if host.machine is not None:
                host.machine.close()
        self.hosts.clear()

    def cpu_seconds(self) -> dict[int, float]:
        """Return the total CPU time of each running process, by pid."""
        found = {}
        for host in self.running():
            pid = host.agent.process.pid
            with contextlib.suppress(OSError):  # it just ended
                found[pid] = cpu_seconds(pid)
        return found

    async def _add(self, name: str) -> Host:
        machine = await self._router.new_machine() if self._router is not None else None
        tags = dict(self._plan.settings.get("tags", {}))
        host = Host(self._agent(name, machine), machine, tags)
        self.hosts[name] = host
        if self._small_disks:
            host.data.mkdir(parents=True, exist_ok=True)
            mount_memory(host.data, DISK)
        return host

    async def _place(self, host: Host, machine: Machine) -> None:
        host.machine = machine
        host.agent = self._agent(host.name, machine)

    def _agent(self, name: str, machine: Machine | None) -> LocalAgent:
        folder = self._folder / name
        place: dict[str, Any] = {"gossip_port": self._ports.take()}
        if machine is not None:
            place = {
                "gossip_port": GOSSIP_PORT,
                "host": machine.address,
                "namespace": machine.namespace,
            }
        return LocalAgent(
            name,
            DEFAULT_COMMAND,
            http_socket=folder / "http",
            folder=folder,
            arguments=[f"-config-file={folder / 'agent.json'}"],
            fork=True,
            **place,
        )

    async def _start(self, host: Host, seeds: Iterable[Host]) -> None:
        self._write_configuration(host, seeds)
        await host.agent.start()
        host.running = True
        self._observer.follow(host.agent)
        await host.agent.ready(START_WITHIN)

    def _write_configuration(self, host: Host, seeds: Iterable[Host]) -> None:
        settings = self._plan.settings
        addresses = [join_host_port(*seed.agent.gossip) for seed in seeds if seed is not host]
        path = host.agent.folder / "agent.json"
        path.parent.mkdir(parents=True, exist_ok=True)
        if not addresses and path.exists():
            addresses = json.loads(path.read_text())["retry_join"]
        values: dict[str, Any] = {
            "addresses": {"http": host.agent.url},
            "retry_join": addresses,
            "retry_interval": "1s",
            "tags": host.tags,
            "gossip_lan": {
                name: f"{settings[name]}s" if duration else settings[name]
                for name, duration in _TUNING.items()
                if name in settings
            },
        }
        if "reconnect_timeout" in settings:
            values["reconnect_timeout"] = f"{settings['reconnect_timeout']}s"
        if any(step.do == "rotate_key" for step in self._plan.steps):
            # Only servers change keys; without a WAN pool they gossip as the others do.
            values |= {"server": True, "ports": {"serf_wan": -1, "server": -1}}
        if self._plan.encrypted:
            values["encrypt"] = base64.b64encode(self.key).decode()
        path.write_text(json.dumps(values))
