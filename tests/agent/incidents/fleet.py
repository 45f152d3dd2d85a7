"""Real agents on virtual machines, and the webhook that they notify."""

import asyncio
import json
import logging
import uuid
from collections import defaultdict
from contextlib import ExitStack, closing, contextmanager, suppress
from datetime import datetime
from functools import partial
from http import HTTPStatus
from typing import Any
from unittest.mock import patch
lazy from collections.abc import Callable, Coroutine, Iterator
lazy from pathlib import Path

from agent.check_runners.periodic import Result
from agent.config.schema import AgentConfig
from agent.local.maintenance import maintain_node
from agent.model.entries import Status as CheckStatus
from agent.model.receivers import Format, Receiver
from agent.monitoring.incidents.listing import listed
from agent.monitoring.incidents.rendering import render
from simulations.virtual.days import pass_days
from simulations.virtual.loop import START
from simulations.virtual_agent import VirtualAgent, simulated_system
from simulations.world.disk import EPOCH
from tests.agent.incidents.disks import Disks
from tests.agent.incidents.record import Line, Message, Status
lazy from agent.forward.messages import Answer
lazy from agent.monitoring.incidents.incident import Incident
lazy from agent.monitoring.monitor import Monitor
lazy from simulations.virtual import VirtualLoop, VirtualMachine
lazy from tests.agent.incidents.record import Record

__all__ = ["EXPECT_BACK", "REAP_TIMEOUT", "RECEIVER", "Fleet"]

RECEIVER = "chat"
"""The name of the webhook's machine."""
RECEIVER_PORT = 8065
EXPECT_BACK = 60.0
REAP_TIMEOUT = 240.0
"""Seconds until a failed member is reaped, instead of days. Every other fault is shorter."""


class _Errors(logging.Handler):
    """Collects logged exceptions, and the messages that an outbox has dropped for their age."""

    def __init__(self, fleet: Fleet) -> None:
        super().__init__(logging.ERROR)
        self._fleet = fleet

    def emit(self, record: logging.LogRecord) -> None:
        fleet = self._fleet
        if record.exc_info:
            fleet.record.errors.append(self.format(record))
        elif "not delivered within 24 hours" in (line := record.getMessage()):
            fleet.record.expired.append((fleet.now, fleet.loop.here().name, line))


class Fleet:
    """The machines of one run. Its loop must run within `simulated`.

    Attributes:
        inbox: what the receiver got.
        clock_errors: seconds by which the wall clock of each machine is ahead.
        settings: further fields of `AgentConfig`, for the agents that start from now on.
        own_settings: the same for single machines, by name.
        tuning: further fields of their pool's `Config`.
        reap_timeout: their reconnect timeout.
        has_full_servers: a server takes forwarded requests, and leaves at SIGTERM only if it is
            configured to. Otherwise it has no server port, and always leaves.
        on_status: called when an agent starts, begins to stop, or is killed.
        broken: the addresses at which a TCP check fails, each with its output. All others pass.
    """

    def __init__(self, loop: VirtualLoop, record: Record, folder: Path) -> None:
        self.loop = loop
        self.record = record
        self.inbox: list[Message] = []
        self.clock_errors: dict[str, float] = defaultdict(float)
        # The flight recorder costs time, and a seed repeats the run anyway.
        self.settings: dict[str, Any] = {"record_size": 0}
        self.own_settings: dict[str, dict[str, Any]] = defaultdict(dict)
        self.tuning: dict[str, Any] = {}
        self.reap_timeout = REAP_TIMEOUT
        self.has_full_servers = False
        self.on_status: Callable[[str, Status], None] = lambda _name, _status: None
        self.broken: dict[str, str] = {}
        self.disks = Disks(loop, folder)
        self._running: dict[str, VirtualAgent] = {}
        self._read: set[tuple[object, ...]] = set()
        self._ips = {name: loop.machine_called(name).ip for name in (*record.plan.names, RECEIVER)}

    @property
    def now(self) -> float:
        """Virtual seconds since the start."""
        return self.loop.time() - START

    @property
    def running(self) -> list[str]:
        """The names of the running agents, in order."""
        return sorted(self._running)

    def monitor(self, name: str) -> Monitor:
        """Return the monitor of a running agent, which also leads to the agent."""
        return self._running[name].monitor

    def note(self, action: str) -> None:
        """Add a line to the story."""
        self.record.actions.append((self.now, action))

    @contextmanager
    def simulated(self) -> Iterator[None]:
        """Replace the clocks, the randomness and the disk of the agents, and their TCP checks."""
        loop = self.loop

        def wall(machine: VirtualMachine) -> float:
            return EPOCH + loop.time() + self.clock_errors[machine.name]

        with ExitStack() as stack:
            stack.enter_context(simulated_system(loop, self.record.plan.seed, _Errors(self), wall))
            stack.enter_context(self.disks.simulated())
            if self.record.plan.report_delay:
                stack.enter_context(patch("agent.check_runners.probes.connect", self._probe))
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
        self.on_status(name, Status.UP)
        await self._on(name, self._start(name))

    async def stop(self, name: str, *, for_good: bool = False) -> None:
        """Stop an agent as SIGTERM does, or `for_good` as ``gossip leave`` does."""
        self.note(f"{name} stops cleanly")
        self.on_status(name, Status.LEFT)
        process = self._running[name]
        await self._on(name, process.agent.leave() if for_good else self._terminate(process))
        await self._on(name, process.close())
        await self._end(name)

    async def kill(self, name: str, *, power: bool = False) -> None:
        """Kill an agent. With `power`, its machine no longer answers either."""
        self.note(f"{name} loses power" if power else f"{name} is killed")
        self.on_status(name, Status.DEAD)
        if power:
            self.loop.network.partition(f"power {name}", [[name]])
        self.disks.freeze(name)  # a simulated kill runs cleanup code, which writes
        await self._end(name)

    async def pass_days(self, days: float) -> None:
        """Let days pass. No request, handler or suspicion may be under way: it would time out."""
        if days:
            self.note(f"{days:g} days pass")
            await pass_days(self.loop, days)

    async def force_leave(self, name: str, *, at: str, prune: bool) -> None:
        """Have the agent `at` remove a member."""
        self.note(f"force-leave {'-prune ' if prune else ''}{name} at {at}")
        await self._on(at, self._running[at].agent.force_leave(name, prune=prune))

    async def announce_maintenance(self, name: str, seconds: float) -> None:
        """Do what ``gossip maint -enable -for`` does."""
        self.note(f"maintenance of {name} for {seconds:g} s")
        agent = self._running[name].agent

        async def maintain() -> None:
            await maintain_node(agent.local, enable=True, reason="", token="")
            await agent.absence.hold(seconds)

        await self._on(name, maintain())

    async def end_maintenance(self, name: str) -> None:
        """Do what ``gossip maint -disable`` does, as soon as the agent runs."""
        await self.put(name, "/v1/agent/maintenance?enable=false")
        self.note(f"maintenance of {name} ends")

    async def put(self, name: str, target: str, body: bytes = b"") -> None:
        """Repeat a request until the agent runs and accepts it."""
        while (response := await self.request(name, "PUT", target, body))[0] != HTTPStatus.OK:
            if response[0]:
                raise RuntimeError(f"{name} refuses {target}: {response}")
            await asyncio.sleep(1)

    async def reload(self, name: str) -> None:
        """Let a running agent follow its changed settings."""
        await self._on(name, self._running[name].agent.reload())

    async def request(
        self,
        name: str,
        method: str,
        target: str,
        body: bytes = b"",
        *,
        on_sent: Callable[[asyncio.Task[Answer]], None] = lambda _: None,
    ) -> tuple[int, bytes]:
        """Return the status and body of an HTTP response. The status is 0 if the agent is gone.

        To hang up, cancel the task that `on_sent` gets.
        """
        process = self._running.get(name)
        if process is None or not process.is_serving or self.loop.machines[name].down:
            return 0, b"connection refused"
        response = self._on(name, process.request(method, target, body))
        on_sent(response)
        await asyncio.wait([response])
        if response.cancelled() or not process.is_serving:
            return 0, b"connection closed"
        answer = response.result()
        return answer.status, answer.body

    async def answer(self, name: str, method: str, target: str) -> Answer:
        """Return the whole response of a running agent, with its headers."""
        return await self._on(name, self._running[name].request(method, target, b""))

    async def read_histories(self) -> dict[str, list[Line]]:
        """Return the lines that each agent's history has gained or changed since the last call.

        It avoids HTTP, because a client would ask its server, and so change the story of a seed.
        """
        return {name: await self._on(name, self._read_history(name)) for name in self.running}

    async def _read_history(self, agent: str) -> list[Line]:
        def virtual(stamp: str) -> float:
            wall = datetime.fromisoformat(stamp).timestamp()
            return wall - EPOCH - START - self.clock_errors[agent]

        lines = []
        for entry in map(render, await listed(self.monitor(agent).incidents, 0, None)):
            kind = entry["Kind"]
            whole = entry | {"Cause": "", "EndSeen": True}
            for span in entry["Spans"] or [whole | {"Member": name} for name in entry["Members"]]:
                # An entry of joins grows, so only its ID and the member tell what is new.
                times = (span["Start"], span["End"]) if entry["Incident"] else (entry["ID"],)
                if (key := (agent, kind, span["Member"], *times)) in self._read:
                    continue
                self._read.add(key)
                start = virtual(span["Start"])
                end = virtual(span["End"]) if span["End"] else None
                details = span["Cause"], span["EndSeen"]
                lines.append(Line(agent, kind, span["Member"], start, end, *details))
        return lines

    async def _terminate(self, process: VirtualAgent) -> None:
        """Do what SIGTERM does before the agent closes."""
        await process.promise_return()
        config = process.agent.config
        if config.leave_on_terminate or not (config.server and self.has_full_servers):
            await process.agent.leave()

    async def _probe(self, target: str, *_: object) -> Result:
        if target in self.broken:
            return Result(CheckStatus.CRITICAL, self.broken[target])
        return Result(CheckStatus.PASSING, "")

    def _on[T](self, name: str, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        with self.loop.on_machine(self.loop.machine_called(name)):
            return self.loop.create_task(work)

    def _config(self, name: str) -> AgentConfig:
        plan = self.record.plan
        defaults: dict[str, Any] = {
            "node_name": name,
            "node_id": str(uuid.uuid5(uuid.NAMESPACE_DNS, name)),
            "bind_addr": self.loop.machines[name].ip,
            "server": name == plan.server,
            "bootstrap": name == plan.server,
            "report_checks": plan.report_delay,
            "expect_back": EXPECT_BACK if plan.expects_back else 0.0,
            "retry_join": tuple(self._ips[one] for one in plan.names),
        }
        return AgentConfig(
            data_dir=str(self.disks.folder(name)),
            notify=(Receiver(f"http://{self._ips[RECEIVER]}:{RECEIVER_PORT}/hook", Format.JSON),),
            **(defaults | self.settings | self.own_settings[name]),
        )

    async def _start(self, name: str) -> None:
        if self.record.actions:  # the story begins after the first starts
            self.note(f"{name} starts")
        tuning = self.tuning | {"reconnect_timeout": self.reap_timeout}
        process = VirtualAgent(
            partial(self._config, name), tuning=tuning, server_port=self.has_full_servers
        )
        self._running[name] = process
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
        # The sender may give up or die.
        with closing(writer), suppress(OSError, EOFError):
            head = await reader.readuntil(b"\r\n\r\n")
            size = int(head.lower().partition(b"content-length:")[2].split()[0])
            self.inbox.append(Message.of(json.loads(await reader.readexactly(size)), self.now))
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
