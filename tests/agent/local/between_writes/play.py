"""Plays a story in virtual time, and counts what really happened in it."""

import asyncio
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple
lazy from collections import Counter

from agent.local.anti_entropy.order import MAX_TOGETHER
from agent.local.anti_entropy.schedule import FULL_INTERVAL
from agent.store.store import Store
from tests.agent.local.between_writes.catalog import WatchedCatalog
from tests.agent.local.between_writes.judge import Fault, Judge
from tests.agent.local.between_writes.rig import Rig
from tests.agent.local.between_writes.story import NODE, Lose, Pause, Restart, story_text
from tests.support.virtual_time import in_virtual_time

MAX_WRITES = 500
"""The sync of one round must have ended after the time of this many writes."""


class Outcome(NamedTuple):
    """The faults of the first round that has any, and the operations and writes up to its end."""

    story: tuple
    faults: list[Fault]
    counts: Counter
    trace: list[str]

    def __str__(self):
        return "\n".join([story_text(self.story), *self.trace, *map(str, self.faults)])


def play(story):
    restarts = any(isinstance(one, Restart) for each in story for one in each.operations)
    with TemporaryDirectory() as folder:
        return in_virtual_time(Player(Path(folder) if restarts else None).play(story))


class Player:
    def __init__(self, data_dir):
        self._trace = []
        self._judge = Judge()
        self._store = Store(None)
        self._catalog = WatchedCatalog(self._store, self._judge, self._trace)
        self._rig = Rig(self._catalog, data_dir)

    async def play(self, story):
        await self._store.start()
        await self._rig.start()
        try:
            await self._wait_for_sync()
            for one in story:
                await self._play_round(one)
                if self._judge.faults:
                    break
        finally:
            await self._rig.stop()
            await self._store.close()
        return Outcome(story, self._judge.faults, self._judge.counts, self._trace)

    async def _play_round(self, one):
        self._catalog.seconds = one.write_seconds
        for operation in one.operations:
            if isinstance(operation, Pause):
                await asyncio.sleep(operation.writes * one.write_seconds)
                continue
            self._trace.append(repr(operation))
            before = self._rig.view()
            await self._rig.apply(operation)
            after = self._rig.view()
            self._judge.agent_changed(after)
            if after != before or isinstance(operation, Lose | Restart):
                self._judge.counts.update(kinds_of(operation, before, after))
                self._judge.counts["operations during a write"] += self._catalog.is_busy
        await self._wait_for_sync()
        if any(isinstance(operation, Lose) for operation in one.operations):
            await asyncio.sleep(2 * FULL_INTERVAL)  # only a full sync finds what was lost
            await self._wait_for_sync()
        self._judge.sync_ended()
        self._trace.append("the sync has ended")

    async def _wait_for_sync(self):
        """Wait until no request is on its way, and no change is pending or deferred."""
        for _ in range(MAX_WRITES):
            await asyncio.sleep(max(self._catalog.seconds, 1.0) * 1.001)
            if not self._catalog.is_busy and not self._rig.local.changes:
                return
        self._judge.faults.append(Fault("endless", "the sync does not end"))


def kinds_of(operation, before, after):
    """Yield the names under which an operation is counted."""
    kind = type(operation).__name__
    if hasattr(operation, "owner"):
        kind += ": node" if operation.owner == NODE else ": service"
    if getattr(operation, "replace_checks", False):
        kind += ": replace checks"
    yield kind
    lost = {check.owner for key, check in before.checks.items() if key not in after.checks}
    gained = {check.owner for key, check in after.checks.items() if key not in before.checks}
    for owner in lost & gained:
        yield "changed check IDs: node" if owner == NODE else "changed check IDs: service"
    for owner in gained:
        if sum(one.notes for one in after.checks.values() if one.owner == owner) > MAX_TOGETHER:
            yield "checks beyond one write"
