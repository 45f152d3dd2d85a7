"""One run: start the testbed, work under faults, wait for calm and compare the servers."""

import asyncio
import json
import random
import time
from collections import Counter
from itertools import cycle
from typing import Any
lazy from collections.abc import Callable
lazy from pathlib import Path

from simulations.local.wait import eventually
from simulations.selftest.consistency.client import Client
from simulations.selftest.consistency.history import ViolationError
from simulations.selftest.consistency.nemesis import Fault, inflict, schedule
from simulations.selftest.consistency.testbed import PATIENCE, Testbed
from simulations.selftest.consistency.workers import Workers

__all__ = ["Run"]

REQUIRED = ("get", "put", "cas", "insert", "acquire", "watch")
"""A run fails unless each of these succeeded."""
COMPARED = ("kv/?recurse&", "session/list?", "catalog/nodes?", "health/state/any?")
CALM = 3.0
"""Seconds between groups of faults."""


class Run:
    """A run in `folder`. It ends at the first violation, and then writes ``history.json``.

    With `stale`, workers read with ``?stale`` while a server is cut off. Such a run must fail.
    """

    def __init__(self, folder: Path, seed: int, *, stale: bool = False) -> None:
        rng = random.Random(seed)
        self.bed = Testbed(folder, seed)
        self.client = Client(self.bed.servers, rng)
        self.faults = Counter[str]()
        self.problems: list[str] = []
        self.checked = 0
        self._folder = folder
        self._workers = Workers(self.client, rng, stale=stale)
        # The servers take turns: while the leader is cut off, nothing is written that a read could miss.
        cuts = cycle([Fault("cut", "server", 4, pick)] for pick in range(3))
        self._schedule = cuts if stale else schedule(seed)

    async def execute(self, seconds: float, progress: Callable[[str], None]) -> None:
        """Inflict faults for at least `seconds`. The verdict is in `problems`."""
        try:
            async with self.bed.running():
                async with asyncio.TaskGroup() as tasks:
                    tasks.create_task(self._workers.run())
                    tasks.create_task(self._check_rounds())
                    await self._disturb(seconds, progress)
                    self._workers.is_stopping = True
                await self._check_calm()
        except* (ViolationError, TimeoutError) as errors:
            self.problems += _messages(errors)
            rounds = [one.to_dict() for one in self._workers.rounds]
            text = json.dumps({"problems": self.problems, "rounds": rounds}, indent=1)
            (self._folder / "history.json").write_text(text)

    async def _disturb(self, seconds: float, progress: Callable[[str], None]) -> None:
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            await inflict(self.bed, next(self._schedule), self._record)
            await self.bed.recover()
            await asyncio.sleep(CALM)
            total = sum(self.client.counts.values(), Counter[str]())
            progress(
                f"{total.total():,} operations, {total['unknown']:,} unknown, "
                f"{self.faults.total()} faults, {self.checked} rounds checked"
            )

    def _record(self, fault: Fault, victims: list[str]) -> None:
        self.faults[f"{fault.action} {fault.target}"] += 1
        with (self._folder / "faults.log").open("a") as log:
            log.write(f"{time.strftime('%X')} {time.monotonic():.3f} {fault} {victims}\n")

    async def _check_rounds(self) -> None:
        rounds = self._workers.rounds
        while rounds:
            self.bed.check()
            # Staying one round behind gives a late write the time to arrive.
            if (len(rounds) > 2 or self._workers.is_stopping) and not rounds[0].users:
                await self._workers.audit()
                self.checked += 1
            else:
                await asyncio.sleep(0.5)

    async def _check_calm(self) -> None:
        async def expired() -> bool:
            return not (await self.client.insist("GET", "session/list?consistent")).data

        async def agree() -> bool:
            copies: dict[str, list[Any]] = {}
            for one in self.bed.servers:
                copies[one.name] = [
                    (await one.call("GET", f"/v1/{path}stale")).json() for path in COMPARED
                ]
            (self._folder / "data.json").write_text(json.dumps(copies, indent=1))
            first, *others = copies.values()
            return all(other == first for other in others)

        if idle := [kind for kind in REQUIRED if not self.client.counts[kind]["ok"]]:
            raise ViolationError(f"the run proves nothing: no {', '.join(idle)} succeeded")
        await eventually(expired, within=PATIENCE, what="all sessions expire", every=0.5)
        for entry in (await self.client.insist("GET", "kv/lock/?recurse&consistent")).data or ():
            if entry.get("Session"):
                raise ViolationError(f"a vanished session holds a lock: {entry}")
        await eventually(agree, within=PATIENCE, what="all servers hold the same data", every=0.5)
        self.bed.check()


def _messages(error: BaseException) -> list[str]:
    if isinstance(error, BaseExceptionGroup):
        return [message for inner in error.exceptions for message in _messages(inner)]
    return [str(error)]
