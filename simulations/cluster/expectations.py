"""Decide the ``expect`` and ``run`` steps of a plan on real processes."""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections import defaultdict
from typing import TYPE_CHECKING

from simulations.cluster.results.outcomes import Claim, Verdict
from simulations.local.agent import ALIVE, FAILED, LEFT
from simulations.local.program import Program

if TYPE_CHECKING:
    from simulations.cluster.observe import Observer
    from simulations.cluster.pool import Host, Pool
    from simulations.cluster.results.record import Record
    from simulations.plans.plan import Plan, Step

__all__ = ["Expectations"]

RETRY_INTERVAL = 0.25
"""Seconds from the end of a command to its next try."""
TRY_WITHIN = 10.0
"""Seconds that a try may take at least, unless ``within`` limits it."""
HANGS_AFTER = 2.0
"""A try that is cut off after fewer seconds says less than the failure before it."""
MAX_PREPARED = 4
"""Keepers on each node that are started before the first step."""


class Expectations:
    """Runs ``expect`` and ``run`` steps and adds their verdicts to `record`. Always call `close`."""

    def __init__(
        self, plan: Plan, pool: Pool, observer: Observer, record: Record, seed: int
    ) -> None:
        self._plan = plan
        self._pool = pool
        self._observer = observer
        self._record = record
        self._rng = random.Random(f"claims {seed}")  # adding one must not change the plan's faults
        self._forking = asyncio.Semaphore(2)  # many forks at once would delay other steps
        self._all: list[Program] = []
        self._idle: defaultdict[str, list[Program]] = defaultdict(list)

    async def prepare(self) -> None:
        """Start the keepers that each node will probably need, so that commands start on time."""
        steps: defaultdict[Host, list[Step]] = defaultdict(list)
        for step in self._plan.steps:
            for host in self._pool.select(step.nodes, self._rng) if step.command else ():
                steps[host].append(step)
        for host, own in steps.items():
            for _ in range(min(_overlap(own), MAX_PREPARED)):
                self._idle[host.name].append(self._new_program(host))
        await asyncio.gather(*(program.prepare() for program in self._all))

    async def close(self) -> None:
        """Kill all commands."""
        await asyncio.gather(*(program.close() for program in self._all))

    async def decide(self, number: int, step: Step) -> None:
        """Run the step with this index until each of its nodes has a verdict."""
        at = self._observer.now
        hosts = self._pool.select(step.nodes, self._rng, step.program)
        statuses: dict[str, int] = {}
        empty = [] if hosts else [step.nodes]
        for selector, status in ((step.alive, ALIVE), (step.failed, FAILED), (step.left, LEFT)):
            if selector:
                members = self._pool.select(selector, self._rng)
                statuses |= {member.name: status for member in members}
                empty += [] if members else [selector]
        if empty:
            self._record.verdicts.append(
                Verdict(number, "", at, until=at, why=f"{empty[0]} selects no node")
            )
            return
        verdicts = [Verdict(number, host.name, at) for host in hosts]
        self._record.verdicts += verdicts

        async def on(host: Host, verdict: Verdict) -> None:
            if step.command:
                await self._repeat(step, host, verdict)
            else:
                await self._follow(step, Claim(statuses, step.event), verdict)
            verdict.until, verdict.met = self._observer.now, not verdict.why

        await asyncio.gather(*map(on, hosts, verdicts))

    async def _follow(self, step: Step, claim: Claim, verdict: Verdict) -> None:
        """Test a claim whenever the node's view or events change."""
        observer, node = self._observer, verdict.node

        def objection() -> str:
            if node not in observer.views:
                return "is not running"
            has_event = claim.event in observer.events[node]
            return claim.objection(observer.views[node], has_event=has_event)

        for seconds, holding in ((step.within, False), (step.throughout, True)):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    while (not objection()) == holding:
                        await observer.change_at(node)
            verdict.why = objection() if step.within or holding else ""
            if verdict.why:
                return

    async def _repeat(self, step: Step, host: Host, verdict: Verdict) -> None:
        """Repeat a command until it succeeds, then for as long as it must keep succeeding.

        The command of a ``run`` step has neither time, so it runs once.
        """
        observer, idle = self._observer, self._idle[host.name]
        if idle:
            program = idle.pop()
        else:
            program = self._new_program(host)
            async with self._forking:
                with contextlib.suppress(OSError):  # the first try reports it
                    await program.prepare()
        program.command = step.command

        async def succeeds(limit: float) -> bool:
            program.environment = self._pool.environment(host, step.program)
            program.namespace = host.namespace
            return await _try(program, verdict, limit)

        async def is_time_left(deadline: float) -> bool:
            await asyncio.sleep(min(RETRY_INTERVAL, deadline - observer.now))
            return observer.now < deadline

        if step.within:
            deadline = observer.now + step.within
            while not await succeeds(deadline - observer.now) and await is_time_left(deadline):
                pass
        if not verdict.why and (step.throughout or not step.within):
            deadline = observer.now + step.throughout
            least = step.timeout if step.do == "run" else TRY_WITHIN
            while await succeeds(max(deadline - observer.now, least)):
                if not await is_time_left(deadline):
                    break
        await program.kill()
        idle.append(program)

    def _new_program(self, host: Host) -> Program:
        log = host.agent.folder / "expect.log"
        program = Program(
            "expect",
            (),
            folder=self._plan.folder,
            log=log,
            environment={},
            namespace=host.namespace,
        )
        self._all.append(program)
        return program


def _overlap(steps: list[Step]) -> int:
    """Estimate how many of these steps run at once. The last try may take a second."""
    return max(
        sum(
            other.at <= step.at <= other.at + other.within + other.throughout + 1 for other in steps
        )
        for step in steps
    )


async def _try(program: Program, verdict: Verdict, limit: float) -> bool:
    """Run a command for at most `limit` seconds. Note the result, and return whether it succeeded."""
    try:
        await program.start()
        status = await asyncio.wait_for(program.wait(), limit)
    except TimeoutError:
        await program.kill()
        if verdict.why and limit < HANGS_AFTER:
            return False
        verdict.why = f"still running after {limit:.1f} s"
    except OSError as error:
        verdict.why = error.strerror or str(error)
        return False
    else:
        verdict.why = f"exit status {status}" if status else ""
    verdict.output = program.output
    return not verdict.why
