"""The real agent inside a crowd, and the instruments that measure its CPU time and pauses."""

import asyncio
import contextlib
import socket
import struct
import tempfile
import time
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
lazy from collections.abc import AsyncIterator, Awaitable, Sequence

from gossip.wire.messages import Ping
from simulations.bench.crowd.members import AGENT, PROBE_TIMEOUT, SEED, Crowd, push_pull
from simulations.bench.participant import RELEASE
from simulations.local.agent import DEFAULT_COMMAND, LocalAgent, our_agent
from simulations.local.ports import Ports
from simulations.local.usage import cpu_seconds
from simulations.local.wait import eventually
from simulations.peers.consul import ConsulAgent
from simulations.peers.serf import SerfAgent

__all__ = ["SYSTEMS", "WITHIN", "Stage", "Subject"]

SYSTEMS = dict.fromkeys(("serf", "consul", RELEASE, "agent"))
WITHIN = 120.0
"""Seconds after which any one step is given up."""
PING_INTERVAL = 0.002
CALM_SHARE, CALM_WINDOW = 0.2, 0.1
"""An agent has finished its work once it uses less than this share of a core for these seconds."""
PINGED_PEER_SHARE = 0.5
"""That share for Serf and Consul during `Subject.pause`, whose pings can cost them a quarter of a core.

Our agents keep the lower share, so a span that ends too early can only favour the peer.
"""
PLAIN_ACK = 250
"""An ack of more bytes carries news."""
_SO_TIMESTAMPNS = 35


@dataclass
class Stage:
    """The settings for all measurements with one size of crowd."""

    size: int
    release: Sequence[str] = ()
    """The command that starts an agent of the system `RELEASE`."""
    arguments: Sequence[str] = ()
    """Further arguments of our agent and of that release."""
    failed: int = 0
    """Members besides `size`, which failed before the agent joins."""
    ours: bool = False
    """Whether the members are our agents, which give receipts and reports."""

    @cached_property
    def _state(self) -> bytes:
        return push_pull(range(self.size), failed=self.failed, ours=self.ours)

    @contextlib.asynccontextmanager
    async def subject(self, system: str, *, server: bool = False) -> AsyncIterator[Subject]:
        """Start a crowd, and an agent with default settings that has not joined it yet."""
        async with contextlib.AsyncExitStack() as stack:
            ports = stack.enter_context(Ports())
            folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="gossip-crowd-"))
            agent = self._agent(system, ports, Path(folder), server=server)
            crowd = Crowd(self.size, self._state, agent.gossip, self.failed)
            await stack.enter_async_context(crowd.playing())
            stack.push_async_callback(agent.process.close)
            if isinstance(agent, SerfAgent):
                stack.push_async_callback(agent.close)
            try:
                await agent.start()
                await agent.ready(WITHIN)
                yield Subject(system, agent, crowd)
            except (OSError, RuntimeError) as error:
                error.add_note(agent.process.tail())
                raise

    def command(self, system: str) -> Sequence[str]:
        """Return the command that starts our agent or that of the release."""
        return self.release if system == RELEASE else DEFAULT_COMMAND

    def _agent(
        self, system: str, ports: Ports, folder: Path, *, server: bool
    ) -> LocalAgent | SerfAgent:
        if system == "serf":
            return SerfAgent(
                AGENT,
                port=ports.take(),
                rpc_port=ports.take(),
                folder=folder,
                log_level="info",
                arguments=[f"-snapshot={folder / 'snapshot'}"],
            )
        if system == "consul":
            return ConsulAgent(AGENT, ports=ports, folder=folder, server=server, log_level="info")
        return our_agent(
            AGENT,
            ports=ports,
            folder=folder,
            server=server,
            command=self.command(system),
            arguments=self.arguments,
        )


@dataclass
class Subject:
    """A running agent and its crowd."""

    system: str
    agent: LocalAgent | SerfAgent
    crowd: Crowd
    _longest: float = field(default=0.0, init=False)

    def cpu(self) -> float:
        """Return the CPU seconds that the agent has used so far."""
        return cpu_seconds(self.agent.process.pid)

    async def join(self) -> None:
        """Make the agent join the crowd."""
        if isinstance(self.agent, SerfAgent):
            await self.agent.join([SEED])
        else:
            await self.agent.call("PUT", f"/v1/agent/join/{SEED[0]}:{SEED[1]}", within=WITHIN)

    async def expect_alive(self, members: int) -> None:
        """Wait until the agent lists this many live members besides itself."""

        async def listed() -> bool:
            return len(await self.agent.alive()) == members + 1

        await eventually(listed, within=30, what=f"{members} members are alive", every=0.5)

    async def calm(self, share: float = CALM_SHARE) -> None:
        """Wait until the agent has finished its work, and uses less than `share` of a core."""
        deadline = time.monotonic() + WITHIN
        while time.monotonic() < deadline:
            before = self.cpu()
            await asyncio.sleep(CALM_WINDOW)
            if self.cpu() - before < share * CALM_WINDOW and not self._runnable():
                return
        raise TimeoutError(f"{self.system} was still busy after {WITHIN:g} s")

    def _runnable(self) -> bool:
        """Whether a thread runs or waits for a core or the disk, as it may on a busy machine."""
        # Hides errors: threads come and go while /proc is read.
        threads = Path(f"/proc/{self.agent.process.pid}/task").glob("*/stat")
        with contextlib.suppress(OSError):  # a thread has ended
            return any(stat.read_text().rpartition(") ")[2][0] in "RD" for stat in threads)
        return True

    async def cost(self, work: Awaitable[object], share: float = CALM_SHARE) -> float:
        """Return the agent's CPU milliseconds during `work` and until it is calm again."""
        before = self.cpu()
        await work
        await self.calm(share)
        return 1000 * (self.cpu() - before)

    async def pause(self, work: Awaitable[object]) -> float:
        """Return the longest wait for an ack, in milliseconds, over the same span as `cost`.

        A wait counts only as far as the agent used the CPU meanwhile, so that other processes do not
        lengthen it. The pings cost CPU and carry news away, so measure those in another trial.
        """
        self._longest = 0.0
        share = PINGED_PEER_SHARE if self.system in ("serf", "consul") else CALM_SHARE
        working = asyncio.create_task(self.cost(work, share))
        try:
            with self._pinger() as pinger:
                while not working.done():
                    await self._ping(pinger)
            await working
        finally:
            working.cancel()
        return 1000 * self._longest

    async def drain(self) -> None:
        """Empty the agent's queue of broadcasts, which ride on the acks of extra pings."""
        with self._pinger() as pinger:
            async with asyncio.timeout(WITHIN):
                while await self._ping(pinger, copies=32) > PLAIN_ACK:
                    pass
        await self.calm()

    def _pinger(self) -> socket.socket:
        pinger = socket.socket(type=socket.SOCK_DGRAM)
        pinger.settimeout(0)
        pinger.setsockopt(socket.SOL_SOCKET, _SO_TIMESTAMPNS, 1)
        pinger.bind((SEED[0], 0))
        return pinger

    async def _ping(self, pinger: socket.socket, copies: int = 1) -> int:
        """Wait for the ack of each copy of a ping, and return the size of the largest.

        The kernel stamps each ack, so a delay in this process does not count.
        """
        before, sent, sizes = self.cpu(), time.time(), list[int]()
        for _ in range(copies):
            pinger.sendto(Ping(1, AGENT).encode(), self.crowd.agent)
        while len(sizes) < copies:
            await asyncio.sleep(PING_INTERVAL)
            with contextlib.suppress(BlockingIOError):
                while True:
                    ack, ancillary, _, _ = pinger.recvmsg(65536, 64)
                    sizes.append(len(ack))
            if not sizes and time.time() > sent + PROBE_TIMEOUT:
                self.crowd.accuse()
            if time.time() > sent + WITHIN:
                raise TimeoutError(f"no ack within {WITHIN:g} s")
        seconds, nanoseconds = struct.unpack("ll", ancillary[0][2])
        waited = seconds + nanoseconds / 1e9 - sent
        self._longest = max(self._longest, min(waited, self.cpu() - before))
        return max(sizes)
