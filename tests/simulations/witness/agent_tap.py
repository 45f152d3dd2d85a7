"""Writes the history of a plan with datacenters, by reading the core inside each virtual agent.

The report has its news from the agents' HTTP API. This tap reads the tables behind that API.
"""

import asyncio
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from unittest.mock import patch

import msgpack

from gossip.events import UserEvent
from gossip.serf.node import Node
from simulations.cluster.faults import RealFaults
from simulations.cluster.virtual_process import VirtualNode
from simulations.virtual_agent import VirtualAgent
from tests.simulations.witness.history import ROUNDING, WAN, Event, Process
from tests.simulations.witness.wrapping import watched

FOUND_WITHIN = 0.1
"""The run tries a starting agent's API this often, so it cannot know of its state any sooner."""


@dataclass
class _Agent:
    """The latest reading of one process."""

    tables: dict = field(default_factory=dict)
    events: list = field(default_factory=list)
    first_read_at: float | None = None
    is_found: bool = False


class AgentTap:
    def __init__(self, history):
        self._history = history
        self._patches = ExitStack()
        self._agents = {}
        self._tapped = set()
        self._zero = None
        self._moments_before_heal = 0
        self._has_ended = False

    @contextmanager
    def attached(self):
        take_events = Node.take_events
        request = VirtualAgent.request

        def taking_events(node):
            events = take_events(node)
            self._read(node, events)
            return events

        async def requesting(daemon, method, target, *arguments, **options):
            answer = await request(daemon, method, target, *arguments, **options)
            self._note_answer(daemon, target)  # a pause can begin between the two
            return answer

        with self._patches:
            for one in (
                patch.object(Node, "take_events", taking_events),
                watched(Node, "take_packets", before=self._read),  # it follows every input
                watched(RealFaults, "do", before=self._step),
                watched(RealFaults, "heal", before=self._heal),
                watched(VirtualNode, "start", before=self._start),
                watched(VirtualNode, "leave", before=self._leave),
                patch.object(VirtualAgent, "request", requesting),
            ):
                self._patches.enter_context(one)
            yield

    @property
    def _is_writing(self):
        return self._zero is not None and not self._has_ended

    @property
    def _now(self):
        return asyncio.get_running_loop().time() - self._zero

    def _step(self, _faults, step, number):
        if self._zero is None:  # each plan begins with a step at second 0
            self._zero = asyncio.get_running_loop().time() - step.at
            self._history.begin(
                {name: Process(0.0, dict(agent.tables)) for name, agent in self._agents.items()}
            )
        self._history.note_step(number)

    def _heal(self, _faults):
        self._history.heals.append(self._now)
        self._moments_before_heal = len(self._history.moments)

    def _start(self, node):
        if node not in self._tapped:
            self._tapped.add(node)
            kill = watched(node.process, "kill", before=lambda: self._stop(node, has_left=False))
            self._patches.enter_context(kill)
            self._patches.enter_context(watched(node.process, "close", before=self._end))
        self._agents[node.name] = _Agent()
        if self._is_writing:
            self._history.note_start(node.name, self._now)

    def _leave(self, node):
        self._stop(node, has_left=True)

    def _stop(self, node, *, has_left):
        if self._agents.pop(node.name, None) and self._is_writing:
            self._history.note_stop(node.name, self._now, has_left=has_left)

    def _end(self):
        """The run reads nothing after its last look, although agents go on in that instant.

        What precedes the final heal stays, because it may have decided the last expectation.
        """
        if self._is_writing:
            self._history.forget_since(self._now, keep=self._moments_before_heal)
        self._has_ended = True

    def _note_answer(self, daemon, target):
        name = daemon.agent.config.node_name
        if target.startswith("/v1/agent/members?index=") and name in self._agents:
            self._agents[name].is_found = True
            self._write(name)

    def _read(self, node, events=()):
        name, _, datacenter = node.config.name.partition(".")  # the WAN pool has NODE.DATACENTER
        agent = self._agents.get(name)
        if agent is None:
            return
        pool = WAN if datacenter else self._history.lan_of(name)
        agent.tables[pool] = {
            member.info.name.partition(".")[0]: int(member.status) for member in node.members
        }
        for event in events:
            if isinstance(event, UserEvent) and event.name.startswith("consul:event:"):
                fields = msgpack.unpackb(event.payload)
                agent.events.append(Event(fields["ID"], fields["n"], fields["p"].decode()))
        now = asyncio.get_running_loop().time()
        if agent.first_read_at is None:
            agent.first_read_at = now
        if now - agent.first_read_at > FOUND_WITHIN + ROUNDING:
            agent.is_found = True
        self._write(name)

    def _write(self, name):
        agent = self._agents[name]
        if agent.is_found and self._is_writing:
            tables = dict(agent.tables)
            self._history.note_state(name, self._now, tables=tables, events=tuple(agent.events))
