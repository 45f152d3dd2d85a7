"""Wait before second 0 until the ``ready`` command of each program has succeeded on its nodes."""

import asyncio
import shlex
import time
lazy from collections.abc import Callable

from simulations.cluster.node_commands import wait_to_retry
from simulations.cluster.results.evidence import end_of_log, output_excerpts, port_hint, status_text
from simulations.reports.text import printable, shortened
lazy from simulations.cluster.host import Host
lazy from simulations.cluster.node_commands import NodeCommand, NodeCommands
lazy from simulations.cluster.pool import Pool
lazy from simulations.plans.plan import PlannedProgram

__all__ = ["Readiness"]

WATCH_INTERVAL = 0.05
"""Seconds between two looks for a program that has died."""


class Readiness:
    """One wait for the programs of the running nodes."""

    def __init__(self, pool: Pool, commands: NodeCommands) -> None:
        self._pool = pool
        self._commands = commands
        self._tried: dict[tuple[str, str], NodeCommand] = {}
        """The ``ready`` commands, by program and node."""

    async def wait(self, on_waiting: Callable[[str], None]) -> None:
        """Return when all are ready. `on_waiting` is told repeatedly which ones are not.

        Raises:
            RuntimeError: one was not ready in time, or a program died. It includes the log.
        """
        waiting = {
            asyncio.create_task(self._ask(program, host)): f"{program.name} on {host.name}"
            for program in self._pool.plan.programs
            for host in self._pool.running()
            if program.ready and program.name in host.programs
        }
        try:
            while waiting:
                first, *others = waiting.values()
                more = f" and {len(others)} more" if others else ""
                on_waiting(f"waiting until ready: {first}{more}")
                done, _ = await asyncio.wait(waiting, timeout=WATCH_INTERVAL)
                self._check_programs()
                for task in [task for task in waiting if task in done]:
                    del waiting[task]
                    task.result()
        finally:
            for task in waiting:
                task.cancel()
            await asyncio.gather(*waiting, return_exceptions=True)

    async def _ask(self, program: PlannedProgram, host: Host) -> None:
        async with self._commands.on(host, program.ready, program.name) as command:
            self._tried[program.name, host.name] = command
            deadline = time.monotonic() + program.ready_within
            while True:
                # A program that only sets something up ends with 0, so it gets one more try.
                had_ended = not host.programs[program.name].running
                if await command.succeeds(deadline - time.monotonic()):
                    return
                if had_ended:
                    raise self._error(program.name, host.name, "ended before it was ready")
                if not await wait_to_retry(deadline):
                    problem = f"was not ready within {program.ready_within:g} s"
                    raise self._error(program.name, host.name, problem)

    def _check_programs(self) -> None:
        """Include programs without ``ready``, since the others may be waiting for them."""
        for run in self._pool.runs:
            if run.status:
                problem = f"ended with {status_text(run.status)} before all programs were ready"
                raise self._error(run.program, run.node, problem)

    def _error(self, program: str, node: str, problem: str) -> RuntimeError:
        excerpts = [end_of_log(self._pool.logs.of(node, program))]
        outputs = [
            run.output for run in self._pool.runs if (run.program, run.node) == (program, node)
        ]
        hint = port_hint("\n".join([*outputs, *excerpts[0].lines]))
        lines = [f"program {program} on {node} {problem}{hint}"]
        command = self._tried.get((program, node))
        if command is not None and command.why:
            ready = shortened(shlex.join(command.process.command), 100)
            lines.append(f"  ready ({ready}): {command.why}")
            excerpts = [*output_excerpts(command.output), *excerpts]
        for excerpt in excerpts:
            lines += [f"  {excerpt.title}:", *(f"    {line}" for line in excerpt.lines)]
        return RuntimeError("\n".join(map(printable, lines)))
