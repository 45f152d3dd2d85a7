"""Lets steps with ``when`` wait, in the engines with whole agents. See `simulations.cluster.waits`."""

import asyncio
import random
lazy from collections.abc import Coroutine, Sequence

from simulations.cluster.node_commands import TRY_WITHIN
from simulations.cluster.results.reach import listed
from simulations.cluster.waits import (
    LOOK_INTERVAL,
    Completion,
    begin_waiting_step,
    is_selected_early,
    note_timeout,
)
from simulations.plans.active import shortfall
from simulations.plans.effects import takes_stopped_nodes
from simulations.plans.steps import WAN
from simulations.plans.waiting import awaited_steps
from simulations.reports.text import shortened
lazy from simulations.cluster.faults import RealFaults
lazy from simulations.cluster.host import Host
lazy from simulations.cluster.node_commands import NodeCommands
lazy from simulations.cluster.observe import Observer
lazy from simulations.cluster.pool import Pool
lazy from simulations.cluster.results.record import Record
lazy from simulations.plans.plan import Step
lazy from simulations.plans.steps import When

__all__ = ["AgentWaits"]

MAX_QUOTED = 200
"""Characters of the output of a command that never succeeded."""


class AgentWaits:
    """The waits of one run. It is the `Engine` of their completions. Always call `close`."""

    def __init__(
        self,
        pool: Pool,
        commands: NodeCommands,
        observer: Observer,
        record: Record,
        faults: RealFaults,
        *,
        seed: int,
    ) -> None:
        self._pool = pool
        self._commands = commands
        self._observer = observer
        self._record = record
        self._faults = faults
        self._rng = random.Random(f"waits {seed}")
        self._complete = {label: asyncio.Event() for label in awaited_steps(pool.plan.steps)}
        self._tasks: list[asyncio.Task[None]] = []

    @property
    def second(self) -> float:
        """See `Engine`."""
        return self._observer.now

    def status(self, node: str, member: str, *, wan: bool) -> int | None:
        """See `Engine`. A view without the node itself has not been read yet."""
        view = (self._observer.wan_views if wan else self._observer.views).get(node)
        return view.get(member, 0) if view else None

    def is_under_way(self, number: int) -> bool:
        """See `Engine`."""
        return number in self._faults.lasting

    def carried_out(self, number: int, step: Step) -> None:
        """Follow the step with this index until it is complete, if another one waits for that."""
        if step.label in self._complete:
            self._spawn(self._follow(number, step))

    async def wait(self, number: int, step: Step) -> Step | None:
        """Select a step's nodes, and wait. Return the step to carry out, or None if it has failed."""
        when, record = step.when, self._record
        assert when is not None  # noqa: S101 - only such steps wait
        hosts = self._select(step)
        names = [host.name for host in hosts]
        if is_selected_early(step) and (why := shortfall(step.nodes, names)):
            if not (self._pool.plan.allow_no_effect or (names and step.has_verdicts)):
                record.step_failed(number, step, why)
            if not names:
                return None
        deadline = when.deadline(step.at, self._pool.plan.seconds)
        if (detail := await self._until_true(step, when, deadline, hosts)) is not None:
            note_timeout(record, number, step, deadline, detail)
            return None
        await asyncio.sleep(when.delay)
        if when.handler and when.delay and not self._is_handling(step, when, hosts):
            record.warnings.append(
                f"{step.display_name(number)} began at {self.second:.1f} s, when the handler for "
                f"{when.handler} had already ended. To strike during the handler, shorten its when.delay."
            )
        running = {host.name for host in self._pool.running()}
        return begin_waiting_step(record, number, step, names, running=running, second=self.second)

    async def outlast(self, number: int, step: Step) -> None:
        """Wait until the fault of a step that has been carried out has ended."""
        fault = Completion(self, self._record, number, step)
        while not fault.is_over():  # noqa: ASYNC110 - as in `_follow`
            await asyncio.sleep(LOOK_INTERVAL)

    async def close(self) -> None:
        """Stop following steps and trying commands."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _spawn(self, work: Coroutine[None, None, None]) -> asyncio.Task[None]:
        self._tasks.append(asyncio.create_task(work))
        return self._tasks[-1]

    async def _follow(self, number: int, step: Step) -> None:
        completion = Completion(self, self._record, number, step)
        while not completion.is_reached():  # noqa: ASYNC110 - its parts change in many places
            await asyncio.sleep(LOOK_INTERVAL)
        self._complete[step.label].set()

    def _select(self, step: Step) -> list[Host]:
        if not step.nodes or step.do == "join":
            return []
        if step.revives_program:
            return self._pool.without_program(step.nodes, self._rng, step.program)
        among = self._pool.servers() if step.pool == WAN else None
        with_stopped = takes_stopped_nodes(step)
        return self._pool.select(
            step.nodes, self._rng, step.program, among=among, with_stopped=with_stopped
        )

    def _places(self, step: Step, selected: Sequence[Host]) -> Sequence[Host]:
        """Return the nodes on which a condition counts: the step's own, or all if it has none."""
        if not step.nodes or step.do == "join":
            return self._pool.running()
        return selected if is_selected_early(step) else self._select(step)  # one may have joined

    def _is_handling(self, step: Step, when: When, selected: Sequence[Host]) -> bool:
        runs = self._pool.handler_runs
        return any(runs.is_handling(host, when.handler) for host in self._places(step, selected))

    async def _until_true(
        self, step: Step, when: When, deadline: float, selected: Sequence[Host]
    ) -> str | None:
        """Return None once the condition holds, or at the deadline what is known about the reason."""
        if when.command:
            return await self._until_success(step, when, deadline, selected)
        if when.handler:
            while not self._is_handling(step, when, selected):
                if self.second >= deadline:
                    return f"on {listed([host.name for host in self._places(step, selected)]) or 'no node'}"
                await asyncio.sleep(LOOK_INTERVAL)
            return None
        complete = self._complete[when.after]
        if not complete.is_set():
            waiting = self._spawn(_wait_for(complete))
            await asyncio.wait([waiting], timeout=deadline - self.second)
        return None if complete.is_set() else ""

    async def _until_success(
        self, step: Step, when: When, deadline: float, selected: Sequence[Host]
    ) -> str | None:
        """Repeat the command on all places at once, until it succeeds on one of them."""
        while not (hosts := self._places(step, selected)):
            if self.second >= deadline:
                return "it has no node to run on"
            await asyncio.sleep(LOOK_INTERVAL)
        failures: dict[str, str] = {}

        async def repeat(host: Host) -> None:
            async with self._commands.on(host, when.command, step.program) as command:
                seconds = deadline - self.second
                try:
                    await (
                        command.succeeds_within(seconds)
                        if seconds > 0
                        else command.succeeds(TRY_WITHIN)
                    )
                except asyncio.CancelledError:
                    await command.process.kill()
                    raise
                if command.why:
                    last = "".join(command.output.strip().splitlines()[-1:])
                    said = f": {shortened(last, MAX_QUOTED)}" if last else ""
                    failures[host.name] = f"{command.why} on {host.name}{said}"

        tries = [self._spawn(repeat(host)) for host in hosts]
        for count, one in enumerate(asyncio.as_completed(tries), 1):
            await one
            if len(failures) < count:
                for other in tries:
                    other.cancel()
                return None
        return failures[hosts[0].name]


async def _wait_for(event: asyncio.Event) -> None:
    await event.wait()
