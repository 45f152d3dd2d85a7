"""The handler and the check of each machine. They stand in for programs, and write the history."""

from __future__ import annotations

import asyncio
from contextlib import contextmanager
from random import Random
from typing import TYPE_CHECKING, Any
from unittest.mock import patch

from agent.decode import Body
from agent.model.definitions import check_definition
from gossip.api.handlers.ids import part_id
from simulations.deployments.history import BROKEN, EVENT, SICK, Run

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from simulations.deployments.history import History, Machine
    from simulations.incidents.fleet import Fleet

__all__ = ["Software", "settings_of"]

RUN_TIMES = (0.1, 0.5, 2.0, 4.0)
"""Seconds that a handler takes."""
CHECK_SHARE = 0.02
"""The share of its interval that a check takes, so that one may span the end of a handler."""


def settings_of(machine: Machine) -> dict[str, Any]:
    """Return the agent's settings for a machine's tag, handler and check."""
    check = {"name": "app", "args": ["true"], "interval": f"{machine.check_interval}s"}
    return {
        "tags": {"app": machine.app},
        "event_handlers": () if machine.handler == "none" else (f"{machine.handler}:{EVENT}=true",),
        "checks": (check_definition(Body(check | {"status": "passing"})),),
        "enable_local_script_checks": True,
    }


class Software:
    """The programs of a fleet.

    Attributes:
        failing: the machines whose next run fails, whatever its version.
    """

    def __init__(self, fleet: Fleet, history: History) -> None:
        self.failing: set[str] = set()
        self._fleet = fleet
        self._history = history

    @contextmanager
    def simulated(self) -> Iterator[None]:
        """Replace the start of child processes, for which virtual time would not wait."""
        with (
            patch("agent.watches.script.run_program", self._handle),
            patch("agent.check_runners.script.run_program", self._check),
        ):
            yield

    async def _handle(self, *_: object, stdin: bytes, env: Mapping[str, str], **__: object) -> int:
        fleet = self._fleet
        name = fleet.loop.here().name
        deployment = next(
            one
            for one in self._history.deployments
            if env["GOSSIP_EVENT_ID"] in {one.id, part_id(one.id, name)}
        )
        run = Run(self._history.machines[name], deployment, stdin.decode().strip(), fleet.now)
        run.missed = int(env["GOSSIP_EVENTS_MISSED"])
        self._history.runs.append(run)
        fails = run.version.endswith(BROKEN) or name in self.failing
        self.failing.discard(name)
        fleet.note(f"  {name} runs {deployment}")
        if run.missed:
            fleet.note(f"  {name} is told that it has missed {run.missed}")
        try:
            # The time does not depend on other runs, so that shrinking leaves it alone.
            await asyncio.sleep(Random(f"{fleet.loop.seed} {name} {run.version}").choice(RUN_TIMES))
            run.has_succeeded = not fails
        finally:
            run.ended_at = fleet.now
            fleet.note(f"  {name} has {'handled' if run.has_succeeded else 'failed'} {deployment}")
        return 3 if fails else 0

    async def _check(self, *_: object, **__: object) -> int:
        machine = self._history.machines[self._fleet.loop.here().name]
        installed = [run.version for run in self._history.runs_on(machine) if run.has_succeeded]
        await asyncio.sleep(machine.check_interval * CHECK_SHARE)
        if installed and installed[-1].endswith(SICK):
            self._history.critical.add(machine.name)
            return 2
        self._history.critical.discard(machine.name)
        return 0
