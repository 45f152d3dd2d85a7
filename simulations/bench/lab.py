"""The benchmark environment: new pools of agents, and traffic counters."""

import asyncio
import contextlib
import math
import sys
import tempfile
import time
from dataclasses import dataclass, field
from pathlib import Path
lazy from collections.abc import AsyncIterator, Callable, Iterable, Sequence

from simulations.bench.news import Kind
from simulations.bench.participant import (
    LIBRARY_MEMBER,
    OBSERVED,
    RELEASE,
    RELEASE_NODE,
    SYSTEMS,
    AgentParticipant,
    NodeParticipant,
    Participant,
    RpcParticipant,
    SerfParticipant,
)
from simulations.local.agent import DEFAULT_COMMAND
from simulations.local.ports import Ports
from simulations.local.wait import eventually
lazy from simulations.bench.traffic import Traffic, TrafficCounter
lazy from simulations.cluster.network.machines import Machine, Router

__all__ = ["Lab", "Pool"]

JOIN_WITHIN = 30.0
SETTLE = 1.0
"""Seconds to wait after joining for the broadcast queues to drain."""


@dataclass
class Lab:
    """Settings and tools shared by all figures of a run."""

    size: int
    """Agents per pool."""
    seconds: float
    """Length of one window of observation."""
    trials: int
    """The number of repetitions of a one-off measurement."""
    say: Callable[[str], None]
    """Reports progress."""
    traffic: "TrafficCounter | None"
    """The packet counter. None without a private network namespace."""
    payload: bytes = b"x" * 30
    """The event payload. With a nine-letter name, a Serf message is about 72 bytes."""
    release: Sequence[str] = ()
    """The command that starts an agent of the system `RELEASE`."""
    arguments: Sequence[str] = OBSERVED
    """Further arguments of our agent and of that release."""
    snapshots: bool = False
    """Whether Serf agents keep a snapshot, from which they rejoin after a restart."""
    by_rpc: bool = False
    """Whether our agent and that release run as `RpcParticipant`, without `arguments`."""
    serf_format: bool = True
    """Whether our agent and that release fire in Serf's format, or else in Consul's."""
    router: "Router | None" = None
    """Connects machines. None unless a figure needs them."""

    def read_traffic(self, receivers: Iterable[Participant] | None = None) -> Traffic | None:
        """Return the traffic so far, or None without a counter. `receivers` filters by port."""
        if self.traffic is None:
            return None
        ports = None if receivers is None else [agent.gossip[1] for agent in receivers]
        return self.traffic.read(ports)

    @contextlib.asynccontextmanager
    async def pool(
        self,
        system: str,
        *,
        size: int | None = None,
        joined: bool = True,
        machines: bool = False,
    ) -> AsyncIterator[Pool]:
        """Start agents of kind `system`. If `joined`, join them and let the pool settle.

        `size` overrides the lab's size.
        With `machines`, each Serf agent or `AgentParticipant` gets a network namespace of its own.
        """
        participants: list[Participant] = []
        with (
            Ports() as ports,
            tempfile.TemporaryDirectory(prefix="gossip-bench-") as folder,
            contextlib.ExitStack() as stack,
        ):
            try:
                for number in range(1, (size or self.size) + 1):
                    name = f"{system}-{number}"
                    machine = await self._machine(stack) if machines else None
                    participant = self._participant(system, name, ports, Path(folder), machine)
                    participants.append(participant)
                    if self.traffic:
                        self.traffic.add_port(participant.gossip[1])
                await asyncio.gather(*(participant.start() for participant in participants))
                pool = Pool(self, system, participants)
                if joined:
                    await pool.join()
                    await asyncio.sleep(SETTLE)
                yield pool
            except TimeoutError as error:
                error.add_note(participants[0].process.tail() if participants else "nothing ran")
                raise
            finally:
                await asyncio.gather(*(participant.close() for participant in participants))

    async def _machine(self, stack: contextlib.ExitStack) -> Machine:
        if self.router is None:
            raise OSError("this figure needs network namespaces, which were refused")
        return stack.enter_context(contextlib.closing(await self.router.new_machine()))

    def _participant(
        self, kind: str, name: str, ports: Ports, folder: Path, machine: Machine | None
    ) -> Participant:
        if kind in {"agent", RELEASE}:
            command = self.release if kind == RELEASE else DEFAULT_COMMAND
            if self.by_rpc:
                return RpcParticipant(name, ports, folder, command, serf_format=self.serf_format)
            return AgentParticipant(
                name,
                ports,
                folder,
                command,
                self.arguments,
                machine=machine,
                serf_format=self.serf_format,
            )
        if kind == RELEASE_NODE:
            launcher = self.release[:-1]  # without the name of the agent's module
            return NodeParticipant(name, ports, folder, (*launcher, LIBRARY_MEMBER))
        if kind == "serf" and (self.snapshots or machine):
            return SerfParticipant(name, ports, folder, snapshot=self.snapshots, machine=machine)
        return SYSTEMS[kind](name, ports, folder)


@dataclass
class Pool:
    """The running agents of one measurement."""

    lab: Lab
    system: str
    agents: list[Participant]
    _gone: set[str] = field(default_factory=set)

    async def join(self, within: float = JOIN_WITHIN) -> float:
        """Join all agents through the first. Return the seconds until all views were complete.

        Views that are incomplete after `within` seconds are repaired with further joins, so that
        the next measurement starts from a complete pool.
        """
        started = time.monotonic()
        first, *others = self.agents
        await asyncio.gather(*(agent.join(first.gossip) for agent in others))
        if not await self.until(self.complete, within):
            self.lab.say(f"{self.system}: {self.holes()} holes in the views after {within:g} s")
            for agent in self.agents:
                if agent.news.alive() < len(self.agents):
                    for other in self.agents:
                        if other is not agent:
                            await agent.join(other.gossip)
            if not await self.until(self.complete, within):
                raise TimeoutError(f"{self.system}: the views stay incomplete")
        return max(max(agent.news.first(Kind.JOINED).values()) for agent in self.agents) - started

    def complete(self) -> bool:
        """Whether every agent sees every other alive."""
        return all(agent.news.alive() == len(self.agents) for agent in self.agents)

    def holes(self) -> int:
        """Members missing, summed over all views."""
        return sum(len(self.agents) - agent.news.alive() for agent in self.agents)

    def others(self, *subjects: Participant) -> list[Participant]:
        """Return all agents except `subjects` and retired ones."""
        names = {subject.name for subject in subjects} | self._gone
        return [agent for agent in self.agents if agent.name not in names]

    def retire(self, subject: Participant) -> None:
        """Exclude an agent that has left or was killed from `others`."""
        self._gone.add(subject.name)

    async def until(self, condition: Callable[[], bool], within: float) -> bool:
        """Poll `condition` every 50 ms. Return whether it became true in time."""
        try:
            await eventually(condition, within=within, what="news", every=0.05)
        except TimeoutError:
            return False
        return True

    async def quiet(self, seconds: float, what: str) -> None:
        """Sleep, reporting progress every five seconds."""
        deadline = time.monotonic() + seconds
        while (left := deadline - time.monotonic()) > 0:
            self.lab.say(f"{self.system}: {what}, {left:.0f} s left")
            await asyncio.sleep(min(5.0, left))

    async def spread(
        self, sender: Participant, name: str, observers: Sequence[Participant], within: float
    ) -> list[float]:
        """Fire an event. Return the sorted delays in seconds, with infinity for missed ones."""
        fired = time.monotonic()
        await sender.fire(name, self.lab.payload)

        def arrived() -> bool:
            return len(self.reported(Kind.EVENT, name, observers)) == len(observers)

        await self.until(arrived, within)
        times = [at - fired for at in self.reported(Kind.EVENT, name, observers)]
        return times + [math.inf] * (len(observers) - len(times))

    def reported(self, kind: Kind, subject: str, observers: Iterable[Participant]) -> list[float]:
        """Return the sorted times at which observers first reported `kind` for `subject`."""
        times = (agent.news.first(kind).get(subject) for agent in observers)
        return sorted(at for at in times if at is not None)


def share(times: list[float], part: float) -> float:
    """Return the quantile `part` (0 to 1) of the sorted `times`."""
    return times[max(0, math.ceil(part * len(times)) - 1)]


def to_stderr(text: str) -> None:
    """Print a progress line. On a terminal, it overwrites the previous one."""
    if sys.stderr.isatty():
        print(f"\r\033[K{text}", end="", file=sys.stderr, flush=True)
    else:
        print(text, file=sys.stderr, flush=True)
