"""Runs one seed: rounds of random steps, each followed by a calm in which the model judges the pool."""

from __future__ import annotations

import asyncio
import logging
from logging.handlers import BufferingHandler
from pathlib import Path
from random import Random
from sys import maxsize
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, NamedTuple
from unittest.mock import patch

from simulations.campaign.retained.fleet import INTERVAL, MACHINES, Fleet
from simulations.campaign.retained.model import NAMES, Install
from simulations.virtual import VirtualLoop

if TYPE_CHECKING:
    from collections import Counter

__all__ = ["SITUATIONS", "Result", "run"]

ROUNDS = 2
STEPS = 12
PAUSES = (0.01, 0.01, 0.1, 0.5, 1.0, 2.0, 15.0)
"""The longest waits after a step, in seconds. Most are short, so that steps overlap."""
CALM = 2 * INTERVAL
"""Seconds from the moment when all members see each other until the promise is due."""
MAX_REUNION = 300
"""Seconds that they may take to see each other."""
APPS = ("web", "web", "db")
"""Uneven, so that most events select most members."""
SITUATIONS = (
    "join", "clean stop", "kill", "whole restart", "lost disk", "partition", "changed tag",
    "late handler", "retained event", "unretained event", "forget", "away during a calm", "run",
    "catch-up", "promise checked",
)  # fmt: skip
"""What a campaign should have exercised."""


class Result(NamedTuple):
    """What one seed found, exercised and did."""

    violations: list[str]
    covered: Counter[str]
    story: list[str]


def run(seed: int) -> Result:
    """Run a seed on a loop of its own, up to the first round that breaks a rule."""
    loop = VirtualLoop(seed, limit=3600.0)
    rng = Random(f"retained {seed}")
    errors = BufferingHandler(maxsize)
    errors.addFilter(lambda record: bool(record.exc_info))
    with (
        TemporaryDirectory(prefix="gossip-retained-") as folder,
        patch("os.fsync", lambda _: None),  # the real disk never loses power here
        patch.object(logging.root, "handlers", [errors]),
        asyncio.Runner(loop_factory=lambda: loop) as runner,
    ):
        fleet = Fleet(loop, Path(folder), Random(seed))  # its draws must not shift the steps
        runner.run(_Rounds(fleet, rng).run())
    raised = [f"S20 {errors.format(record)}" for record in errors.buffer]
    return Result(fleet.model.violations + raised, fleet.model.covered, fleet.story)


class _Rounds:
    """Draws the steps. Each gets the name of a running member.

    Events survive only as long as one disk does. So each round has an *anchor*: a member that was
    present at the last calm, keeps its disk, and is present at the next.
    """

    def __init__(self, fleet: Fleet, rng: Random) -> None:
        self._fleet = fleet
        self._rng = rng
        self._anchor = MACHINES[0]

    async def run(self) -> None:
        try:
            for name in MACHINES[:3]:
                await self._start(name)
            await asyncio.sleep(1)
            for name in NAMES:
                await self._fleet.fire(self._anchor, name, APPS[0], retain=True)
            for _ in range(ROUNDS):
                await self._disturb()
                await self._calm()
                if self._fleet.model.violations:
                    break
        finally:
            await self._fleet.close()

    async def _disturb(self) -> None:
        weights = {
            self._retain: 6,
            self._fire: 2,
            self._fleet.forget: 2,
            self._start_another: 6,
            self._end: 4,
            self._restart_all: 1,
            self._lose_disk: 2,
            self._partition: 2,
            self._change_tag: 3,
            self._add_handler: 2,
        }
        self._anchor = self._rng.choice(list(self._fleet.running))
        for step in self._rng.choices(list(weights), list(weights.values()), k=STEPS):
            if not self._fleet.running:
                await self._start_another("")
            await step(self._rng.choice(list(self._fleet.running)))
            await self._pause()

    async def _calm(self) -> None:
        fleet = self._fleet
        fleet.note("heal")
        fleet.loop.network.mend()
        for name, install in fleet.installs.items():
            if name in fleet.running:
                continue
            # A lone member would first wait for its pool.
            if name == self._anchor or install.unshared or len(fleet.running) <= 1:
                await fleet.start(name)
            else:
                fleet.note("away during a calm", name)
        for _ in range(MAX_REUNION):
            if fleet.is_whole():
                break
            await asyncio.sleep(1)
        else:
            fleet.model.violations.append("L8 the members do not find each other")
        await asyncio.sleep(CALM)
        fleet.note("calm")
        listed = {}
        for name, cluster in fleet.running.items():
            listed[name] = {event.payload for event in await cluster.retained()}
        fleet.model.check_calm([fleet.installs[name] for name in listed], listed)

    async def _pause(self) -> None:
        await asyncio.sleep(self._rng.choice(PAUSES) * self._rng.uniform(0.5, 1))

    async def _start(self, name: str, *, is_new: bool = False) -> None:
        if is_new or name not in self._fleet.installs:
            names = self._rng.sample(NAMES, self._rng.choice((1, 2, 2)))
            handlers = {one: self._rng.choice((True, True, True, False)) for one in names}
            self._fleet.install(Install(name, self._rng.choice(APPS), handlers))
        await self._fleet.start(name)

    # The steps

    async def _retain(self, name: str) -> None:
        await self._fire(name, retain=True)

    async def _fire(self, name: str, *, retain: bool = False) -> None:
        app = self._rng.choice(("", *APPS))
        await self._fleet.fire(name, self._rng.choice(NAMES), app, retain=retain)

    async def _start_another(self, _name: str) -> None:
        if stopped := [name for name in MACHINES if name not in self._fleet.running]:
            await self._start(self._rng.choice(stopped))

    async def _end(self, name: str) -> None:
        if name == self._anchor:
            self._fleet.model.is_reachable = False
        await self._rng.choice((self._fleet.stop, self._fleet.kill))(name)

    async def _restart_all(self, _name: str) -> None:
        self._fleet.note("whole restart")
        names = list(self._fleet.running)
        await asyncio.gather(*map(self._end, names))
        for name in self._rng.sample(MACHINES, len(names)):
            await self._start(name)
            await self._pause()

    async def _lose_disk(self, name: str) -> None:
        if name != self._anchor:
            await self._end(name)
            await self._start(name, is_new=True)

    async def _partition(self, name: str) -> None:
        side = sorted({name, *self._rng.sample(MACHINES, self._rng.randrange(3))})
        self._fleet.note("partition", " ".join(side))
        self._fleet.model.is_reachable = False
        self._fleet.loop.network.partition("partition", [side])

    async def _change_tag(self, name: str) -> None:
        install = self._fleet.installs[name]
        install.app = next(app for app in APPS if app != install.app)
        self._fleet.note("changed tag", f"{name} {install.app}")
        await self._fleet.running[name].set_tags({"app": install.app})

    async def _add_handler(self, name: str) -> None:
        handlers = self._fleet.installs[name].handlers
        if lacking := [one for one in NAMES if one not in handlers]:
            self._fleet.note("late handler", f"{name} {lacking[0]}")
            handlers[lacking[0]] = True
            self._fleet.register(name)
