"""Plays written stories about whole agents in which days pass."""

import asyncio
import json
from contextlib import contextmanager

from tests.agent.deployments.history import Flags, Machine
from tests.agent.deployments.machines import Days
from tests.agent.deployments.people import AwaitCommands
from tests.agent.deployments.stage import Stage
from tests.agent.deployments.story import new_fleet
from tests.agent.incidents.plan import Plan
from tests.agent.incidents.record import REAPED_AFTER, Record


@contextmanager
def long_story(size=3, *, settings=(), **machine):
    """Yield a calm pool of ``m0``, ``m1`` and so on, with ``expect_back`` of a minute."""
    names = tuple(f"m{number}" for number in range(size))
    record = Record(Plan(1, names, (), expects_back=True))
    with new_fleet(record) as fleet:
        fleet.reap_timeout = REAPED_AFTER
        fleet.settings.update(settings)
        stage = Stage(fleet)
        with stage.software.simulated(), asyncio.Runner(loop_factory=lambda: fleet.loop) as runner:
            pool = Pool(stage, runner.run)
            pool.run(fleet.listen())
            try:
                pool.add(*names, **machine)
                yield pool
            finally:
                pool.run(fleet.close())
    assert (record.errors, stage.violations) == ([], [])


class Pool:
    """Each action returns when its news has spread. Time stands still between actions."""

    def __init__(self, stage, run):
        self.stage = stage
        self.fleet = stage.fleet
        self.run = run

    def wait(self, seconds):
        self.run(asyncio.sleep(seconds))

    def take(self, step):
        self.run(step.take(self.stage))

    def days(self, days, **options):
        self.take(Days(days, **options))

    def add(self, *names, check="none", **machine):
        self._each(names, lambda name: self.stage.add(Machine(name, check=check, **machine)))

    def start(self, *names):
        self._each(names, self.fleet.start)

    def stop(self, *names, **options):
        self._each(names, lambda name: self.fleet.stop(name, **options))

    def restart(self, *names):
        for name in names:
            self.stop(name)
            self.start(name)

    def cut_power(self, *names):
        self._each(names, lambda name: self.fleet.kill(name, power=True))
        self.wait(30)

    def force_leave(self, name, *, prune=False):
        self._each([name], lambda name: self.fleet.force_leave(name, at="m0", prune=prune))

    def _each(self, names, action):
        for name in names:
            self.run(action(name))
        self.wait(6)

    def deploy(self, version, at="m0", **flags):
        """Return the exit status."""
        self.run(self.stage.commands.deploy(Flags(version, **flags), at))
        self.take(AwaitCommands())
        return self.stage.history.commands[-1].status

    def resume(self, at):
        """Repeat the last command with its ID, and return the exit status."""
        last = self.stage.history.deployments[-1]

        async def command():
            await self.stage.commands.start(last, last.flags, at)

        self.run(command())
        return self.stage.history.commands[-1].status

    def get(self, name, path):
        return json.loads(self.run(self.fleet.request(name, "GET", path))[1])

    def wrong(self, at):
        """Return the state of each member that ``gossip receipts`` objects to."""
        answer = self.run(self.stage.commands.receipts(at, ""))
        wrong = {name: one["State"] for name, one in answer["Members"].items() if not one["Right"]}
        assert answer["Complete"] is not bool(wrong)
        return wrong

    def versions(self, name):
        return [run.version for run in self.stage.history.runs if run.machine.name == name]

    def told(self):
        """Wait for what is due, and return the notifications since the last call."""
        self.wait(100)
        inbox, self.fleet.inbox = self.fleet.inbox, []
        return [" ".join([one.kind, *one.members, one.ending or "open"]) for one in inbox]
