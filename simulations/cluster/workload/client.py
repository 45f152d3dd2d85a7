"""Run the commands of a workload on one node.

A fault of a single program does not affect the client, and a pause does not count towards
``timeout``. A command has ended only when its background processes have too. A read may have blank
lines, surrounding spaces and CRLF. Any other text makes it a failed read.
"""

import asyncio
import contextlib
import time
lazy from collections.abc import Callable, Mapping, Sequence

from gossip.system.paths import exists
from simulations.local.program import Program
lazy from simulations.cluster.host import Host
lazy from simulations.cluster.pool import Pool
lazy from simulations.cluster.results.history import Operation, Read, Write
lazy from simulations.plans.workload_table import Workload

__all__ = ["WATCH_INTERVAL", "Client"]

WATCH_INTERVAL = 0.05
"""Seconds between two looks at whether a node runs. A restart takes longer."""
KEPT_OUTPUT = 300
"""Characters of a command's output that the history keeps. The log has all of it."""
MAX_READ = 64 << 20
"""Bytes that a read may print, or 8 million values. An endless one must not fill the disk."""
_REDIRECT = ("/bin/sh", "-c", 'file=$1; shift; exec "$@" >"$file"', "read")
"""Sends standard output to a file: whole, apart from warnings, and not through the log."""


def _exited_with(status: int) -> str:
    return f"exit status {status}"


class Client:
    """One write and one read at a time. Always call `close`.

    Both keepers last for the whole run, so an operation costs little more than its own process.
    """

    def __init__(
        self, workload: Workload, pool: Pool, host: Host, clock: Callable[[], float]
    ) -> None:
        self.host = host
        self._pool = pool
        self._clock = clock
        self._program = workload.program or next(iter(host.programs), "")
        self._refusals = {_exited_with(status) for status in workload.not_written}
        """The values of `Write.why` that mean "not written"."""
        self._printed = host.agent.folder / "workload.read"
        self._writer = self._new_program("write", workload.write)
        self._reader = self._new_program("read", (*_REDIRECT, str(self._printed), *workload.read))
        host.commands += [self._writer, self._reader]

    @property
    def is_up(self) -> bool:
        """Whether its node runs and is not paused."""
        return self.host.answers and self.host.paused_until <= time.monotonic()

    async def prepare(self) -> None:
        """Start the keepers, so that the first operations are on time."""
        await asyncio.gather(self._writer.prepare(), self._reader.prepare())

    async def close(self) -> None:
        """Kill the commands."""
        await asyncio.gather(self._writer.close(), self._reader.close())

    async def write(self, write: Write, limit: float) -> None:
        """Carry out a write within `limit` seconds, and fill in its outcome."""
        await self._run(self._writer, write, limit, {"VALUE": str(write.value)})
        # Not by the exit status alone: a command that timed out or lost its node may have one too.
        write.refused = write.why in self._refusals

    async def read(self, read: Read, limit: float) -> None:
        """Carry out a read within `limit` seconds, and fill in its outcome."""
        await self._run(self._reader, read, limit, {})
        if read.ok:
            read.parse(self._printed.read_bytes())
        self._printed.unlink(missing_ok=True)

    def _new_program(self, kind: str, command: Sequence[str]) -> Program:
        name = f"workload.{kind}"  # no program's name has a dot
        return Program(
            name,
            command,
            folder=self._pool.plan.folder,
            log=self._pool.logs.of(self.host.name, name),
            environment={},
            namespace=self.host.namespace,
            host_name=self.host.host_name,
        )

    async def _run(
        self, program: Program, operation: Operation, limit: float, variables: Mapping[str, str]
    ) -> None:
        program.environment = {**self._pool.environment(self.host, self._program), **variables}
        program.namespace = self.host.namespace
        operation.why = "the run was stopped"  # stays if this task is cancelled
        try:
            await program.start()
            operation.why = await self._wait(program, limit)
            if program.has_processes:
                await program.kill()
            operation.output = program.output[-KEPT_OUTPUT:].strip()
        except OSError as error:
            operation.why = error.strerror or str(error)
        finally:
            operation.end = self._clock()

    async def _wait(self, program: Program, limit: float) -> str:
        """Wait for a command. Return why it did not succeed, or nothing if it did."""
        deadline = time.monotonic() + limit
        while True:
            if not self.host.answers:
                return "its node was stopped"
            if program.has_processes and not self.is_up:
                paused_at = time.monotonic()
                if not await self._sit_out_pause(program):
                    return "its node was stopped"
                deadline += time.monotonic() - paused_at
            if program is self._reader and self._printed_too_much():
                return f"printed more than {MAX_READ >> 20} MiB"
            why = _exited_with(program.exit_status) if program.exit_status else ""
            is_refusal = program is self._writer and why in self._refusals
            if why and not is_refusal:
                return why
            # The next operation kills what this one leaves behind, which might lose its write.
            # Nor is a refusal certain if we kill a process that may be in the middle of writing.
            if not program.has_processes:
                return why
            if (left := deadline - time.monotonic()) <= 0:
                where = "" if program.running else " in the background"
                return f"still running{where} after {limit:g} s"
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(left, WATCH_INTERVAL)):
                    await program.wait_for_descendants()

    async def _sit_out_pause(self, program: Program) -> bool:
        """Stop a command for as long as its node is paused. Return False if the node is killed."""
        await program.pause()
        while self.host.answers:
            if self.is_up:
                await program.resume()
                return True
            await asyncio.sleep(WATCH_INTERVAL)
        return False

    def _printed_too_much(self) -> bool:
        return exists(self._printed) and self._printed.stat().st_size > MAX_READ
