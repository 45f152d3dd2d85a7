"""Runs a child program with input, a timeout and bounded output.

Each program gets its own process group, which is killed on timeout or cancellation. A process
outside the group may keep the output pipe open. The run then waits until its timeout, or
indefinitely if it has none, like Go's `exec`.

A dedicated thread starts the program and waits for it. The event loops' subprocess support forks,
which blocks the loop for milliseconds while page tables are copied. It also mishandles cancellation
during the start.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import signal
import subprocess
import threading
from dataclasses import dataclass
from typing import IO, TYPE_CHECKING, TypeVar

from agent.process.inherited import forget, start_known

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence

    from agent.process.captured import Tail

__all__ = ["child_environment", "run_program"]

T = TypeVar("T")
KILL_WAIT = 5.0
"""Seconds to wait for a killed program. It may be stuck in the kernel, as on a dead disk."""

_OWN_SECRET = re.compile(
    r"CONSUL_LOCAL_CONFIG"  # a whole configuration, which Consul's container image reads
    r"|(?!CONSUL_CLIENT_KEY$)"  # a path, like the variables ending in _FILE
    r"(CONSUL|GOSSIP|SERF)_(.*_)?(AUTH|ENCRYPT|KEY|PASSWORD|SECRET|TOKEN)"
)
"""Variables with agent secrets. A check could print them into its widely readable output."""


def child_environment(added: Mapping[str, str] | None = None) -> dict[str, str]:
    """Return our environment without the agent's secrets, plus all of `added`."""
    kept = {name: value for name, value in os.environ.items() if not _OWN_SECRET.fullmatch(name)}
    return kept | dict(added or {})


async def run_program(
    args: Sequence[str],
    output: Tail,
    *,
    within: float | None = None,
    stdin: bytes = b"",
    env: Mapping[str, str] | None = None,
) -> int:
    """Run a program until it has exited and its output pipe is closed.

    Args:
        args: the program and its arguments; no shell is used.
        output: receives stdout and stderr.
        within: seconds until the process group is killed; None for no timeout.
        stdin: the program's input.
        env: added to `child_environment`.

    Returns:
        The exit code, or the negated number of the signal that killed the program.

    Raises:
        TimeoutError: the program timed out.
        OSError: the program cannot be started.
    """
    async with _input(stdin) as theirs_in, _output(output) as (theirs_out, ended):
        program = await _start(args, theirs_in, theirs_out, env)
        try:
            async with asyncio.timeout(within):
                code = await asyncio.shield(program.ended)
                await ended
            return code
        finally:
            if not (program.ended.done() and ended.done()):
                await _kill(program)


@dataclass(slots=True)
class _Program:
    """A started program. `ended` resolves to its exit code."""

    process: subprocess.Popen[bytes]
    ended: asyncio.Future[int]


async def _start(
    args: Sequence[str], stdin: IO[bytes] | None, output: IO[bytes], env: Mapping[str, str] | None
) -> _Program:
    loop = asyncio.get_running_loop()
    started: asyncio.Future[_Program] = loop.create_future()

    def host() -> None:
        try:
            process = start_known(
                lambda: subprocess.Popen(
                    args,
                    stdin=subprocess.DEVNULL if stdin is None else stdin,
                    stdout=output,
                    stderr=output,
                    start_new_session=True,
                    env=child_environment(env),
                )
            )
        except Exception as error:  # noqa: BLE001 - raised in the waiting task
            loop.call_soon_threadsafe(started.set_exception, error)
            return
        program = _Program(process, loop.create_future())
        loop.call_soon_threadsafe(started.set_result, program)
        code = process.wait()
        forget(process.pid)
        with contextlib.suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(program.ended.set_result, code)

    threading.Thread(target=host, name=f"program {args[0]}", daemon=True).start()
    try:
        return await _finish_or_undo(started, _kill)
    finally:
        # Close our copies of the child's pipe ends, or we would never see it close them.
        output.close()
        if stdin is not None:
            stdin.close()


async def _kill(program: _Program) -> None:
    """Kill the process group."""
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(program.process.pid, signal.SIGKILL)
    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(asyncio.shield(program.ended), KILL_WAIT)


async def _finish_or_undo(work: Awaitable[T], undo: Callable[[T], Awaitable[None]]) -> T:
    """Await a short operation. On cancellation, let it finish and then undo it."""
    task = asyncio.ensure_future(work)
    try:
        return await asyncio.shield(task)
    except asyncio.CancelledError:
        with contextlib.suppress(OSError):
            await undo(await task)
        raise


# Pipes. The child's end is a file object, so closing it twice is safe.


@contextlib.asynccontextmanager
async def _input(data: bytes) -> AsyncIterator[IO[bytes] | None]:
    """Yield a pipe that supplies `data`, or None if it is empty. Unread data is discarded."""
    if not data:
        yield None
        return
    theirs, ours = map(os.fdopen, os.pipe(), ("rb", "wb"), (0, 0))
    with theirs:
        connecting = asyncio.get_running_loop().connect_write_pipe(_Writer, ours)
        try:
            transport, writer = await _finish_or_undo(connecting, _abort)
        except OSError:
            ours.close()
            raise
        transport.write(data)
        transport.close()  # flushes first
        try:
            yield theirs
        finally:
            if not writer.lost:
                transport.abort()


@contextlib.asynccontextmanager
async def _output(tail: Tail) -> AsyncIterator[tuple[IO[bytes], asyncio.Future[None]]]:
    """Yield the child's output pipe and a future that resolves at end of file."""
    ours, theirs = map(os.fdopen, os.pipe(), ("rb", "wb"), (0, 0))
    with theirs:
        connecting = asyncio.get_running_loop().connect_read_pipe(lambda: _Reader(tail), ours)
        try:
            transport, reader = await _finish_or_undo(connecting, _close)
        except OSError:
            ours.close()
            raise
        try:
            yield theirs, reader.ended
        finally:
            transport.close()


async def _abort(connected: tuple[asyncio.WriteTransport, asyncio.BaseProtocol]) -> None:
    connected[0].abort()


async def _close(connected: tuple[asyncio.ReadTransport, asyncio.BaseProtocol]) -> None:
    connected[0].close()


class _Writer(asyncio.BaseProtocol):
    """Records that the transport is closed, after which it must not be aborted."""

    def __init__(self) -> None:
        self.lost = False

    def connection_lost(self, _exc: Exception | None) -> None:
        self.lost = True


class _Reader(asyncio.Protocol):
    """Collects a program's output. `ended` resolves at end of file."""

    def __init__(self, output: Tail) -> None:
        self._output = output
        self.ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def data_received(self, data: bytes) -> None:
        self._output.add(data)

    def connection_lost(self, _exc: Exception | None) -> None:
        if not self.ended.done():
            self.ended.set_result(None)
