"""Run a plan's short commands on its nodes: checks, ``ready`` and ``nodes_from``."""

import asyncio
import contextlib
import signal
import time
from collections import defaultdict
from dataclasses import dataclass
lazy from collections.abc import AsyncIterator, Mapping, Sequence

from simulations.local.program import Program
lazy from simulations.cluster.host import Host
lazy from simulations.cluster.pool import Pool

__all__ = ["HANGS_AFTER", "TRY_WITHIN", "NodeCommand", "NodeCommands", "wait_to_retry"]

RETRY_INTERVAL = 0.25
"""Seconds from the end of a command to its next try."""
TRY_WITHIN = 10.0
"""Seconds that a try may take if the plan gives it no time of its own."""
HANGS_AFTER = 2.0
"""A try that is cut off after fewer seconds says less than the failure before it."""
OUTPUT_LIMIT = 1 << 20
"""Bytes that are kept of the output of one try. Beyond them, its middle is left out."""


@dataclass
class NodeCommand:
    """One command on one node, and the result of its latest try."""

    pool: "Pool"
    host: "Host"
    program: str
    """The program whose variables it gets."""
    process: Program
    why: str = ""
    """Why it failed. Empty after a success."""
    output: str = ""
    tries: int = 0
    longest: float = 0.0
    """The seconds of the slowest try."""

    async def succeeds(self, limit: float) -> bool:
        """Try once, for at most `limit` seconds."""
        process = self.process
        process.environment = self.pool.environment(self.host, self.program)
        process.namespace = self.host.namespace
        self.tries += 1
        began = time.monotonic()
        power_cuts = self.host.power_cuts
        try:
            await process.start()
            status = await asyncio.wait_for(process.wait(), limit)
        except TimeoutError:
            await process.kill()
            if self.why and limit < HANGS_AFTER:
                return False
            self.why = f"still running after {limit:.1f} s"
        except OSError as error:
            self.why = error.strerror or str(error)
            return False
        else:
            self.why = f"exit status {status}" if status else ""
            if status == -signal.SIGKILL and self.host.power_cuts > power_cuts:
                self.why = "killed by the power cut"
        finally:
            self.longest = max(self.longest, time.monotonic() - began)
        self.output = process.output
        return not self.why

    async def succeeds_within(self, seconds: float) -> bool:
        """Try until the first success, or until the time is up."""
        deadline = time.monotonic() + seconds
        while not await self.succeeds(deadline - time.monotonic()):
            if not await wait_to_retry(deadline):
                return False
        return True


async def wait_to_retry(deadline: float) -> bool:
    """Wait between two tries. Return whether the monotonic `deadline` is still ahead."""
    await asyncio.sleep(min(RETRY_INTERVAL, deadline - time.monotonic()))
    return time.monotonic() < deadline


class NodeCommands:
    """Lends out keepers, which are slow to start and therefore reused. Always call `close`."""

    def __init__(self, pool: Pool) -> None:
        self._pool = pool
        self._forking = asyncio.Semaphore(2)  # many forks at once would delay other steps
        self._all: list[Program] = []
        self._idle: defaultdict[Host, list[Program]] = defaultdict(list)

    async def prepare(self, counts: Mapping[Host, int]) -> None:
        """Start this many keepers on each node, so that commands start on time."""
        for host, count in counts.items():
            self._idle[host] += [self._new_process(host) for _ in range(count)]
        await asyncio.gather(*(process.prepare() for process in self._all))

    async def close(self) -> None:
        """Kill all commands."""
        await asyncio.gather(*(process.close() for process in self._all))

    @contextlib.asynccontextmanager
    async def on(
        self, host: Host, command: Sequence[str], program: str, *, split: bool = False
    ) -> AsyncIterator[NodeCommand]:
        """Provide a command to try, and then kill what it left behind. See `Program` for `split`."""
        idle = self._idle[host]
        if idle:
            process = idle.pop()
        else:
            process = self._new_process(host)
            async with self._forking:
                with contextlib.suppress(OSError):  # the first try reports it
                    await process.prepare()
        process.command = command
        process.split = split
        yield NodeCommand(self._pool, host, program, process)
        await process.kill()
        idle.append(process)

    def _new_process(self, host: Host) -> Program:
        process = Program(
            "expect",
            (),
            folder=self._pool.plan.folder,
            log=host.agent.folder / "expect.log",
            environment={},
            namespace=host.namespace,
            host_name=host.host_name,
            output_limit=OUTPUT_LIMIT,
        )
        self._all.append(process)
        host.commands.append(process)
        return process
