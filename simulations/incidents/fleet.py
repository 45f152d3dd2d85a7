"""Real agents with their monitors on virtual machines, and the webhook that they notify."""

from __future__ import annotations

import asyncio
import json
import logging
import random
import shutil
import uuid
from collections import defaultdict
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from itertools import count
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any
from unittest.mock import patch

from agent.agent import Agent
from agent.config.schema import AgentConfig
from agent.local.maintenance import maintain_node
from agent.model.receivers import Format, Receiver
from agent.monitoring.monitor import Monitor
from simulations.incidents.record import Message
from simulations.virtual.loop import START
from simulations.virtual.machine import VirtualMachine
from simulations.world.disk import EPOCH

if TYPE_CHECKING:
    from collections.abc import Coroutine, Iterator
    from pathlib import Path

    from agent.monitoring.incidents.incident import Incident
    from simulations.incidents.record import Record
    from simulations.virtual import VirtualLoop

__all__ = ["EXPECT_BACK", "REAP_TIMEOUT", "RECEIVER", "Fleet"]

RECEIVER = "chat"
"""The name of the webhook's machine."""
RECEIVER_PORT = 8065
EXPECT_BACK = 60.0
REAP_TIMEOUT = 240.0
"""Seconds until a failed member is reaped, instead of days. Every other fault is shorter."""


class _Errors(logging.Handler):
    """Collects logged exceptions."""

    def __init__(self, errors: list[str]) -> None:
        super().__init__(logging.ERROR)
        self._errors = errors

    def emit(self, record: logging.LogRecord) -> None:
        if record.exc_info:
            self._errors.append(self.format(record))


class _Process:
    """One run of an agent. It starts and stops in the daemon's order, but has no listeners."""

    def __init__(self, config: AgentConfig, reap_timeout: float) -> None:
        node_id = str(uuid.uuid5(uuid.NAMESPACE_DNS, config.node_name))
        pool = config.gossip_config(node_id, reconnect_timeout=reap_timeout)
        self.agent = Agent(config, node_id, pool=pool)
        self.monitor = Monitor(self.agent)

    async def start(self) -> None:
        await self.agent.start()
        await self.monitor.start()
        await self.agent.join_configured()

    async def leave(self) -> None:
        if self.agent.config.expect_back:
            await self.agent.absence.promise_return(self.agent.config.expect_back)
        await self.agent.leave()

    async def maintain(self, seconds: float) -> None:
        await maintain_node(self.agent.local, enable=True, reason="", token="")
        await self.agent.absence.hold(seconds)

    async def close(self) -> None:
        await self.monitor.close()
        await self.agent.stop()


class Fleet:
    """The machines of one run. Its loop must run within `simulated`.

    Attributes:
        inbox: what the receiver got.
        clock_errors: seconds by which the wall clock of each machine is ahead.
        settings: further fields of `AgentConfig`, for the agents that start from now on.
        reap_timeout: their reconnect timeout.
    """

    def __init__(self, loop: VirtualLoop, record: Record, folder: Path) -> None:
        self.loop = loop
        self.record = record
        self.inbox: list[Message] = []
        self.clock_errors: dict[str, float] = defaultdict(float)
        # The flight recorder costs time, and a seed repeats the run anyway.
        self.settings: dict[str, Any] = {"record_size": 0}
        self.reap_timeout = REAP_TIMEOUT
        self._running: dict[str, _Process] = {}
        self._new_folders = (folder / str(number) for number in count())
        self._folders = {name: next(self._new_folders) for name in record.plan.names}
        self._ips = {name: loop.machine_called(name).ip for name in (*self._folders, RECEIVER)}

    @property
    def now(self) -> float:
        """Virtual seconds since the start."""
        return self.loop.time() - START

    def monitor(self, name: str) -> Monitor:
        """Return the monitor of a running agent, which also leads to the agent."""
        return self._running[name].monitor

    def note(self, action: str) -> None:
        """Add a line to the story."""
        self.record.actions.append((self.now, action))

    @contextmanager
    def simulated(self) -> Iterator[None]:
        """Replace the clocks and the randomness that the agent takes from the standard library."""
        loop = self.loop

        def wall(machine: VirtualMachine) -> float:
            return EPOCH + loop.time() + self.clock_errors[machine.name]

        replacements = {
            "time.monotonic": loop.time,
            "time.time": lambda: wall(loop.here()),
            "agent.clock.time": SimpleNamespace(clock_gettime=lambda _: loop.time()),
            "agent.agent.random": SimpleNamespace(Random=lambda: random.Random(random.random())),
            "os.fsync": lambda _: None,  # the real disk never loses power here
            "logging.root.handlers": [_Errors(self.record.errors)],
        }
        with ExitStack() as stack:
            stack.callback(random.setstate, random.getstate())
            random.seed(self.record.plan.seed)
            stack.enter_context(patch.object(VirtualMachine, "wall", wall))
            for target, value in replacements.items():
                stack.enter_context(patch(target, value))
            yield

    async def listen(self) -> None:
        """Start the receiver."""
        await self._on(
            RECEIVER, asyncio.start_server(self._receive, self._ips[RECEIVER], RECEIVER_PORT)
        )

    async def close(self) -> None:
        """End everything."""
        for name in list(self._running):
            await self._end(name)
        await self.loop.machines[RECEIVER].kill()

    async def start(self, name: str) -> None:
        """Power a machine and start its agent from its data directory."""
        self.loop.network.mend(f"power {name}")
        await self._on(name, self._start(name))

    async def stop(self, name: str) -> None:
        """Stop an agent as SIGTERM does."""
        self.note(f"{name} stops cleanly")
        process = self._running[name]
        await self._on(name, process.leave())
        await self._on(name, process.close())
        await self._end(name)

    async def kill(self, name: str, *, power: bool = False) -> None:
        """Kill an agent. With `power`, its machine no longer answers either."""
        self.note(f"{name} loses power" if power else f"{name} is killed")
        if power:
            self.loop.network.partition(f"power {name}", [[name]])
        # A simulated kill runs cleanup code. The next start must not see what that writes.
        self._folders[name] = shutil.copytree(self._folders[name], next(self._new_folders))
        await self._end(name)

    async def force_leave(self, name: str, *, at: str, prune: bool) -> None:
        """Have the agent `at` remove a member."""
        self.note(f"force-leave {'-prune ' if prune else ''}{name} at {at}")
        await self._on(at, self._running[at].agent.force_leave(name, prune=prune))

    async def announce_maintenance(self, name: str, seconds: float) -> None:
        """Do what ``gossip maint -enable -for`` does."""
        self.note(f"maintenance of {name} for {seconds:g} s")
        await self._on(name, self._running[name].maintain(seconds))

    async def _on(self, name: str, work: Coroutine[Any, Any, object]) -> None:
        with self.loop.on_machine(self.loop.machines[name]):
            task = self.loop.create_task(work)
        await task

    async def _start(self, name: str) -> None:
        if self.record.episodes:
            self.note(f"{name} starts")
        plan = self.record.plan
        self._folders[name].mkdir(mode=0o700, exist_ok=True)
        config = AgentConfig(
            node_name=name,
            data_dir=str(self._folders[name]),
            bind_addr=self._ips[name],
            server=name == plan.server,
            bootstrap=name == plan.server,
            expect_back=EXPECT_BACK if plan.expects_back else 0.0,
            retry_join=tuple(self._ips[one] for one in plan.names),
            notify=(Receiver(f"http://{self._ips[RECEIVER]}:{RECEIVER_PORT}/hook", Format.JSON),),
            **self.settings,
        )
        process = _Process(config, self.reap_timeout)
        self._running[name] = process
        self.loop.machines[name].on_kill(process.close)
        process.monitor.incidents.listeners.append(partial(self._note_incident, name))
        await process.start()

    async def _end(self, name: str) -> None:
        process = self._running.pop(name)
        for one in process.agent.cluster.changes():
            text = f"{name} sees {one.member}: {one.before.name} > {one.after.name}".lower()
            by = f", declared by {one.declared_by}" if one.declared_by else ""
            self.record.views.append((one.at - START, f"{text} #{one.incarnation}{by}"))
        await self.loop.machines[name].kill()

    def _note_incident(self, name: str, one: Incident) -> None:
        state = "open" if one.end is None else "ended"
        text = f"{name} records {state} {one.kind} [{' '.join(one.members)}] {one.id[:6]}"
        self.record.views.append((self.now, f"{text}: {one.text}"))

    async def _receive(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # The sender may give up or die. Python 3.11 logs an error for a cancelled handler.
        with closing(writer), suppress(OSError, EOFError, asyncio.CancelledError):
            head = await reader.readuntil(b"\r\n\r\n")
            size = int(head.lower().partition(b"content-length:")[2].split()[0])
            self.inbox.append(Message.of(json.loads(await reader.readexactly(size)), self.now))
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
