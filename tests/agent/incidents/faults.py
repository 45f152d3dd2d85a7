"""Carries out a plan. Each fault begins, lasts (perhaps with a twist), ends, and leaves a calm."""

import asyncio
from functools import partial
from math import inf
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
lazy from collections.abc import Awaitable, Callable, Sequence

from simulations.virtual import VirtualLoop
from tests.agent.incidents.applications import Applications
from tests.agent.incidents.fleet import EXPECT_BACK, RECEIVER, Fleet
from tests.agent.incidents.plan import CUTS, Ending, Kind, Twist
from tests.agent.incidents.record import DAY, REAPED_AFTER, Episode, Record
lazy from tests.agent.incidents.plan import Fault, Plan

__all__ = ["make_fault", "run"]

WARM_UP = 15.0
"""Seconds in which the pool forms."""
CALM = 65.0
"""Seconds after a fault at least. Three faults of one member are then no flapping."""
QUIET = 30.0
"""Seconds without a message that end the calm."""
MAX_CALM = 420.0
"""Seconds that the calm lasts while an incident is open. Flapping ends after five minutes."""
REJOIN_TIME = 45.0
"""Seconds after a restart of the whole pool in which a member may come back unreported."""
MAINTENANCE = 60.0
LOSS = 0.2
_CUT = "fault"


def run(plan: Plan) -> Record:
    """Run a plan on a loop of its own. The same plan gives the same record."""
    record = Record(plan)
    loop = VirtualLoop(plan.seed, limit=3600.0 * len(plan.faults))
    with TemporaryDirectory(prefix="gossip-incidents-") as folder:
        fleet = Fleet(loop, record, Path(folder))
        if any(one.days_before or one.days_off or one.days_down for one in plan.faults):
            fleet.reap_timeout = REAPED_AFTER
        with fleet.simulated(), asyncio.Runner(loop_factory=lambda: loop) as runner:
            runner.run(_run(fleet, plan))
    return record


async def _run(fleet: Fleet, plan: Plan) -> None:
    rng = Random(f"faults {plan.seed}")
    applications = Applications(fleet) if plan.report_delay else None
    await fleet.listen()
    try:
        for name in plan.names:
            await fleet.start(name)
            if applications:
                await applications.install(name)
            await asyncio.sleep(rng.random())
        await asyncio.sleep(WARM_UP)
        await fleet.read_histories()  # the first joins are true
        for fault in plan.faults:
            await fleet.pass_days(fault.days_before)
            if applications:
                await applications.fail_around(fault, partial(make_fault, fleet, fault, rng))
            else:
                await make_fault(fleet, fault, rng)
            for episode in fleet.record.episodes[-1:]:
                episode.histories = await fleet.read_histories()
    finally:
        await fleet.close()


async def make_fault(fleet: Fleet, fault: Fault, rng: Random) -> None:
    """Make a fault in a calm fleet, repair it, and wait for the last message about it."""
    await _Round(fleet, fault, rng).run()


class _Round:
    """Makes one fault, and records its episode."""

    def __init__(self, fleet: Fleet, fault: Fault, rng: Random) -> None:
        self._fleet = fleet
        self._fault = fault
        self._rng = rng
        self._plan = fleet.record.plan
        self._network = fleet.loop.network
        self._others = [name for name in self._plan.names if name not in fault.members]
        self._episode = Episode(fault, began_at=fleet.now, due_at=fleet.now)
        self._down_at = fleet.now  # when the victims last stopped
        self._slow_boots = {one.member: one for one in fault.slow_boots}  # still to come
        self._behind: dict[str, float] = {}  # the clocks that are still to be corrected

    async def run(self) -> None:
        fleet = self._fleet
        fault = self._fault
        episode = self._episode
        fleet.record.episodes.append(episode)
        episode.clock_errors.append((-inf, dict(fleet.clock_errors)))
        muted = ", without the receiver" if fault.is_muted else ""
        fleet.note(f"FAULT {fault.kind} [{' '.join(fault.members)}]{muted}")
        await self._begin()
        await asyncio.gather(asyncio.sleep(fault.seconds), self._twist())
        episode.ended_at = fleet.now
        if fault.ending is not Ending.RETURNED:
            await self._abandon()
        await fleet.pass_days(fault.days_down)
        if fault.ending is Ending.RETURNED:
            episode.ended_at = fleet.now
        fleet.note("REPAIR")
        await self._repair()
        episode.whole_at = fleet.now
        await self._calm()
        for name in list(self._behind):
            self._correct_clock(name)
        episode.messages = fleet.inbox
        fleet.inbox = []

    async def _begin(self) -> None:
        fleet = self._fleet
        fault = self._fault
        match fault.kind:
            case Kind.KILL | Kind.POWER | Kind.RACK:
                for name in fault.members:
                    await fleet.kill(name, power=fault.kind is not Kind.KILL)
                    self._episode.killed_at[name] = fleet.now
            case Kind.PAUSE:
                fleet.loop.machines[fault.members[0]].pause()
            case Kind.CRASH_LOOP:
                await self._crash_repeatedly(fault.members[0])
            case Kind.ROLLING:
                await self._restart_in_turn()
            case Kind.STOP:
                self._episode.due_at += EXPECT_BACK
                await fleet.stop(fault.members[0])
            case Kind.MAINTENANCE:
                self._episode.due_at += MAINTENANCE
                await fleet.announce_maintenance(fault.members[0], MAINTENANCE)
                await asyncio.sleep(self._rng.uniform(1, 5))
                await fleet.kill(fault.members[0], power=True)
            case Kind.BLACKOUT | Kind.SHUTDOWN:
                await self._restart_pool()
            case Kind.LONE_START:
                await self._boot_into_firewall(fault.members[0])
            case _:
                self._break_network()

    async def _boot_into_firewall(self, name: str) -> None:
        if self._plan.expects_back:
            self._episode.due_at += EXPECT_BACK
            await self._fleet.stop(name)
        else:  # after a plain leave, nobody would wait for anybody
            await self._fleet.kill(name, power=True)
        self._break_network()
        await self._start(name)

    def _break_network(self) -> None:
        network = self._network
        side = set(self._fault.members)
        if self._fault.kind is Kind.LOSS:
            network.weather.loss = LOSS
        elif self._fault.kind is Kind.LINK:
            network.cut(_CUT, lambda a, b: {a.name, b.name} == side)
        elif self._fault.kind is Kind.SWITCH:
            network.cut(_CUT, lambda a, b: a is not b)
        elif self._fault.is_muted:
            network.partition(_CUT, [side])
        else:
            network.cut(
                _CUT,
                lambda a, b: (
                    (a.name in side) != (b.name in side) and RECEIVER not in {a.name, b.name}
                ),
            )

    async def _crash_repeatedly(self, name: str) -> None:
        fleet = self._fleet
        for _ in range(self._rng.randint(3, 6)):
            killed_at = fleet.now
            await fleet.kill(name)
            await asyncio.sleep(self._rng.uniform(10, 20))
            await self._start(name)
            self._episode.crashes.append((killed_at, fleet.now))
            await asyncio.sleep(self._rng.uniform(2, 8))
        # Each crash may be over before it is told. Only the last one has to be.
        self._episode.due_at = fleet.now
        self._down_at = fleet.now
        await fleet.kill(name)

    async def _restart(self, name: str) -> None:
        await self._fleet.stop(name)
        await asyncio.sleep(self._rng.uniform(0.5, 3))
        await self._start(name)
        self._episode.restarts[name] = self._fleet.now

    async def _restart_in_turn(self) -> None:
        for name in self._fault.members:
            await self._restart(name)
            await asyncio.sleep(self._rng.uniform(1, 5))

    async def _restart_pool(self) -> None:
        fleet = self._fleet
        if self._fault.kind is Kind.BLACKOUT:
            for name in self._plan.names:
                await fleet.kill(name, power=True)
            await asyncio.sleep(self._rng.uniform(5, 40))
        else:
            await self._spread(fleet.stop, self._plan.names)
            await asyncio.sleep(self._rng.uniform(5, 20))  # all are back within EXPECT_BACK
        if self._fault.days_off:
            await fleet.pass_days(self._fault.days_off)
            self._down_at = fleet.now  # agents count from their start
        # One slow clock boots last: what it dates at its start then looks new to all the others.
        last = [name for name in self._others if name in self._slow_boots][:1]
        await self._spread(self._start, [name for name in self._others if name not in last])
        for name in last:
            await asyncio.sleep(self._rng.uniform(0, 5))
            await self._start(name)
        self._episode.due_at = max(fleet.now + REJOIN_TIME, self._down_at + EXPECT_BACK)

    async def _spread(self, action: Callable[[str], Awaitable[None]], names: Sequence[str]) -> None:
        """Act on members in a random order, almost at once or within some seconds."""
        seconds = self._rng.choice((0.5, 10))

        async def act(name: str) -> None:
            await asyncio.sleep(self._rng.uniform(0, seconds))
            await action(name)

        await asyncio.gather(*map(act, names))

    async def _twist(self) -> None:
        rng = self._rng
        twist = self._fault.twist
        await asyncio.sleep(rng.uniform(0, self._fault.seconds))
        if twist is Twist.RESTART:
            await self._restart(
                rng.choice([one for one in self._others if one != self._plan.server])
            )
        elif twist is not Twist.NONE:
            names = self._plan.names if twist is Twist.CLOCKS else (rng.choice(self._plan.names),)
            self._set_clocks(names, rng.choice((-3600, -300, 300, 3600)))

    async def _start(self, name: str) -> None:
        fleet = self._fleet
        if boot := self._slow_boots.pop(name, None):
            self._behind[name] = boot.behind or fleet.now - self._episode.began_at
            self._set_clocks([name], -self._behind[name])
            fleet.loop.call_later(boot.corrected_after, self._correct_clock, name)
        await fleet.start(name)

    def _correct_clock(self, name: str) -> None:
        if name in self._behind:
            self._set_clocks([name], self._behind.pop(name))

    def _set_clocks(self, names: Sequence[str], step: float) -> None:
        fleet = self._fleet
        fleet.note(f"the clock of {' '.join(names)} is set by {step:+.0f} s")
        for name in names:
            fleet.clock_errors[name] += step
        self._episode.clock_errors.append((fleet.now, dict(fleet.clock_errors)))

    async def _abandon(self) -> None:
        """Remove the victims or let them be reaped, and leave time for the message."""
        fleet = self._fleet
        if self._fault.ending is Ending.REMOVED:
            at = self._rng.choice(self._others)
            prune = self._rng.random() < 0.3
            await asyncio.gather(
                *(fleet.force_leave(name, at=at, prune=prune) for name in self._fault.members)
            )
        else:
            self._episode.ended_at = self._down_at + fleet.reap_timeout
            if fleet.reap_timeout > DAY:  # stop short, so that the reaping is not a hop late
                await fleet.pass_days((self._episode.ended_at - CALM - fleet.now) / DAY)
            await asyncio.sleep(self._episode.due_at + fleet.reap_timeout - fleet.now)
            fleet.note("reaping is due")
        await asyncio.sleep(CALM)

    async def _repair(self) -> None:
        fault = self._fault
        if fault.kind in {*CUTS, Kind.LINK, Kind.LOSS}:
            self._network.mend(_CUT)
            self._network.weather.loss = 0.0
        elif fault.kind is Kind.PAUSE:
            self._fleet.loop.machines[fault.members[0]].resume()
        elif fault.kind is not Kind.ROLLING:
            for name in fault.members:
                await self._start(name)
        if fault.kind is Kind.MAINTENANCE and self._plan.report_delay:
            # It would excuse all later failures. An earlier end would cut the hold short.
            await asyncio.sleep(self._episode.due_at - self._fleet.now)
            await self._fleet.end_maintenance(fault.members[0])

    async def _calm(self) -> None:
        fleet = self._fleet
        deadline = fleet.now + MAX_CALM
        # A sender's backoff grows to about the time for which it could not reach the receiver.
        await asyncio.sleep(CALM + (self._fault.seconds if self._fault.is_muted else 0))
        while fleet.now < deadline:
            last = {one.id: one for one in fleet.inbox}.values()
            is_quiet = fleet.now - max((one.at for one in last), default=-inf) >= QUIET
            if is_quiet and not any(one.is_open for one in last):
                return
            await asyncio.sleep(5)
