"""A story is a fleet and a list of steps. This module plays one."""

import asyncio
from abc import ABC, abstractmethod
from base64 import b64encode
from contextlib import contextmanager, suppress
from dataclasses import dataclass, fields
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import ClassVar
lazy from collections.abc import Iterator, Sequence

from simulations.virtual import VirtualLoop
from tests.agent.deployments.history import NEWS_TIME, Check, Machine
from tests.agent.deployments.stage import EXCHANGE_INTERVAL, Stage
from tests.agent.incidents.fleet import Fleet
from tests.agent.incidents.plan import Plan
from tests.agent.incidents.record import DAY, REAPED_AFTER, Record
from tests.agent.incidents.rules import judge

__all__ = ["Step", "Story", "new_fleet", "play"]

_THRIFTY = {"probe_interval": 3.0, "suspicion_mult": 2, "gossip_interval": 0.4}
"""Rare probes and gossip save most of the CPU time."""


@dataclass(frozen=True)
class Step(ABC):
    """Something that a person or a machine does. Its `str` can be pasted into a test."""

    needs_default_timings: ClassVar[bool] = False

    def is_possible(self, stage: Stage) -> bool:
        """An impossible step is skipped, so that any part of a story is a story."""
        return True

    @abstractmethod
    async def take(self, stage: Stage) -> None:
        """Do it."""

    def __str__(self) -> str:
        given = (one.name for one in fields(self) if getattr(self, one.name) != one.default)
        arguments = ", ".join(f"{name}={getattr(self, name)!r}" for name in given)
        return f"{type(self).__name__}({arguments})"


@dataclass(frozen=True)
class Story:
    """Steps, and the fleet that they begin with. A calm follows the last one.

    Attributes:
        apps: the tags of the machines ``m0``, ``m1`` and so on. Each has a `latest` handler.
        checks: the kinds of their checks. Those beyond its end have a script.
        check_interval: that of the scripts.
        event_retention: seconds for which events stay in the log.
        expects_back: every agent has the setting ``expect_back``.
        is_encrypted: the pool has a gossip key.
        grace: the ``silence_grace`` of every agent.
        seed: decides IDs, latencies, and how long handlers take.
    """

    steps: Sequence[Step]
    apps: Sequence[str] = ("web", "web", "web")
    checks: Sequence[Check] = ()
    check_interval: float = 2.0
    event_retention: float = 3600.0
    expects_back: bool = False
    is_encrypted: bool = False
    seed: int = 1
    grace: float = 0.0

    def __str__(self) -> str:
        steps = "".join(f"    {step},\n" for step in self.steps)
        given = (one.name for one in fields(self)[1:] if getattr(self, one.name) != one.default)
        settings = "".join(f", {name}={getattr(self, name)!r}" for name in given)
        return f"Story([\n{steps}]{settings})"


@contextmanager
def new_fleet(record: Record, *, is_thrifty: bool = True) -> Iterator[Fleet]:
    """Make a simulated fleet with a loop and a folder of its own, and the timings of stories."""
    with TemporaryDirectory(prefix="gossip-deployments-") as folder:
        fleet = Fleet(VirtualLoop(record.plan.seed, limit=DAY), record, Path(folder))
        fleet.reap_timeout = DAY
        fleet.settings["retry_interval"] = EXCHANGE_INTERVAL
        fleet.tuning["push_pull_interval"] = EXCHANGE_INTERVAL
        fleet.tuning["reconnect_interval"] = EXCHANGE_INTERVAL
        if is_thrifty:
            fleet.tuning |= _THRIFTY
        with fleet.simulated():
            yield fleet


def play(story: Story) -> Stage:
    """Play a story on a loop of its own, up to the first calm at which a rule is broken."""
    names = tuple(f"m{number}" for number in range(len(story.apps)))
    record = Record(Plan(story.seed, names, (), expects_back=story.expects_back))
    is_thrifty = not any(step.needs_default_timings for step in story.steps)
    with new_fleet(record, is_thrifty=is_thrifty) as fleet:
        fleet.reap_timeout = REAPED_AFTER
        fleet.settings["event_retention"] = story.event_retention
        if story.is_encrypted:
            fleet.settings["encrypt"] = b64encode(b"k" * 32).decode()
        stage = Stage(fleet, story.grace)
        with stage.software.simulated(), asyncio.Runner(loop_factory=lambda: fleet.loop) as runner:
            runner.run(_play(stage, story))
    stage.violations += (f"D5 {one.rule} ({one.fault}): {one.text}" for one in judge(record))
    return stage


async def _play(stage: Stage, story: Story) -> None:
    fleet = stage.fleet
    await fleet.listen()
    supervisor = asyncio.create_task(stage.software.supervise())
    checks = dict(zip(fleet.record.plan.names, story.checks, strict=False))
    try:
        for name, app in zip(fleet.record.plan.names, story.apps, strict=True):
            check = checks.get(name, "script")
            await stage.add(Machine(name, app, check_interval=story.check_interval, check=check))
        await asyncio.sleep(NEWS_TIME)
        stage.history.calms.append(fleet.now)
        for step in story.steps:
            await asyncio.sleep(0.001)  # so that times in the history show the order of steps
            if step.is_possible(stage):
                fleet.note(str(step))
                stage.covered[type(step).__name__] += 1
                await step.take(stage)
            if stage.violations:
                return
        await stage.calm()
        await stage.judge_debts()
    finally:
        await stage.commands.kill()
        supervisor.cancel()
        with suppress(asyncio.CancelledError):
            await supervisor
        await fleet.close()
