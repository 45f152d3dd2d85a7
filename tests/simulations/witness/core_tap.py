"""Writes the history of a plan on the core, by reading a node after each of its inputs."""

import json
from contextlib import ExitStack, contextmanager

from gossip.events import UserEvent
from gossip.serf.state import Lifecycle
from simulations.campaign.faults import Faults
from simulations.world.world import World
from tests.simulations.witness.history import Event, Process
from tests.simulations.witness.wrapping import watched


class CoreTap:
    def __init__(self, history):
        self._history = history
        self._patches = ExitStack()
        self._world = None
        self._zero = 0.0
        self._hosts = {}
        self._events_read = {}

    @contextmanager
    def attached(self):
        with self._patches, watched(Faults, "book_steps", before=self._begin):
            yield

    def _begin(self, faults):
        """Second 0 is when the steps are scheduled."""
        self._world = faults.world
        self._zero = faults.world.now
        self._hosts = dict(faults.world.hosts)
        self._history.begin(
            {name: Process(0.0, **self._state_of(host)) for name, host in self._hosts.items()}
        )
        for patch in (
            watched(World, "drain", after=self._read),
            watched(World, "kill", before=self._stop),
            watched(faults, "heal", before=lambda: self._history.heals.append(self._now)),
            watched(faults, "do", before=lambda _step, number=None: self._step(number)),
            watched(faults, "expect", before=lambda number, _step: self._step(number)),
        ):
            self._patches.enter_context(patch)

    @property
    def _now(self):
        return self._world.now - self._zero

    def _concerns(self, host):
        # The world runs on after the report's end, to check invariants with faults of its own.
        # And `reuse_address` starts nodes of another pool.
        return self._world.is_recording and host.running and not host.pool

    def _step(self, number):
        if self._world.is_recording:
            self._history.note_step(number)

    def _read(self, _world, host):
        if not self._concerns(host):
            return
        if self._hosts.get(host.name) is not host:
            self._hosts[host.name] = host
            self._history.note_start(host.name, self._now)
        events = self._history.latest[host.name].events + tuple(self._new_events(host))
        self._history.note_state(host.name, self._now, events=events, **self._state_of(host))

    def _stop(self, world, host):
        if self._concerns(host):
            self._read(world, host)
            has_left = self._history.latest[host.name].is_leaving
            self._history.note_stop(host.name, self._now, has_left=has_left)

    @staticmethod
    def _state_of(host):
        members = list(host.node.members)
        return {
            "tables": {"": {member.info.name: int(member.status) for member in members}},
            "addresses": {member.info.name: member.info.addr for member in members},
            "is_leaving": host.node.state.lifecycle in {Lifecycle.LEAVING, Lifecycle.LEFT},
        }

    def _new_events(self, host):
        unread = host.events[self._events_read.get(host, 0) :]
        self._events_read[host] = len(host.events)
        for event in unread:
            if isinstance(event, UserEvent) and event.payload.startswith(b'{"ID"'):
                fields = json.loads(event.payload)
                yield Event(fields["ID"], event.name, fields["Payload"])
