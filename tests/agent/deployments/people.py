"""The steps that people take. A command runs in the background, beside the steps that follow it."""

import json
import os
from base64 import b64encode
from dataclasses import dataclass, replace

from tests.agent.deployments.history import ANCHOR, NEWS_TIME, Flags, Handler
from tests.agent.deployments.machines import AtAgent
from tests.agent.deployments.story import Step
from tests.agent.incidents.record import Status
lazy from tests.agent.deployments.history import Deployment
lazy from tests.agent.deployments.stage import Stage

__all__ = [
    "AwaitCommands", "AwaitRun", "CheckUnits", "Deploy", "Forget", "KillCommands", "Leave",
    "Maintain", "Repeat", "Resume", "Retag", "Retire", "Retry", "ReuseId", "Rotate", "SetHandler",
]  # fmt: skip


@dataclass(frozen=True)
class Deploy(Flags, Step):
    """``gossip event -handled`` or ``-batch``, with a new ID, at the agent `at`."""

    at: str = ANCHOR

    def is_possible(self, stage: Stage) -> bool:
        return stage.can_answer(self.at)

    async def take(self, stage: Stage) -> None:
        for flag in ("retain", "batch", "healthy"):
            stage.covered[f"-{flag}"] += bool(getattr(self, flag))
        stage.covered["two commands at once"] += stage.commands.are_running
        cluster = stage.fleet.monitor(self.at).agent.cluster
        paused = stage.history.paused(stage.fleet.now, stage.fleet.now)
        if any(cluster.member(name) is None for name in paused):
            stage.covered["command at an agent that does not list a paused member"] += 1
        await stage.commands.deploy(self, self.at)


class AwaitCommands(Step):
    """The running commands end."""

    async def take(self, stage: Stage) -> None:
        await stage.until(lambda: not stage.commands.are_running, "the commands end")


class AwaitRun(AtAgent):
    """A machine begins to run the last deployment, unless the commands end first."""

    async def take(self, stage: Stage) -> None:
        def has_begun() -> bool:
            runs = stage.history.runs_of(stage.history.deployments[-1])
            return any(run.machine.name == self.name for run in runs)

        await stage.until(lambda: not stage.commands.are_running or has_begun(), "a turn begins")


class KillCommands(Step):
    """The running commands get SIGKILL."""

    def is_possible(self, stage: Stage) -> bool:
        return stage.commands.are_running

    async def take(self, stage: Stage) -> None:
        await stage.commands.kill()


@dataclass(frozen=True)
class Resume(Step):
    """The last unfinished rollout is resumed, with the higher ``-max-failures`` that it has printed.

    If `bare`, the command has no other flags but ``-batch`` and ``-id``.
    """

    at: str = ANCHOR
    bare: bool = False

    def is_possible(self, stage: Stage) -> bool:
        # An agent that cannot learn of the rollout would rightly begin another under its ID.
        is_informed = stage.can_answer(self.at) and not stage.history.is_cut(stage.fleet.now)
        return is_informed and bool(_unfinished(stage)) and not stage.commands.are_running

    async def take(self, stage: Stage) -> None:
        rollout = _unfinished(stage)[-1]
        flags = rollout.flags
        if self.bare:
            flags = Flags(flags.version, batch=flags.batch)
        advised = max(one.advised_limit for one in stage.history.commands_of(rollout))
        if advised > rollout.flags.max_failures:
            flags = replace(flags, max_failures=advised)
        stage.commands.start(rollout, flags, self.at)


def _unfinished(stage: Stage) -> list[Deployment]:
    return [one for one in stage.history.deployments if one.is_unfinished and one.addressed]


@dataclass(frozen=True)
class Repeat(Step):
    """The last command that began a deployment of `version` is run again, with its ID and flags."""

    version: str
    at: str = ANCHOR
    retries_failed: bool = False

    def is_possible(self, stage: Stage) -> bool:
        is_informed = stage.can_answer(self.at) and not stage.history.is_cut(stage.fleet.now)
        return is_informed and self._event(stage) is not None

    async def take(self, stage: Stage) -> None:
        if event := self._event(stage):
            stage.covered["-retry-failed"] += self.retries_failed
            stage.commands.start(
                event, event.flags, self.at, is_unchanged=True, retries_failed=self.retries_failed
            )

    def _event(self, stage: Stage) -> Deployment | None:
        """Find the deployment, unless its command still runs, or its ID would rightly fire anew."""
        history = stage.history
        for event in reversed(history.deployments):
            if event.flags.version == self.version:
                is_known = event.flags.batch or self.retries_failed or _is_recent(stage, event)
                has_ended = history.commands_of(event)[-1].ended_at <= stage.fleet.now
                return event if event.ltime and is_known and has_ended else None
        return None


def _is_recent(stage: Stage, event: Deployment) -> bool:
    """Whether the logs are not yet about to drop an event."""
    retention: float = stage.fleet.settings["event_retention"]
    return event.began_at > stage.fleet.now - retention + NEWS_TIME


@dataclass(frozen=True)
class ReuseId(Step):
    """The last command is repeated with its ID, but with another selector or version.

    That must change nothing, if it fired a single event that is still in its agent's log.
    """

    to: str = ""
    version: str = ""

    def is_possible(self, stage: Stage) -> bool:
        last = stage.history.deployments[-1:]
        return any(not one.flags.batch and stage.commands.logged_time(one) for one in last)

    async def take(self, stage: Stage) -> None:
        event = stage.history.deployments[-1]
        flags = replace(event.flags, to=self.to, version=self.version or event.flags.version)
        stage.commands.start(event, flags, event.agent)


@dataclass(frozen=True)
class Retry(AtAgent):
    """The command that retained `version` by a single event is repeated at this agent."""

    version: str

    def is_possible(self, stage: Stage) -> bool:
        is_informed = super().is_possible(stage) and not stage.history.is_cut(stage.fleet.now)
        return is_informed and self._event(stage) is not None

    async def take(self, stage: Stage) -> None:
        if event := self._event(stage):
            await stage.commands.start(event, event.flags, self.name)

    def _event(self, stage: Stage) -> Deployment | None:
        """Find the event, unless the logs are about to drop it. Its ID then rightly fires anew."""
        for event in stage.history.deployments:
            is_wanted = event.flags.version == self.version and event.flags.retain
            if is_wanted and _is_recent(stage, event) and stage.commands.logged_time(event):
                return event
        return None


@dataclass(frozen=True)
class Forget(AtAgent):
    """``gossip event -forget`` with the selector `to`."""

    to: str = ""

    async def take(self, stage: Stage) -> None:
        stage.covered["forgotten event"] += await stage.commands.forget(self.name, self.to)


@dataclass(frozen=True)
class Maintain(AtAgent):
    """``gossip maint``."""

    enable: bool = True

    async def take(self, stage: Stage) -> None:
        stage.history.change(self.name, stage.fleet.now, in_maintenance=self.enable)
        await stage.fleet.request(self.name, "PUT", f"/v1/agent/maintenance?enable={self.enable}")


@dataclass(frozen=True)
class Retag(AtAgent):
    """A machine moves to another application."""

    app: str

    async def take(self, stage: Stage) -> None:
        await stage.configure(self.name, app=self.app)


class CheckUnits(Step):
    """From now on, each machine with a check asks the supervisor as well as the application."""

    async def take(self, stage: Stage) -> None:
        await stage.software.check_units()


class Leave(AtAgent):
    """``gossip leave``. Only with ``expect_back`` can the others tell it from a shutdown."""

    def is_possible(self, stage: Stage) -> bool:
        return super().is_possible(stage) and _may_retire(stage, self.name)

    async def take(self, stage: Stage) -> None:
        is_retired = stage.fleet.record.plan.expects_back
        stage.history.change(self.name, stage.fleet.now, stays_off=True, is_retired=is_retired)
        await stage.fleet.stop(self.name, for_good=True)


@dataclass(frozen=True)
class Retire(Step):
    """``gossip force-leave``, for a machine that all agents know to be gone."""

    name: str
    prune: bool = False

    def is_possible(self, stage: Stage) -> bool:
        machine = stage.history.machines.get(self.name)
        if machine is None or self.name in stage.fleet.running:
            return False
        delay = stage.history.verdict_time if machine.status is Status.DEAD else NEWS_TIME
        return machine.since < stage.fleet.now - delay and _may_retire(stage, self.name)

    async def take(self, stage: Stage) -> None:
        stage.history.change(self.name, stage.fleet.now, stays_off=True, is_retired=True)
        await stage.fleet.force_leave(self.name, at=ANCHOR, prune=self.prune)


def _may_retire(stage: Stage, name: str) -> bool:
    """Whether a machine may leave or be forced to leave now. `ANCHOR` never may.

    Every other machine must be up or retired, and the network must not be cut. All then hear of
    the leave, which matters because the model does not track who knows of it.
    """
    others = (one for one in stage.history.machines.values() if one.name != name)
    are_present = all(one.is_retired or stage.is_up(one.name) for one in others)
    return name != ANCHOR and are_present and not stage.history.is_cut(stage.fleet.now)


class Rotate(Step):
    """The key is rotated. Each machine that is away gets the new one, and loses its keyring."""

    def is_possible(self, stage: Stage) -> bool:
        history = stage.history
        now = stage.fleet.now
        steady = history.steady(history.horizon(now))
        is_ready = sum(one.status is not Status.DEAD for one in steady) == len(history.machines)
        is_sound = not (history.is_cut(now) or stage.fleet.disks.full)
        has_key = "encrypt" in stage.fleet.settings
        return has_key and is_ready and is_sound and ANCHOR in stage.fleet.running

    async def take(self, stage: Stage) -> None:
        fleet = stage.fleet
        old = fleet.settings["encrypt"]
        new = fleet.settings["encrypt"] = b64encode(os.urandom(32)).decode()
        for method, key in (("POST", new), ("PUT", new), ("DELETE", old)):
            body = json.dumps({"Key": key}).encode()
            status, answer = await fleet.request(ANCHOR, method, "/v1/operator/keyring", body)
            if status != 200:
                stage.violations.append(f"D10 {method} of a key: {status} {answer!r}")
        for name in sorted(stage.history.machines.keys() - fleet.running):
            stage.retention.allow_loss(name)
            stage.history.moved_at[name] = fleet.now
            (fleet.disks.folder(name) / "serf/local.keyring").unlink(missing_ok=True)


@dataclass(frozen=True)
class SetHandler(AtAgent):
    """A handler is added, changed or removed."""

    handler: Handler

    async def take(self, stage: Stage) -> None:
        await stage.configure(self.name, handler=self.handler)
