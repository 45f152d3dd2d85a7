"""Finds out which members this agent can reach right now, and why it cannot reach the others.

The member list does not say that. An agent that is cut off needs minutes to declare everybody
failed, and only the few agents that happened to probe a member know how the probe failed.
So an agent with a failure to explain pings over TCP itself. The results change no status.
"""

import asyncio
from dataclasses import replace
from math import inf
from typing import NamedTuple
lazy from collections.abc import Callable, Sequence

from agent.monitoring.conclusions import MACHINE_ANSWERS
from gossip.errors import GossipError
from gossip.swim.evidence import Probe, State, Tcp
from gossip.system.machine import machine_of
lazy from agent.monitoring.incidents.schedule import Schedule
lazy from gossip.aio import Cluster
lazy from gossip.swim.evidence import Change
lazy from gossip.system.tasks import Tasks

__all__ = ["MAX_FAILED", "TIMEOUT", "PingRollCall", "Roll"]

TIMEOUT = 2.0
"""Seconds for one ping. A failure settles for longer, so a roll call does not delay its incident."""
INTERVAL = 5.0
"""Seconds between two roll calls, unless there is a new failure."""
BATCH = 16
"""Live members that are pinged at a time. If most of them answer, no more are pinged."""
MAX_CALLED = 96
"""Live members per roll call."""
FEW = 0.25
"""The share of a sample that is too small to matter."""
MAX_FAILED = 8
"""Failed members per roll call."""
MAX_WITNESSES = 64
"""Agents that ping one failed member. It may only be overloaded, and more would keep it down."""


class Roll(NamedTuple):
    """The result of a roll call that began `at` this monotonic time.

    Attributes:
        results: how each ping failed, or None if the member answered.
        silent: the members that count as alive or suspect, but whose machines seem out of reach.
    """

    at: float
    results: dict[str, Tcp | None]
    silent: frozenset[str]


class PingRollCall:
    """Runs one roll call at a time in `tasks`, and then calls `on_done`."""

    def __init__(self, cluster: Cluster, tasks: Tasks, on_done: Callable[[], None]) -> None:
        self.last = Roll(-inf, {}, frozenset())
        self.is_running = False
        self._cluster = cluster
        self._tasks = tasks
        self._on_done = on_done
        self._dice = machine_of(cluster.config.name).dice()
        self._examined = 0  # the number of the newest failure that a roll call has covered

    def follow(self, failures: Sequence[Change], schedule: Schedule) -> None:
        """Begin a roll call if these unexplained failures, or the suspicions, need one."""
        if self.is_running:
            return
        suspects = self._cluster.suspects()
        cases = (self._cluster.case_of(name) for name in suspects)
        has_own_doubt = any(case and case.probe for case in cases)
        may_be_cut = len(failures) + len(suspects) > 1 and (has_own_doubt or bool(failures))
        newest = max((change.number for change in failures), default=0)
        is_new = newest > self._examined
        if is_new or (may_be_cut and not schedule.waits_until(self.last.at + INTERVAL)):
            self._examined = max(self._examined, newest)
            self.is_running = True
            names = [change.member for change in failures]
            self._tasks.spawn(self._run(names, schedule.now, asks_all=may_be_cut))

    def answered(self, failure: Change) -> bool:
        """Tell whether a member has answered since it failed. The pool will soon have it back."""
        result = self.last.results.get(failure.member, Tcp.UNTRIED)
        return result is None and self.last.at >= failure.at

    def with_evidence(self, failure: Change) -> Change:
        """Add what this agent has learned since the verdict."""
        name = failure.member
        if failure.is_old_failure:
            failure = replace(failure, incarnation=self._cluster.failed_incarnation(name))
        if failure.probe:
            return failure
        if (case := self._cluster.case_of(name)) and case.probe:
            return replace(failure, probe=case.probe)
        if self.last.at >= failure.at and (tcp := self.last.results.get(name)):
            return replace(failure, probe=Probe(TIMEOUT, tcp))
        return failure

    async def _run(self, failed: list[str], at: float, *, asks_all: bool) -> None:
        cluster = self._cluster
        last = cluster.last_changes()
        count = min(len(failed), MAX_FAILED, MAX_WITNESSES * len(failed) // len(last))
        alive: list[str] = []
        silent: set[str] = set()
        if asks_all:
            alive = [name for name, change in last.items() if change.after is State.ALIVE]
            alive = [name for name in alive if name != cluster.config.name]
            self._dice.shuffle(alive)
            silent.update(cluster.suspects())  # connections would slow down one that is overloaded
        try:
            of_failed, of_alive = await asyncio.gather(
                cluster.ping(self._dice.sample(failed, count), TIMEOUT), self._ping_alive(alive)
            )
        except GossipError:  # the pool is closed
            return
        unreached = _unreached(of_alive)
        silent.update(unreached)
        if len(unreached) > (1 - FEW) * len(of_alive):  # then the sample speaks for the rest
            silent.update(alive[len(of_alive) :])
        self.last = Roll(at, of_failed | of_alive, frozenset(silent))
        self.is_running = False
        self._on_done()

    async def _ping_alive(self, names: list[str]) -> dict[str, Tcp | None]:
        results: dict[str, Tcp | None] = {}
        for start in range(0, min(len(names), MAX_CALLED), BATCH):
            results |= await self._cluster.ping(names[start : start + BATCH], TIMEOUT)
            if len(_unreached(results)) < FEW * len(results):
                break
        return results


def _unreached(results: dict[str, Tcp | None]) -> list[str]:
    return [name for name, tcp in results.items() if tcp and tcp not in MACHINE_ANSWERS]
