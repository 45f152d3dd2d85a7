"""A child process that never outlives its parent.

The child ends on `Process.stop`, `Process.kill` or exit from ``async with``. If the parent is
killed, Linux's parent death signal kills the child too. Each child leads its own session, so Ctrl-C
reaches only the parent, and `Process.kill` also kills the child's descendants.
"""

import asyncio
import contextlib
import os
import signal
import time
from typing import Self
lazy from collections.abc import Callable, Mapping, Sequence
lazy from pathlib import Path
lazy from types import TracebackType

from simulations.local.child import prepare_child
from simulations.local.forking import Fork, fork_agent
from simulations.local.keeper import status_of

__all__ = ["Output", "Process"]

Output = bytes
"""A chunk of a child's output. It may end in the middle of a line."""
PAUSE_WITHIN = 0.5
"""Seconds that `Process.pause` waits at most."""


class Process:
    """A child process whose standard output and error go to one log file.

    Always call `close` after `start`, or use ``async with``. A child that has exited can be started
    again, and appends to the same log.
    """

    def __init__(
        self,
        name: str,
        command: Sequence[str],
        *,
        log: Path,
        environment: Mapping[str, str] | None = None,
        watch: Callable[[float, Output], None] | None = None,
        commanded: bool = False,
        enter: Callable[[], None] | None = None,
        namespace: int | None = None,
        fork: bool = False,
        working_folder: Path | None = None,
    ) -> None:
        """Describe the child without starting it.

        Args:
            name: identifies the child in error messages.
            command: program and arguments.
            log: the file that output is appended to.
            environment: variables added to the parent's. PYTHONDONTWRITEBYTECODE is not inherited,
                because compiling the source again doubles an agent's start time.
            watch: called with the monotonic time and each chunk of output. Output then passes
                through a pipe instead of going straight to the log.
            commanded: open a pipe to standard input for `send`.
            enter: called in the child before exec.
            namespace: the descriptor of a namespace for the child to enter.
            fork: if the command is our agent, try `simulations.local.forking` first. Ignored with
                `watch`, `commanded` or `enter`.
            working_folder: the child's working directory, if it is not ours.
        """
        self.name = name
        self.command = [str(part) for part in command]
        self.log = log
        self._environment = {"PYTHONDONTWRITEBYTECODE": "", **(environment or {})}
        self._working_folder = working_folder
        self._watch = watch
        self._commanded = commanded
        self._enter = enter
        self._namespace = namespace
        self._fork = fork and not (watch or commanded or enter)
        self._child: asyncio.subprocess.Process | Fork | None = None
        self._pipe: int | None = None
        self._log_file = -1
        self._group_ended = False

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self.close()

    @property
    def pid(self) -> int:
        """Process id; raises RuntimeError before the first start."""
        if self._child is None:
            raise RuntimeError(f"{self.name} has not been started")
        return self._child.pid

    @property
    def running(self) -> bool:
        """Whether the child has started and not yet exited. A paused child counts as running."""
        return self._child is not None and self._child.returncode is None

    @property
    def exit_status(self) -> int | None:
        """Exit status, the negative signal number, or None while it runs."""
        return None if self._child is None else self._child.returncode

    async def start(self) -> None:
        """Start the child. Raise RuntimeError if it is running, or OSError if exec fails."""
        if self.running:
            raise RuntimeError(f"{self.name} runs already as process {self.pid}")
        self._close_output()
        self.log.parent.mkdir(parents=True, exist_ok=True)
        log = os.open(self.log, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o644)
        target = log
        if self._watch is not None:
            self._pipe, target = os.pipe()
            os.set_blocking(self._pipe, False)
            asyncio.get_running_loop().add_reader(self._pipe, self._read_output)
            self._log_file = log
        try:
            self._child = await self._spawn(target)
        except OSError:
            self._close_output()
            raise
        finally:
            os.close(target)
        self._group_ended = False

    async def _spawn(self, output: int) -> asyncio.subprocess.Process | Fork:
        parent, environment = os.getpid(), os.environ | self._environment
        if self._fork and (
            child := await fork_agent(
                self.command, environment, output, self._namespace, self._working_folder
            )
        ):
            return child

        def prepare() -> None:
            prepare_child(parent, self._namespace)
            if self._enter is not None:
                self._enter()

        return await asyncio.create_subprocess_exec(
            *self.command,
            stdin=asyncio.subprocess.PIPE if self._commanded else asyncio.subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            env=environment,
            cwd=self._working_folder,
            start_new_session=True,
            preexec_fn=prepare,
        )

    def send(self, line: str) -> None:
        """Write a line to the child's standard input. The line is lost if the child has exited."""
        if self._child is None or self._child.stdin is None:
            raise RuntimeError(f"{self.name} was not started with a standard input")
        self._child.stdin.write(line.encode() + b"\n")

    def signal(self, number: int) -> None:
        """Signal the child, but not its process group. Do nothing if it has exited."""
        if self.running:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def pause(self) -> None:
        """Suspend the child with SIGSTOP, and block until that has taken effect.

        One thread gets the signal. The others keep working until it is scheduled.
        """
        self.signal(signal.SIGSTOP)
        deadline = time.monotonic() + PAUSE_WITHIN
        while self.running and _is_working(self.pid) and time.monotonic() < deadline:
            time.sleep(0.0002)

    def resume(self) -> None:
        """Resume the child with SIGCONT."""
        self.signal(signal.SIGCONT)

    async def wait(self, within: float) -> int:
        """Wait for the exit status. Raise TimeoutError after `within` seconds."""
        if self._child is None:
            raise RuntimeError(f"{self.name} has not been started")
        try:
            async with asyncio.timeout(within):
                return await self._child.wait()
        except TimeoutError:
            raise TimeoutError(
                f"{self.name} (process {self.pid}) still runs after {within:g} s{self.tail()}"
            ) from None

    async def kill(self) -> int:
        """Send SIGKILL to the child's process group and wait for the exit status."""
        if not self._group_ended:  # only once, because the id may be reused
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.killpg(self.pid, signal.SIGKILL)
            self._group_ended = True
        # A killed process is gone in milliseconds unless the kernel is stuck in a system call.
        status = await self.wait(30)
        while self._read_output():
            pass
        if self._child is not None and self._child.stdin is not None:
            self._child.stdin.close()
        return status

    async def stop(self, within: float = 5.0) -> int:
        """Send SIGTERM, then SIGKILL after `within` seconds. Return the exit status."""
        self.signal(signal.SIGTERM)
        self.resume()
        if self.running:
            with contextlib.suppress(TimeoutError):
                await self.wait(within)
        return await self.kill()

    async def close(self) -> None:
        """Kill the child and close its files. Safe to call twice."""
        try:
            if self._child is not None:
                await self.kill()
        finally:
            self._close_output()

    def tail(self, lines: int = 15) -> str:
        """Return the last lines of the log, indented for an error message."""
        try:
            with self.log.open("rb") as log:
                log.seek(max(0, log.seek(0, os.SEEK_END) - 16384))
                end = log.read().decode(errors="replace").splitlines()[-lines:]
        except OSError:
            end = []
        shown = "".join(f"\n    {line}" for line in end) or " (its log is empty)"
        return f"\n  end of {self.name}'s log:{shown}"

    def _read_output(self) -> bool:
        """Read a chunk of output. Return whether more may be available."""
        if self._pipe is None or self._watch is None:
            return False
        now = time.monotonic()
        try:
            data = os.read(self._pipe, 1 << 20)
        except BlockingIOError:
            return False
        if not data:
            self._close_output()
            return False
        os.write(self._log_file, data)
        self._watch(now, data)
        return True

    def _close_output(self) -> None:
        if self._pipe is not None:
            asyncio.get_running_loop().remove_reader(self._pipe)
            os.close(self._pipe)
            os.close(self._log_file)
            self._pipe = None


def _is_working(pid: int) -> bool:
    """Whether the main thread of a process has neither stopped nor ended."""
    return status_of(pid)[0] not in b"TtZX"
