"""What the steps of a story act on, and the calm in which the story is judged."""

import asyncio
from collections import Counter
from dataclasses import replace
from math import inf
from typing import Any
lazy from collections.abc import Callable

from gossip.events import MemberStatus
from tests.agent.deployments.commands import Commands, flag_for
from tests.agent.deployments.debts import Debt, debts_of, is_open
from tests.agent.deployments.expected import Expectation
from tests.agent.deployments.history import ANCHOR, Flags, History
from tests.agent.deployments.retention import Retention
from tests.agent.deployments.rules import judge_calm, judge_receipts
from tests.agent.deployments.software import Software
from tests.agent.deployments.verdict import Verdict
from tests.agent.incidents.fleet import EXPECT_BACK
from tests.agent.incidents.record import Status
lazy from tests.agent.deployments.history import Machine
lazy from tests.agent.incidents.fleet import Fleet

__all__ = ["EXCHANGE_INTERVAL", "Stage"]

EXCHANGE_INTERVAL = 10.0
"""Seconds between two push/pulls, and between two attempts to join or reconnect."""
CALM = 2 * EXCHANGE_INTERVAL
"""Seconds from the moment when all agents see each other until the rules are due."""
PATIENCE = 300.0
"""Seconds after which something that must happen is taken to hang, beyond any grace."""


class Stage:
    """A fleet with its software, its operators and its history.

    Attributes:
        violations: each begins with the number of its rule.
        covered: how often each situation came about.
    """

    def __init__(self, fleet: Fleet, grace: float = 0.0) -> None:
        self.fleet = fleet
        self.history = History(grace)
        self.retention = Retention()
        self.software = Software(fleet, self.history)
        self.commands = Commands(fleet, self.history, self.retention)
        self.violations: list[str] = []
        self.covered: Counter[str] = Counter()
        self._debts: list[Debt] = []
        fleet.on_status = self._note_status

    async def add(self, machine: Machine) -> None:
        """Start a machine with an empty disk."""
        now = self.fleet.now
        self.history.states[machine.name].append(replace(machine, born_at=now, since=now))
        self.retention.allow_loss(machine.name)
        self.software.install(self.history.machines[machine.name])
        self.fleet.disks.wipe(machine.name)
        await self.fleet.start(machine.name)

    async def configure(self, name: str, **changes: Any) -> None:
        """Change fields of a running `Machine`, and reload its agent."""
        self.history.change(name, self.fleet.now, **changes)
        self.software.configure(name)
        await self.fleet.reload(name)

    def is_up(self, name: str) -> bool:
        """Whether an agent runs, and its version has not begun to stop it."""
        return self.can_answer(name) and self.history.machines[name].status is Status.UP

    def can_answer(self, name: str) -> bool:
        """Whether an agent has been started, and is not paused."""
        return name in self.fleet.running and not self.fleet.loop.machines[name].paused

    def wake(self) -> None:
        """End all pauses."""
        for silence in self.history.silences:
            if silence.ended_at > self.fleet.now:
                silence.ended_at = self.fleet.now
                self.fleet.loop.machines[silence.name].resume()

    def is_idle(self) -> bool:
        """Whether no handler has run in the last second."""
        return all(run.ended_at < self.fleet.now - 1 for run in self.history.runs)

    def note_cut(self) -> None:
        """Expect no news to spread until the next calm."""
        self.history.cuts.append(self.fleet.now)

    async def until(self, condition: Callable[[], bool], what: str) -> None:
        """Wait for something that must happen."""
        deadline = self.fleet.now + PATIENCE + self.history.grace
        while not condition():
            if self.fleet.now > deadline:
                self.violations.append(f"D4 waited in vain until {what}")
                return
            await asyncio.sleep(0.25)

    async def calm(self) -> None:
        """End all faults, let commands and handlers finish, and judge."""
        fleet = self.fleet
        fleet.loop.network.mend("partition")
        self.wake()
        fleet.disks.full.clear()
        self.software.down_until.clear()
        self.software.may_halt = False
        await self.until(lambda: not self.software.is_halting, "the machines have stopped")
        for name, machine in self.history.machines.items():
            if name in fleet.running:
                continue
            # A lone agent would first wait for its pool.
            if machine.stays_off and name != ANCHOR and len(fleet.running) > 1:
                self.retention.allow_loss(name)
                self.covered[f"{machine.status} during a calm"] += 1
            else:
                await fleet.start(name)
        await self.until(lambda: not self.commands.are_running, "the commands end")
        await self.until(self.is_whole, "the agents see each other")
        await asyncio.sleep(CALM)
        await self.until(self.is_idle, "the handlers end")
        listed = {name: await self.commands.retained(name) for name in fleet.running}
        self.violations += self.retention.settle(listed, fleet.now)
        self.violations += judge_calm(self.history, self.retention)
        apps = sorted({one.app for one in self.history.machines.values()})
        for selector in ("", *apps, *fleet.running):
            await self._check_receipts(selector)
            await self._check_expectation(selector)
        self._debts += debts_of(self.history)
        self.history.calms.append(fleet.now)
        self.software.may_halt = True

    async def judge_debts(self) -> None:
        """After the last calm, give each handler a run in which it can be told of its losses."""
        self.covered["owed, but not run"] += bool(self._debts)
        if any(is_open(self.history, debt) for debt in self._debts):
            await self.commands.deploy(Flags("last"), ANCHOR)
            await self.until(lambda: not self.commands.are_running, "the commands end")
        unpaid = (str(debt) for debt in self._debts if is_open(self.history, debt))
        self.violations += dict.fromkeys(unpaid)

    async def _check_receipts(self, selector: str) -> None:
        fleet = self.fleet
        answer = await self.commands.receipts(self._asked_agent(), selector)
        overdue_at = fleet.now - EXPECT_BACK if fleet.record.plan.expects_back else -inf
        truth = Verdict(self.history, self.retention.retained, selector, overdue_at, fleet.now)
        if any(fleet.clock_errors.values()) and "made before it" in answer.get("Reason", ""):
            truth.is_correct = False  # the manual allows this false alarm after a clock has jumped
        self._compare(answer, truth, "receipts", flag_for(selector))

    async def _check_expectation(self, selector: str) -> None:
        """Ask for the version that a selected member ran last, which is the likeliest to pass."""
        fleet = self.fleet
        runs = (run for run in reversed(self.history.runs) if run.machine.matches(selector))
        version = next((run.version for run in runs), "v1")
        asked_at = fleet.now
        answer = await self.commands.receipts(self._asked_agent(), selector, version)
        expects_back = fleet.record.plan.expects_back
        truth = Expectation(
            self.history, selector, version, asked_at, fleet.now, expects_back=expects_back
        )
        self._compare(answer, truth, "-expect", [version, *flag_for(selector)])

    def _asked_agent(self) -> str:
        running = self.fleet.running
        return running[(self.fleet.loop.seed + len(self.history.calms)) % len(running)]

    def _compare(
        self, answer: Any, truth: Verdict | Expectation, kind: str, arguments: list[str]
    ) -> None:
        fleet = self.fleet
        command = " ".join([kind, *arguments, "at", self._asked_agent()])
        if violations := list(judge_receipts(answer, truth, command)):
            self.violations += violations
            for name, member in answer["Members"].items():
                facts = member["State"], member.get("ID", "")[:4], member.get("Problem", "")
                fleet.note(f"  {command}: {name} {' '.join(facts)}")
        status = "0" if truth.is_correct else "2" if truth.problem else "0 or 2"
        self.covered[f"{kind} must give {status}"] += 1

    def is_whole(self) -> bool:
        """Whether each running agent lists exactly the running ones as alive."""
        for name in self.fleet.running:
            members = self.fleet.monitor(name).agent.cluster.members()
            alive = sorted(one.name for one in members if one.status is MemberStatus.ALIVE)
            if alive != self.fleet.running:
                return False
        return True

    def _note_status(self, name: str, status: Status) -> None:
        fleet = self.fleet
        if status is Status.UP:
            self.history.change(name, fleet.now, status=status, is_retired=False, stays_off=False)
            self.software.note_start(name)
        else:
            self.history.change(name, fleet.now, status=status)
        if status is Status.UP and name in fleet.disks.full:
            fleet.disks.full.remove(name)  # somebody makes room before the start
        elif name in fleet.disks.full:
            self.history.damaged[name].append(fleet.now)
        if status is not Status.UP and set(fleet.running) & set(fleet.record.plan.names) <= {name}:
            self.note_cut()  # no seed is left
