"""A user's command as a process that can be killed and paused with everything that it started."""

import asyncio
import contextlib
import errno
import json
import os
import signal
import sys
from pathlib import Path
from typing import Any
lazy from collections.abc import Callable, Collection, Mapping, Sequence

__all__ = ["LOG_LIMIT", "STOP_SIGNALS", "Program", "earlier_log", "is_ended_by", "require_linux"]

LOG_LIMIT = 4 << 20
"""Bytes after which a log is begun anew. One earlier file is kept."""
SHORT_OUTPUT = 8192
"""Bytes that are kept of a run's output by default: half from its start, half from its end."""
STOP_SIGNALS = (signal.SIGTERM, signal.SIGKILL, signal.SIGINT, signal.SIGHUP)
"""The signals with which one process ends another on purpose."""
_KEEPER = (sys.executable, "-I", "-S", str(Path(__file__).with_name("keeper.py")))


def earlier_log(log: Path) -> Path:
    """Return the file that holds the output before that of `log`."""
    return log.with_suffix(".earlier.log")


def is_ended_by(signals: Collection[int], status: int) -> bool:
    """Whether an exit status shows one of these signals. A shell or a JVM reports 128 plus its number."""
    return (-status if status < 0 else status - 128) in signals


def require_linux() -> None:
    """Raise OSError on a system where the keeper cannot work.

    Only Linux hands it the orphans of a command. Elsewhere a kill or a pause would miss a daemon,
    and a run would report on a fault that did not happen.
    """
    if sys.platform != "linux":
        raise OSError(
            "programs, workloads and commands need Linux, so use a Linux container or virtual machine"
        )


def _identity(namespace: int | None) -> int:
    """Return the inode of a namespace. The number of its descriptor may have been used before."""
    return 0 if namespace is None else os.fstat(namespace).st_ino


class Program:
    """A command that runs under `simulations.local.keeper`. Always call `close`.

    Nothing that the command starts outlives this process, even after SIGKILL. The command can be
    started again, which costs this process no fork. Each line of `log` starts with the UTC time.

    Attributes:
        command, environment, namespace: as given. A change applies to the next start.
        pid: the process id of the latest run.
        output: the output of the latest run, once it has ended.
        split: whether the next run fills `stdout`. Its two streams may then be logged out of order.
        stdout: like `output`, without standard error.
    """

    def __init__(
        self,
        name: str,
        command: Sequence[str],
        *,
        folder: Path,
        log: Path,
        environment: Mapping[str, str],
        namespace: int | None = None,
        host_name: str = "",
        on_exit: Callable[[int], None] | None = None,
        output_limit: int = SHORT_OUTPUT,
    ) -> None:
        """Describe the program without starting it.

        Args:
            name: identifies the program in error messages.
            command: program and arguments, which no shell sees.
            folder: the working directory.
            log: the file that output is appended to.
            environment: variables added to those of this process.
            namespace: the descriptor of a network namespace to run in.
            host_name: the host name that the command sees. It applies only with a `namespace`.
            on_exit: called with the exit status if the command ends without `kill` or `close`.
            output_limit: the bytes of `output`, beyond which its middle is left out.
        """
        self.name = name
        self.log = log = log.absolute()
        self.command = command
        self.environment = environment
        self.namespace = namespace
        self.pid = 0
        self._running = False
        self._exit_status: int | None = None
        self.output = ""
        self.split = False
        self.stdout = ""
        self._output_limit = output_limit
        self._settings = {
            "host_name": host_name,
            "output_limit": output_limit,
            "folder": str(folder.absolute()),
            "log": [str(log), str(earlier_log(log)), LOG_LIMIT],
            "environment": dict(os.environ),
        }
        self._entered = 0
        self._on_exit = on_exit
        self._keeper: asyncio.subprocess.Process | None = None
        self._listening: asyncio.Task[None] | None = None
        self._answers: asyncio.Queue[dict[str, Any]] = asyncio.Queue()
        self._turn = asyncio.Lock()
        self._ended = asyncio.Event()
        self._all_ended = asyncio.Event()
        self._all_ended.set()
        self._last_status = 0
        self._killed = False

    @property
    def running(self) -> bool:
        """Whether the command has started and not ended. It may be paused."""
        return self._running

    @property
    def exit_status(self) -> int | None:
        """That of the latest run, negative for a signal. None while it runs."""
        return self._exit_status

    async def prepare(self) -> None:
        """Start only the keeper, which takes most of the time of a first `start`."""
        await self._request("prepare")

    async def start(self) -> None:
        """Start the command, killing an earlier run. Raise OSError if it cannot be executed."""
        await self._request("start")

    async def terminate(self) -> None:
        """Send SIGTERM to the command and its descendants, without waiting for their end."""
        await self._request("terminate")

    async def kill(self) -> None:
        """Kill the command and its descendants, and wait until they are gone."""
        await self._request("kill")

    async def pause(self) -> None:
        """Stop the command and its descendants with SIGSTOP."""
        await self._request("pause")

    async def resume(self) -> None:
        """Let the command and its descendants go on."""
        await self._request("resume")

    async def wait(self) -> int | None:
        """Wait until the command has ended. Return its exit status, or None if it never ran."""
        while self._running:
            await self._ended.wait()
        return self._exit_status

    @property
    def has_processes(self) -> bool:
        """Whether the command runs, or something that it started."""
        return not self._all_ended.is_set()

    async def wait_for_descendants(self) -> int:
        """Wait until the command and its daemons have ended. Return the last one's exit status."""
        await self._all_ended.wait()
        return self._last_status

    async def close(self) -> None:
        """Kill everything and end the keeper. Safe to call twice."""
        await self._request("close")

    async def _request(self, request: str) -> None:
        # A caller that is cancelled must not leave an answer for the next one.
        answer = await asyncio.shield(self._carry_out(request))
        if request in {"prepare", "start"} and (number := answer.get("errno")):
            what = self.command[0] if self.command else self.name
            hint = "; a script needs a first line such as #!/bin/sh" * (number == errno.ENOEXEC)
            raise OSError(number, f"cannot start {what}: {os.strerror(number)}{hint}")

    async def _carry_out(self, request: str) -> dict[str, Any]:
        async with self._turn:
            starts = request in {"prepare", "start"}
            self._killed |= request not in {"prepare", "pause", "resume"}
            if request == "close" or (starts and _identity(self.namespace) != self._entered):
                await self._end_keeper()
            if starts and self._keeper is None and (refusal := await self._start_keeper()):
                return refusal
            if self._keeper is None or request == "prepare":
                return {}
            if request != "start":
                return await self._ask(self._keeper, [request])
            return await self._ask(
                self._keeper, [request, [*self.command], {**self.environment}, self.split]
            )

    async def _start_keeper(self) -> dict[str, Any]:
        self.log.parent.mkdir(parents=True, exist_ok=True)
        namespace = self.namespace
        self._entered = _identity(namespace)
        self._keeper = keeper = await asyncio.create_subprocess_exec(
            *_KEEPER,
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            pass_fds=() if namespace is None else (namespace,),
            start_new_session=True,
            limit=16 * self._output_limit,  # two outputs, and JSON takes up to 6 bytes for one
        )
        self._answers = asyncio.Queue()
        self._listening = asyncio.create_task(self._listen(keeper))
        return await self._ask(keeper, self._settings | {"namespace": namespace})

    async def _end_keeper(self) -> None:
        if self._keeper is not None:
            assert self._keeper.stdin is not None and self._listening is not None  # noqa: S101, PT018
            self._keeper.stdin.close()
            await self._listening

    async def _ask(self, keeper: asyncio.subprocess.Process, request: object) -> dict[str, Any]:
        assert keeper.stdin is not None  # noqa: S101 - it is a pipe
        keeper.stdin.write(json.dumps(request).encode() + b"\n")
        return await self._answers.get()

    async def _listen(self, keeper: asyncio.subprocess.Process) -> None:
        assert keeper.stdout is not None and keeper.stdin is not None  # noqa: S101, PT018 - pipes
        async for line in keeper.stdout:
            message = json.loads(line)
            if "last_status" in message:
                self._last_status = message["last_status"]
                self._all_ended.set()
                continue
            if "status" in message:
                self.stdout = message["stdout"]
                self._note_end(message["status"], message["output"])
                continue
            if "pid" in message:
                self.pid, self._running, self._killed = message["pid"], True, False
                self._exit_status, self.output = None, ""
                self.stdout = ""
                self._ended.clear()
                self._all_ended.clear()
            self._answers.put_nowait(message)
        keeper.stdin.close()
        status = await keeper.wait()
        self._keeper = None
        self._answers.put_nowait({"errno": errno.ECHILD})
        if self._running:  # somebody killed the keeper
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.killpg(self.pid, signal.SIGKILL)
            self._note_end(status, "")
        self._all_ended.set()

    def _note_end(self, status: int, output: str) -> None:
        self._running, self._exit_status, self.output = False, status, output
        self._ended.set()
        if not self._killed and self._on_exit is not None:
            self._on_exit(status)
