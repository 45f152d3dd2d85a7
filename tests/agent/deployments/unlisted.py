"""The steps of ``-with=graces``: pauses, tags changed by command, and the replacement of a pool.

After a pause or a replacement, some agent knows of a member that it does not list.
`sequels` changes tags by command too.
"""

import asyncio
import json
from dataclasses import dataclass

from gossip.events import MemberStatus
from tests.agent.deployments import counting
from tests.agent.deployments.commands import flag_for
from tests.agent.deployments.history import ANCHOR, NEWS_TIME, Flags, Machine, Silence
from tests.agent.deployments.machines import AtAgent
from tests.agent.deployments.story import Step
lazy from tests.agent.deployments.history import Command
lazy from tests.agent.deployments.stage import Stage

__all__ = ["Expect", "Pause", "ReplaceAll", "SetTags", "Wake"]

REFUTE_TIME = 5.0
"""Seconds of the grace that a pause leaves for the member's refutation."""


@dataclass(frozen=True)
class Pause(AtAgent):
    """A machine is paused for `seconds`, but at most until `Wake`, a calm or the grace's end."""

    seconds: float = 3600.0

    def is_possible(self, stage: Stage) -> bool:
        return super().is_possible(stage) and stage.history.grace > REFUTE_TIME

    async def take(self, stage: Stage) -> None:
        now = stage.fleet.now
        seconds = min(self.seconds, stage.history.grace - REFUTE_TIME)
        stage.history.silences.append(Silence(self.name, now, now + seconds))
        stage.fleet.loop.machines[self.name].pause(seconds)


class Wake(Step):
    """All pauses end. No agent may have declared such a member failed."""

    async def take(self, stage: Stage) -> None:
        fleet = stage.fleet
        if not stage.history.is_cut(fleet.now):
            for silent in counting.silent_members(stage.history, "", fleet.now, fleet.now):
                for name in fleet.running:
                    member = fleet.monitor(name).agent.cluster.member(silent.name)
                    if member and member.status is MemberStatus.FAILED:
                        stage.violations.append(f"D17 {name} lists {silent.name} as failed")
        stage.wake()


class Expect(AtAgent):
    """``gossip receipts -expect`` for the last deployment, while a member may be paused."""

    def is_possible(self, stage: Stage) -> bool:
        return super().is_possible(stage) and bool(stage.history.deployments)

    async def take(self, stage: Stage) -> None:
        flags = stage.history.deployments[-1].flags
        asked_at = stage.fleet.now
        answer = await stage.commands.receipts(self.name, flags.to, flags.version)
        silent = counting.silent_members(stage.history, flags.to, asked_at, stage.fleet.now)
        if silent and isinstance(answer, dict):  # an agent that has not joined yet may refuse
            stage.covered["-expect during a pause"] += 1
            stage.violations += counting.judge_silent(answer, silent, _expect(flags, self.name))


def _expect(flags: Flags, agent: str) -> str:
    return " ".join(["-expect", flags.version, *flag_for(flags.to), "at", agent])


@dataclass(frozen=True)
class SetTags(AtAgent):
    """``gossip tags`` sets ``app``, and ``role`` if one is given. A restart keeps both."""

    app: str
    role: str = ""

    def is_possible(self, stage: Stage) -> bool:
        """On a full disk, the model cannot know whether the next start has the change."""
        return super().is_possible(stage) and self.name not in stage.fleet.disks.full

    async def take(self, stage: Stage) -> None:
        fleet = stage.fleet
        machine = stage.history.machines[self.name]
        configured = machine.configured_app or machine.app
        stage.history.change(self.name, fleet.now, app=self.app, configured_app=configured)
        stage.covered["role changed"] += bool(self.role)
        tags = {"app": self.app} | ({"role": self.role} if self.role else {})
        body = json.dumps({"Tags": tags}).encode()
        status, answer = await fleet.request(self.name, "PUT", "/v1/agent/tags", body)
        if status != 200 and stage.is_up(self.name):
            stage.violations.append(f"D17 {self.name} refuses {tags}: {status} {answer!r}")


async def _deploy(stage: Stage, flags: Flags) -> Command:
    await stage.commands.deploy(flags, ANCHOR)
    await stage.until(lambda: not stage.commands.are_running, "the commands end")
    return stage.history.commands[-1]


@dataclass(frozen=True)
class ReplaceAll(Step):
    """While ``m0`` is off, `names` replace all other machines. Then ``m0`` returns and deploys.

    The new machines never meet the old ones, so only the disk of ``m0`` remembers those. They block
    the deployment, so somebody retires them and deploys again. This is one step, because its judge
    relies on all of its parts.
    """

    names: tuple[str, ...]
    version: str
    batch: int = 0
    retain: bool = False
    power: bool = False

    def is_possible(self, stage: Stage) -> bool:
        """The pool must be calm and complete, since a known failure rightly stops a deployment."""
        machines = stage.history.machines
        is_calm = stage.fleet.now - stage.history.calms[-1] < 0.01
        is_complete = all(one.is_retired or stage.is_up(name) for name, one in machines.items())
        return is_calm and is_complete and machines[ANCHOR].handler != "none"

    async def take(self, stage: Stage) -> None:
        fleet = stage.fleet
        history = stage.history
        old = [history.machines[name] for name in fleet.running if name != ANCHOR]
        await self._replace(stage, old)
        flags = Flags(self.version, "web", self.retain, self.batch)
        stage.software.failing.clear()
        if awaited := [one.name for one in old if one.matches(flags.to)]:
            stage.violations += counting.judge_early(await _deploy(stage, flags), awaited)
            answer = await stage.commands.receipts(ANCHOR, flags.to, flags.version)
            stage.violations += counting.judge_awaited(answer, awaited, _expect(flags, ANCHOR))
        for machine in old:
            history.change(machine.name, fleet.now, is_retired=True)
            await fleet.force_leave(machine.name, at=ANCHOR, prune=False)
        stage.violations += counting.judge_replacement(history, await _deploy(stage, flags))

    async def _replace(self, stage: Stage, old: list[Machine]) -> None:
        fleet = stage.fleet
        await fleet.kill(ANCHOR, power=self.power)
        for machine in old:
            stage.history.change(machine.name, fleet.now, stays_off=True)
            await fleet.kill(machine.name, power=self.power)
        # Without a key, an agent whose join addresses are all new would take itself for moved.
        seeds = (*self.names, ANCHOR, *(machine.name for machine in old[:1]))
        fleet.settings["retry_join"] = tuple(fleet.loop.machine_called(name).ip for name in seeds)
        for name in self.names:
            await stage.add(Machine(name))
        await stage.until(stage.is_whole, "the new agents see each other")
        await fleet.start(ANCHOR)
        await stage.until(stage.is_whole, "the agents see each other")
        await asyncio.sleep(NEWS_TIME)
        await stage.until(stage.is_idle, "the handlers end")
