"""The handler, application and check of each machine. They replace programs, and write the history."""

import asyncio
from contextlib import contextmanager
from random import Random
from typing import Any
from unittest.mock import patch
from uuid import UUID
lazy from collections.abc import Coroutine, Iterator, Mapping

from agent.config.blocks import GossipTuning
from agent.decode import Body
from agent.model.definitions import service_definition
from gossip.handlers.ids import part_id
from tests.agent.deployments.history import EVENT, NEWS_TIME, Health, Reading, Run
from tests.agent.deployments.units import UNIT_INTERVAL, Unit, is_critical, unit_of
from tests.agent.deployments.versions import BROKEN, GONE, HALTS, LATE, REAPED, is_ill
from tests.agent.incidents.record import Status
lazy from tests.agent.deployments.history import History, Machine
lazy from tests.agent.incidents.fleet import Fleet

__all__ = ["Software"]

RUN_TIMES = (0.1, 0.5, 2.0, 4.0)
"""Seconds that a handler takes."""
CHECK_SHARE = 0.02
"""The share of its interval that a check takes, so that one may span the end of a handler."""
HEARTBEAT = 4.0
"""Seconds between two updates of a TTL check. A whole ``-healthy`` fits in between."""
TTL = 20
TICK = 0.25
"""Seconds that a machine's supervisor takes to remove a service, or to stop the machine."""
ATTEMPT_RANGE = 1 << 56
"""The ID with which ``-retry-failed`` runs a handler again is at most this much above the first."""


def _is_of(deployment_id: str, name: str, ident: str) -> bool:
    """Whether the ID of an event at a machine is a deployment's, its part's or a later attempt's."""
    firsts = deployment_id, part_id(deployment_id, name)
    return any(0 <= UUID(ident).int - UUID(first).int < ATTEMPT_RANGE for first in firsts)


class Software:
    """The programs of a fleet.

    Attributes:
        failing: the machines whose next run fails, whatever its version.
        down_until: the end of an outage of a machine's application, whatever its version.
        may_halt: a version may stop its machine now.
    """

    def __init__(self, fleet: Fleet, history: History) -> None:
        self.failing: set[str] = set()
        self.down_until: dict[str, float] = {}
        self.may_halt = True
        self._fleet = fleet
        self._history = history
        self._checks_units = False
        self._deregistered: set[str] = set()
        self._chores: asyncio.Queue[Coroutine[Any, Any, None]] = asyncio.Queue()
        self._halting: set[str] = set()

    @contextmanager
    def simulated(self) -> Iterator[None]:
        """Replace the start of child processes, for which virtual time would not wait."""
        with (
            patch("agent.watches.script.run_program", self._handle),
            patch("agent.check_runners.script.run_program", self._check),
        ):
            yield

    @property
    def is_halting(self) -> bool:
        """Whether a version is about to stop its machine, or is stopping it."""
        return bool(self._halting)

    async def supervise(self) -> None:
        """Do what must outlive an agent, and so cannot be a task of its machine. Never returns."""
        async with asyncio.TaskGroup() as group:
            while True:
                group.create_task(await self._chores.get())

    def install(self, machine: Machine) -> None:
        """Prepare a machine with an empty disk."""
        self._deregistered.discard(machine.name)
        self.configure(machine.name)
        if machine.check == "ttl":
            self._chores.put_nowait(self._send_heartbeats(machine))

    def configure(self, name: str) -> None:
        """Write the agent's settings for a machine's tag, handler and check."""
        machine = self._history.machines[name]
        check = {"checkid": "app", "status": "passing"}
        script = {"args": ["true"], "interval": f"{self._interval(name)}s"}
        checks = {"script": [check | script], "ttl": [check | {"ttl": f"{TTL}s"}], "none": []}
        if self._checks_units:
            checks["ttl"] = checks["script"]
        service = service_definition(Body({"name": "app", "checks": checks[machine.check]}))
        handlers = () if machine.handler == "none" else (f"{machine.handler}:{EVENT}=true",)
        self._fleet.own_settings[name] = {
            "tags": {"app": machine.configured_app or machine.app},
            "gossip_lan": GossipTuning(silence_grace=self._history.grace),
            "event_handlers": handlers,
            "services": () if name in self._deregistered else (service,),
            "enable_local_script_checks": True,
        }

    async def check_units(self) -> None:
        """Replace every check by a script that also fails if `units.is_critical` says so."""
        self._checks_units = True
        for name in self._history.machines:
            self.configure(name)
        for name in self._fleet.running:
            await self._fleet.reload(name)
            if name not in self._deregistered:
                self.note_start(name)

    def note_start(self, name: str) -> None:
        """Record that an agent has no result of its check yet."""
        has_check = self._history.machines[name].check != "none" and name not in self._deregistered
        self._note(name, Health.UNKNOWN if has_check else Health.NO_CHECK)

    # The handler

    async def _handle(self, *_: object, stdin: bytes, env: Mapping[str, str], **__: object) -> int:
        fleet = self._fleet
        name = fleet.loop.here().name
        ident = env["GOSSIP_EVENT_ID"]
        deployment = next(one for one in self._history.deployments if _is_of(one.id, name, ident))
        run = Run(self._history.machines[name], deployment, stdin.decode().strip(), fleet.now)
        run.missed = int(env["GOSSIP_EVENTS_MISSED"])
        run.has_date = bool(env["GOSSIP_EVENT_FIRED_AT"])
        self._history.runs.append(run)
        fails = run.version.endswith(BROKEN) or name in self.failing
        self.failing.discard(name)
        fleet.note(f"  {name} runs {deployment}")
        if run.missed:
            fleet.note(f"  {name} is told that it has missed {run.missed}")
        try:
            # The time does not depend on other runs, so that shrinking leaves it alone.
            rng = Random(f"{fleet.loop.seed} {name} {run.version}")
            await asyncio.sleep(rng.choice(RUN_TIMES))
            if not fails:
                await self._register(name, is_wanted=not run.version.endswith(GONE))
            if not fails and run.version.endswith(HALTS):
                self._chores.put_nowait(self._halt(name, is_clean=rng.random() < 0.7))
            run.has_succeeded = not fails
        finally:
            run.ended_at = fleet.now
            fleet.note(f"  {name} has {'handled' if run.has_succeeded else 'failed'} {deployment}")
        return 3 if fails else 0

    async def _register(self, name: str, *, is_wanted: bool) -> None:
        """Add or remove the service. This must be a task of the machine, to end with its agent."""
        machine = self._history.machines[name]
        if machine.check == "none" or is_wanted == (name not in self._deregistered):
            return
        self._deregistered ^= {name}
        self._fleet.note(f"  {name} {'registers' if is_wanted else 'deregisters'} its service")
        self.configure(name)
        if machine.status is Status.UP:
            await self._fleet.reload(name)
            self._note(name, Health.UNKNOWN if is_wanted else Health.REMOVED)

    async def _halt(self, name: str, *, is_clean: bool) -> None:
        self._halting.add(name)
        await asyncio.sleep(TICK)
        machine = self._history.machines[name]
        # A step may still be starting or reloading an agent that has just changed.
        is_steady = machine.status is Status.UP and machine.since < self._fleet.now - NEWS_TIME
        if self.may_halt and is_steady:
            await (self._fleet.stop if is_clean else self._fleet.kill)(name)
        self._halting.discard(name)

    # The application and its check

    def _installed(self, name: str) -> Run | None:
        runs = self._history.runs_on(self._history.machines[name])
        return next((run for run in reversed(runs) if run.has_succeeded), None)

    def _unit(self, name: str) -> Unit:
        now = self._fleet.now
        run = self._installed(name)
        return unit_of(run.version, now - run.ended_at) if run else unit_of("", now)

    def _interval(self, name: str) -> float:
        return UNIT_INTERVAL if self._checks_units else self._history.machines[name].check_interval

    def _health(self, name: str) -> Health:
        now = self._fleet.now
        run = self._installed(name)
        if now < self.down_until.get(name, 0) or (run and is_ill(run.version, now - run.ended_at)):
            return Health.CRITICAL
        unit = self._unit(name)
        fails = is_critical(unit) if self._checks_units else not unit.is_active
        return Health.CRITICAL if fails else Health.PASSING

    async def _check(self, *_: object, **__: object) -> int:
        name = self._fleet.loop.here().name
        health = self._health(name)
        await asyncio.sleep(self._interval(name) * CHECK_SHARE)
        self._note(name, health)
        return 2 if health is Health.CRITICAL else 0

    async def _send_heartbeats(self, machine: Machine) -> None:
        name = machine.name
        while self._history.machines[name].born_at == machine.born_at and not self._checks_units:
            health = self._health(name)
            path = f"/v1/agent/check/{'fail' if health is Health.CRITICAL else 'pass'}/app"
            if name not in self._deregistered:
                status, _ = await self._fleet.request(name, "PUT", path)
                if status == 200:
                    self._note(name, health)
            await self._until_next_heartbeat(name)

    async def _until_next_heartbeat(self, name: str) -> None:
        """A version that fails late reports as soon as it has started, while it still works."""
        before = self._installed(name)
        for _ in range(round(HEARTBEAT / TICK)):
            await asyncio.sleep(TICK)
            run = self._installed(name)
            if run and run is not before and run.version.endswith(LATE):
                return

    def _note(self, name: str, health: Health) -> None:
        fleet = self._fleet
        readings = self._history.readings[name]
        if not readings or readings[-1].health is not health:
            if health is Health.CRITICAL or (readings and readings[-1].health is Health.CRITICAL):
                fleet.note(f"  the check of {name} is {health}")
            readings.append(Reading(fleet.now, health))
        run = self._installed(name)
        if health is Health.CRITICAL and run and run.version.endswith(REAPED):
            with fleet.loop.on_machine(fleet.loop.machines[name]):
                fleet.loop.create_task(self._reap(name, run))

    async def _reap(self, name: str, run: Run) -> None:
        """The agent itself would wait for a minute, which is longer than a story's ``-wait``."""
        await asyncio.sleep(TICK)
        if self._history.last_run(run.machine) is run:
            await self._register(name, is_wanted=False)
