"""Drive the clients of a workload through a run, and save their history.

``prepare``, then ``begin`` at second 0, ``finish`` after the final heal, and always ``close``.

If no write succeeds after the heal, there are no final reads, unless the plan leaves a node or
program down. A final read that times out gets twice the time in the next round, up to a quarter of
``agree_within``. If no read has ever succeeded, the run gives up after three times ``stable_for``.
"""

import asyncio
import contextlib
import itertools
import json
from typing import TextIO
lazy from collections.abc import Awaitable, Callable
lazy from pathlib import Path

from simulations.cluster.results.history import History, Read, Write
from simulations.cluster.results.set_checks import FinalReads, Recovery, check
from simulations.cluster.results.workload import HISTORY, LOST, lost_lines, warnings_of
from simulations.cluster.workload.agreement import Agreement
from simulations.cluster.workload.client import WATCH_INTERVAL, Client
lazy from simulations.cluster.pool import Pool
lazy from simulations.cluster.results.record import Record
lazy from simulations.plans.workload_table import Workload

__all__ = ["WorkloadRunner"]

ROUND_INTERVAL = 0.5
"""Seconds between two rounds of final writes or reads, at most."""


class WorkloadRunner:
    """Sets `Record.workload`. The files go into `folder`, if there is one."""

    def __init__(
        self,
        workload: Workload,
        pool: Pool,
        record: Record,
        clock: Callable[[], float],
        folder: Path | None,
    ) -> None:
        self._workload = workload
        self._pool = pool
        self._record = record
        self._clock = clock
        self._folder = folder
        self._nodes = pool.plan.workload_nodes()
        self._clients: dict[str, Client] = {}
        self._loops: list[asyncio.Task[None]] = []
        self._stopping = asyncio.Event()
        self._wrote_until = 0.0
        self._values = itertools.count(1)
        self._history = History()
        self._recovered: set[str] = set()
        self._file: TextIO | None = None

    async def prepare(self) -> None:
        """Prepare the clients of the initial nodes."""
        clients = filter(None, map(self._client_of, self._nodes))
        await asyncio.gather(*(client.prepare() for client in clients))

    def begin(self) -> None:
        """Start to write and read."""
        if self._folder is not None:
            self._file = (self._folder / HISTORY).open("w", buffering=1, encoding="utf-8")
            self._record.files.append(HISTORY)
        workload = self._workload
        for number, node in enumerate(self._nodes):
            # The nodes take turns, which spreads the load and measures an outage more finely.
            phase = number / len(self._nodes)
            for operate, rate in ((self._write, workload.rate), (self._read, workload.read_rate)):
                self._loops.append(asyncio.create_task(self._repeat(node, operate, rate, phase)))

    async def finish(self) -> None:
        """Write until the store has recovered, read until the nodes agree, and check the history."""
        self._stopping.set()
        await asyncio.gather(*self._loops)
        healed_at = self._clock()
        recovery = await self._write_until_acknowledged()
        self._wrote_until = self._clock()
        final = FinalReads()
        if self._history.acknowledged() and recovery is not Recovery.FAILED:
            final = await self._read_until_stable(healed_at)
        found = check(self._history, final, self._wrote_until)
        found.recovery = recovery
        found.recovered = self._recovered
        found.stable_for = self._workload.stable_for
        self._record.workload = found
        self._record.warnings += warnings_of(found, self._nodes)
        if found.lost and self._folder is not None:
            (self._folder / LOST).write_text("".join(lost_lines(found)), encoding="utf-8")
            self._record.files.append(LOST)

    async def close(self) -> None:
        """Kill the commands. A run that was stopped keeps its history, without final reads."""
        for task in self._loops:
            task.cancel()
        await asyncio.gather(*self._loops, return_exceptions=True)
        await asyncio.gather(*(client.close() for client in self._clients.values()))
        if self._loops and self._record.workload is None:
            self._record.workload = check(self._history, None, self._wrote_until or self._clock())
        if self._file is not None:
            self._file.close()

    def _client_of(self, node: str) -> Client | None:
        """Return a node's client, or None until the node has joined."""
        if node not in self._clients and (host := self._pool.hosts.get(node)):
            self._clients[node] = Client(self._workload, self._pool, host, self._clock)
        return self._clients.get(node)

    async def _repeat(
        self,
        node: str,
        operate: Callable[[Client, float], Awaitable[object]],
        rate: float,
        phase: float,
    ) -> None:
        due = phase / rate
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(due - self._clock()):
                    await self._stopping.wait()
            if self._stopping.is_set():
                return
            client = self._client_of(node)
            if client is not None and client.is_up:
                await operate(client, self._workload.timeout)
                due = max(due + 1 / rate, self._clock())  # no burst after a slow operation
            else:
                due = self._clock() + WATCH_INTERVAL

    async def _write(self, client: Client, limit: float) -> Write:
        now = self._clock()
        write = Write(client.host.name, now, now, value=next(self._values))
        try:
            await client.write(write, limit)
        finally:
            self._history.writes.append(write)
            self._save(write)
        return write

    async def _read(self, client: Client, limit: float) -> Read:
        now = self._clock()
        read = Read(client.host.name, now, now, final=self._stopping.is_set())
        try:
            await client.read(read, limit)
        finally:
            self._history.reads.append(read)
            self._save(read)
        return read

    def _save(self, operation: Read | Write) -> None:
        if self._file is not None:
            self._file.write(json.dumps(operation.to_dict()) + "\n")

    async def _write_until_acknowledged(self) -> Recovery:
        """Wait for a new write to succeed on each node where one ever did.

        Until then, quiet reads may come from an old copy, which a late node can still discard.
        At the deadline one node is enough, because the others may now be read-only replicas.
        """
        workload = self._workload
        deadline = self._clock() + workload.agree_within
        writers = {write.node for write in self._history.acknowledged()}
        recovered = self._recovered
        while any(client.host.running for client in self._clients.values()):
            is_last_try = self._clock() >= deadline
            clients = self._running_clients()
            writes = await asyncio.gather(*(self._write(one, workload.timeout) for one in clients))
            recovered.update(write.node for write in writes if write.ok)
            expected = writers.intersection(one.host.name for one in self._survivors())
            if recovered and (expected <= recovered or is_last_try):
                return Recovery.OBSERVED
            if is_last_try:
                break
            await asyncio.sleep(ROUND_INTERVAL)
        return Recovery.EXCUSED if self._is_anything_left_down() else Recovery.FAILED

    def _is_anything_left_down(self) -> bool:
        """Whether the plan stopped a node or a program for good. A program's crash does not count."""
        latest = {(run.node, run.program): run for run in self._pool.runs}
        if any(run.ended is not None and run.status is None for run in latest.values()):
            return True
        return not all(host.running for host in self._pool.hosts.values())

    def _running_clients(self) -> list[Client]:
        return [client for client in map(self._client_of, self._nodes) if client and client.is_up]

    async def _read_until_stable(self, healed_at: float) -> FinalReads:
        workload = self._workload
        clients = self._survivors()
        agreement = Agreement(workload, self._history, self._clock(), healed_at=healed_at)
        limit = workload.timeout
        while True:
            reads = await asyncio.gather(*(self._read(client, limit) for client in clients))
            if final := agreement.add_round(reads, self._clock()):
                return final
            if any(read.end - read.start >= limit for read in reads):
                # The set may have grown too large for a timeout that suits one write.
                limit = max(limit, min(2 * limit, workload.agree_within / 4))
            await asyncio.sleep(min(ROUND_INTERVAL, workload.stable_for / 2))

    def _survivors(self) -> list[Client]:
        """Return the clients that must agree. A node whose program stays down cannot catch up."""
        latest = {(run.node, run.program): run for run in self._pool.runs}
        down = {
            node
            for (node, program), run in latest.items()
            if run.ended is not None and run.status != 0 and self._workload.program in {"", program}
        }
        up = self._running_clients()
        # If a program is down everywhere, the store may not need it.
        return [client for client in up if client.host.name not in down] or up
