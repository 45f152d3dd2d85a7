"""The programs of a plan, each beside the agent of a node.

After the plan's start, a program starts as soon as its agent answers. A ``join`` or ``restart``
kills a program that is still stopping after a ``leave``. Faults still reach a program that has
become a daemon, and it counts as running until its last process ends. ``env`` cannot change the
variables that the plan sets, except ``GOSSIP_NODES``.
"""

import asyncio
import contextlib
import os
import shutil
import signal
import sys
from pathlib import Path
lazy from collections.abc import Callable, Iterator, Mapping

from simulations.cluster.results.outcomes import ProgramRun
from simulations.local.program import STOP_SIGNALS, is_ended_by, require_linux
from simulations.plans.plan import PlanError
from simulations.plans.steps import step_place
lazy from simulations.local.program import Program
lazy from simulations.plans.plan import Plan

__all__ = ["NodeProgram", "check_executables", "search_path"]

_HARMLESS_SIGNALS = (*STOP_SIGNALS, signal.SIGPIPE)
"""A script may stop its own helper, or close the helper's pipe. That is no crash of a daemon."""


def search_path() -> str:
    """Return the PATH of commands. It ends with our own folder, so that ``python`` is found."""
    return f"{os.environ.get('PATH', os.defpath)}{os.pathsep}{Path(sys.executable).parent}"


def check_executables(plan: Plan) -> None:
    """Raise PlanError for the first command whose executable is missing, or if none can run."""
    if plan.has_commands:
        try:
            require_linux()
        except OSError as error:
            raise PlanError(str(error)) from None
    folder = plan.folder.absolute()
    paths = {one.name: one.env["PATH"] for one in plan.programs if "PATH" in one.env}
    for where, command, program in _commands(plan):
        if not command:
            continue
        name = command[0]
        entries = paths.get(program, search_path()).split(os.pathsep)
        path = os.pathsep.join(str(folder / entry) for entry in entries)
        file = folder / name
        if shutil.which(file if "/" in name else name, path=path):
            continue
        # Hides errors: the plan is refused in any case, and this only chooses the advice.
        exists = file.is_file()
        if "/" in name:
            problem = f"{file} is not executable; try chmod +x" if exists else f"{file} is no file"
        elif exists:
            problem = f"it is not on the PATH; write './{name}' for the file beside the plan"
        else:
            problem = "it is not on the PATH" + "; each argument is an item of the list" * (
                " " in name
            )
        raise PlanError(f"{where} cannot run {name!r}: {problem}")


def _commands(plan: Plan) -> Iterator[tuple[str, tuple[str, ...], str]]:
    """Yield each field for a command: its place, its value and the program whose PATH applies."""
    for number, program in enumerate(plan.programs):
        yield f"programs[{number}].command", program.command, program.name
        yield f"programs[{number}].ready", program.ready, program.name
    if workload := plan.workload:
        owner = workload.program or next((one.name for one in plan.programs), "")
        yield "workload.write", workload.write, owner
        yield "workload.read", workload.read, owner
    for number, step in enumerate(plan.steps):
        where = step_place(number, step.label)
        yield f"{where}.command", step.command, step.program
        yield f"{where}.nodes_from", step.nodes_from, step.program
        yield f"{where}.when.command", step.when.command if step.when else (), step.program


class NodeProgram:
    """One program on one node, through all its runs. Requests take effect in the order of the calls.

    Attributes:
        paused_until: the monotonic time at which a pause of this program alone ends.
    """

    def __init__(
        self,
        node: str,
        process: Program,
        port: int,
        folder: Path,
        *,
        runs: list[ProgramRun],
        clock: Callable[[], float],
    ) -> None:
        """`port` and `folder` are the program's own. Its runs are added to `runs`, timed by `clock`."""
        self.name = process.name
        self.port = port
        self.folder = folder
        self.paused_until = 0.0
        self._node = node
        self._runs = runs
        self._run: ProgramRun | None = None
        self._process = process
        self._clock = clock
        self._turn = asyncio.Lock()
        self._paused = False
        self._stopping_since: float | None = None
        self._watching: asyncio.Task[None] | None = None
        folder.mkdir(parents=True)

    @property
    def running(self) -> bool:
        """Whether the command runs, or a daemon that it started. It may be paused."""
        return self._run is not None and self._run.ended is None

    async def start(self, environment: Mapping[str, str], namespace: int | None) -> None:
        """Begin a run, killing an earlier one. Raise OSError if the command cannot be executed."""
        self._end_run()
        self._run = run = ProgramRun(self.name, self._node, self._clock())
        self._runs.append(run)
        async with self._turn:
            self._process.environment, self._process.namespace = environment, namespace
            try:
                await self._process.start()
            except OSError:
                run.ended = self._clock()
                raise
            self._watching = asyncio.create_task(self._watch(run))

    async def kill(self) -> None:
        """Kill the program and its descendants."""
        self._end_run()
        if self._run and self._stopping_since is not None and self._process.has_processes:
            self._run.killed_after = self._clock() - self._stopping_since
        self._stopping_since = None
        async with self._turn:
            await self._process.kill()

    async def stop(self, within: float) -> None:
        """Ask the program to end, and kill it after `within` seconds."""
        self._end_run()
        run = self._run
        self._stopping_since = self._clock()
        async with self._turn:
            await self._process.terminate()
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._process.wait_for_descendants(), within)
        if self._run is run:  # otherwise the node was restarted meanwhile
            await self.kill()

    async def pause(self, seconds: float) -> None:
        """Stop the program until `resume`, which is expected after `seconds`."""
        if self._run is not None and self._run.ended is None:
            now = self._clock()
            self._run.pauses.append((now, now + seconds))
        self._paused = True
        async with self._turn:
            await self._process.pause()

    async def resume(self) -> None:
        """Let a paused program go on."""
        if self._paused:
            self._end_pauses()
            async with self._turn:
                await self._process.resume()

    async def close(self) -> None:
        """Kill everything at the end of the plan. The last run stays open in the record."""
        async with self._turn:
            if self._watching is not None:
                self._watching.cancel()
            await self._process.close()

    async def _watch(self, run: ProgramRun) -> None:
        status = await self._process.wait()
        daemon_status = 0
        if status == 0:  # it may have gone into the background
            daemon_status = await self._process.wait_for_descendants()
        if run.ended is None:
            run.ended = self._clock()
            is_crash = daemon_status and not is_ended_by(_HARMLESS_SIGNALS, daemon_status)
            run.status = daemon_status if is_crash else status
            run.daemon_status = daemon_status
            run.output = self._process.output

    def _end_run(self) -> None:
        self._end_pauses()
        self.paused_until = 0.0
        if self._run is not None and self._run.ended is None:
            self._run.ended = self._clock()

    def _end_pauses(self) -> None:
        self._paused = False
        if run := self._run:
            run.pauses = [(at, min(until, self._clock())) for at, until in run.pauses]
