"""The steps that happen to machines, their disks and their network."""

import asyncio
from dataclasses import dataclass
from random import Random

from tests.agent.deployments.history import (
    ANCHOR,
    NEWS_TIME,
    Check,
    Handler,
    Machine,
)
from tests.agent.deployments.story import Step
from tests.agent.incidents.faults import make_fault
from tests.agent.incidents.plan import Fault, Kind
from tests.agent.incidents.record import DAY
lazy from tests.agent.deployments.stage import Stage

__all__ = [
    "AtAgent", "Calm", "Days", "FailOnce", "FillDisk", "Heal", "Incident", "Join", "Kill",
    "Outage", "Partition", "Start", "Stop", "Truncate", "Wait",
]  # fmt: skip


@dataclass(frozen=True)
class Wait(Step):
    """Time passes."""

    seconds: float

    async def take(self, stage: Stage) -> None:
        await asyncio.sleep(self.seconds)


@dataclass(frozen=True)
class Days(Step):
    """Commands and handlers end, and days pass. Faults last.

    With `stops_clocks`, the machines that are off have no clock battery.
    """

    days: float
    stops_clocks: bool = False

    async def take(self, stage: Stage) -> None:
        fleet = stage.fleet
        await stage.until(lambda: not stage.commands.are_running, "the commands end")
        await asyncio.sleep(stage.history.verdict_time)
        await stage.until(stage.is_idle, "the handlers end")
        await fleet.pass_days(self.days)
        if self.stops_clocks:
            for name in stage.history.machines.keys() - fleet.running:
                fleet.clock_errors[name] -= self.days * DAY
        await asyncio.sleep(2 * NEWS_TIME)  # checks recover, whose TTL has expired in a hop


class Calm(Step):
    """All faults end, and the rules are checked."""

    async def take(self, stage: Stage) -> None:
        await stage.calm()


@dataclass(frozen=True)
class AtAgent(Step):
    """A step that needs a running agent."""

    name: str

    def is_possible(self, stage: Stage) -> bool:
        return stage.is_up(self.name)


@dataclass(frozen=True)
class Join(Step):
    """A new machine starts. Under the name of a stopped one, that one has lost its disk."""

    name: str
    app: str = "web"
    handler: Handler = "latest"
    check: Check = "script"

    def is_possible(self, stage: Stage) -> bool:
        return self.name not in {ANCHOR, *stage.fleet.running}

    async def take(self, stage: Stage) -> None:
        stage.covered["lost disk"] += self.name in stage.history.machines
        stage.covered["join during a command"] += stage.commands.are_running
        await stage.add(Machine(self.name, self.app, self.handler, check=self.check))


@dataclass(frozen=True)
class Stop(AtAgent):
    """An agent gets SIGTERM. The next calm starts it again, unless it `stays_off`."""

    stays_off: bool = False

    async def take(self, stage: Stage) -> None:
        stage.history.change(self.name, stage.fleet.now, stays_off=self.stays_off)
        await stage.fleet.stop(self.name)


@dataclass(frozen=True)
class Kill(AtAgent):
    """An agent gets SIGKILL, or its machine loses `power`. For `stays_off`, see `Stop`."""

    stays_off: bool = False
    power: bool = False

    async def take(self, stage: Stage) -> None:
        stage.history.change(self.name, stage.fleet.now, stays_off=self.stays_off)
        await stage.fleet.kill(self.name, power=self.power)


@dataclass(frozen=True)
class Start(Step):
    """A stopped agent starts from its disk."""

    name: str

    def is_possible(self, stage: Stage) -> bool:
        return self.name in stage.history.machines and self.name not in stage.fleet.running

    async def take(self, stage: Stage) -> None:
        await stage.fleet.start(self.name)


class FailOnce(AtAgent):
    """The next run of a machine's handler fails."""

    async def take(self, stage: Stage) -> None:
        stage.software.failing.add(self.name)


@dataclass(frozen=True)
class Outage(AtAgent):
    """A machine's application fails for some time, or until the next calm."""

    seconds: float

    async def take(self, stage: Stage) -> None:
        end = stage.fleet.now + self.seconds
        stage.software.down_until[self.name] = stage.history.outage_ends[self.name] = end


class FillDisk(AtAgent):
    """A disk is full until the agent's next start, or the next calm."""

    async def take(self, stage: Stage) -> None:
        stage.fleet.disks.full.add(self.name)


@dataclass(frozen=True)
class Truncate(Step):
    """A file in the data directory of a stopped agent loses its last `size` bytes."""

    name: str
    file: str
    size: int

    def is_possible(self, stage: Stage) -> bool:
        return self.name != ANCHOR and Start(self.name).is_possible(stage)

    async def take(self, stage: Stage) -> None:
        stage.history.damaged[self.name].append(stage.fleet.now)
        stage.retention.allow_loss(self.name)
        stage.fleet.disks.truncate(self.name, self.file, self.size)


@dataclass(frozen=True)
class Partition(Step):
    """Some machines are cut off from the others."""

    side: tuple[str, ...]

    async def take(self, stage: Stage) -> None:
        stage.note_cut()
        stage.fleet.loop.network.partition("partition", [self.side])


class Heal(Step):
    """The partition ends."""

    async def take(self, stage: Stage) -> None:
        stage.fleet.loop.network.mend("partition")


@dataclass(frozen=True)
class Incident(AtAgent):
    """A fault of `tests.agent.incidents`.

    Its rules require that no other fault came before.
    """

    kind: str
    seconds: float
    needs_default_timings = True

    async def take(self, stage: Stage) -> None:
        stage.note_cut()
        fault = Fault(Kind(self.kind), (self.name,), self.seconds)
        await make_fault(stage.fleet, fault, Random(stage.fleet.loop.seed))
