"""The workers, which use the store and record what they see."""

import asyncio
import json
from collections import deque
from itertools import count
lazy import random
lazy from collections.abc import Awaitable, Callable

from simulations.selftest.consistency.history import Round, ViolationError
from simulations.selftest.consistency.locks import LOCK_DELAY, Acquisition
from simulations.selftest.consistency.register import Operation
lazy from simulations.selftest.consistency.client import Client, Reply

__all__ = ["Workers"]

TICK = 0.125
"""Workers start on multiples of this many seconds, so that few requests still overlap often."""


class Workers:
    """All workers of a run. `rounds` are not yet checked, and the last one is in use."""

    def __init__(self, client: Client, rng: random.Random, *, stale: bool) -> None:
        self.rounds = deque([Round(1)])
        self.is_stopping = False
        self._client = client
        self._random = rng
        self._mode = "stale" if stale else "consistent"
        self._values = map(str, count(1))
        self._watched_index = 0

    async def run(self) -> None:
        """Work until `is_stopping` is set and all requests have ended."""
        steps = [self._use_register] * 6 + [self._use_lock] * 3 + [self._insert, self._watch]
        async with asyncio.TaskGroup() as tasks:
            for step in steps:
                tasks.create_task(self._repeat(step))

    async def audit(self) -> None:
        """Read the final state of the oldest round, check its history and forget it."""
        past, insist = self.rounds[0], self._client.insist
        _record_read(past, await insist("GET", f"kv/register/{past.number}?consistent"))
        lock = await insist("GET", f"kv/lock/{past.number}?consistent")
        keys = await insist("GET", f"kv/insert/{past.number}/?keys&consistent")
        for problem in past.problems(set(keys.data or ()), lock.entry["LockIndex"]):
            raise ViolationError(f"round {past.number}: {problem}")
        await insist("DELETE", f"kv/insert/{past.number}/?recurse")
        self.rounds.popleft()

    async def _repeat(self, step: Callable[[Round], Awaitable[None]]) -> None:
        while not self.is_stopping:
            if self.rounds[-1].is_full:
                self.rounds.append(Round(self.rounds[-1].number + 1))
            current = self.rounds[-1]
            current.users += 1
            await step(current)
            current.users -= 1
            # A request straight after a response is the most likely to find a replica behind.
            if self._random.random() < 0.7:
                await _next_tick()

    async def _use_register(self, current: Round) -> None:
        kind = self._random.choice(("get", "get", "put", "cas"))
        path, expected = f"kv/register/{current.number}", ""
        if kind == "get":
            _record_read(current, await self._client.send(kind, "GET", f"{path}?{self._mode}"))
            return
        if kind == "cas":
            expected, index = next(reversed(current.indexes.items()))
            path += f"?cas={index}"
        value = next(self._values)
        reply = await self._client.send(kind, "PUT", path, value)
        current.operations.append(
            Operation(kind, reply.start, reply.end, reply.outcome, value, expected, reply.server)
        )

    async def _insert(self, current: Round) -> None:
        key = f"insert/{current.number}/{next(self._values)}"
        current.inserts[key] = (await self._client.send("insert", "PUT", f"kv/{key}?cas=0")).outcome

    async def _watch(self, _current: Round) -> None:
        mode, known = self._random.choice(("", "&consistent", "&stale")), self._watched_index
        path = f"kv/insert/?keys&separator=/&index={known}&wait=500ms{mode}"
        reply = await self._client.send("watch", "GET", path)
        if reply.outcome == "ok":
            if reply.consul_index < known:
                raise ViolationError(f"the watcher's index fell: {path} gave {reply}")
            self._watched_index = reply.consul_index

    async def _use_lock(self, current: Round) -> None:
        send, path = self._client.send, f"kv/lock/{current.number}"
        settings: dict[str, object] = {"TTL": "2s", "LockDelay": f"{LOCK_DELAY}s"}
        if self._random.random() < 0.5:
            settings["Checks"] = []  # this session outlives its node's failure
        created = await send("session", "PUT", "session/create", json.dumps(settings))
        if created.outcome != "ok":
            return
        session = created.data["ID"]
        for _ in range(10):
            await _next_tick()
            reply = await send("acquire", "PUT", f"{path}?acquire={session}")
            if reply.outcome in {"ok", "unknown"}:
                one = Acquisition(
                    session, reply.start, reply.end, reply.start, reply.outcome == "ok"
                )
                current.acquisitions.append(one)
                if one.is_certain:
                    await self._hold(path, one)
                break
        if self._random.random() < 0.8:  # the other sessions expire
            await send("destroy", "PUT", f"session/destroy/{session}")

    async def _hold(self, path: str, one: Acquisition) -> None:
        for _ in range(2):
            await _next_tick()
            reply = await self._client.send("holder", "GET", f"{path}?consistent")
            if reply.entry.get("Session") == one.session:
                one.held_until, one.lock_index = reply.start, reply.entry["LockIndex"]
        if self._random.random() < 0.75:
            reply = await self._client.send("release", "PUT", f"{path}?release={one.session}")
            if reply.outcome == "ok":
                one.held_until = reply.start
            if reply.outcome in {"ok", "unknown"}:
                one.delay = 0


async def _next_tick() -> None:
    await asyncio.sleep(TICK - asyncio.get_running_loop().time() % TICK)


def _record_read(current: Round, reply: Reply) -> None:
    if reply.outcome != "ok":
        return
    value, index = reply.entry["Value"], reply.entry["ModifyIndex"]
    current.operations.append(
        Operation("get", reply.start, reply.end, "ok", value, "", reply.server)
    )
    if current.indexes.setdefault(value, index) != index:
        raise ViolationError(f"a write was applied twice: at {current.indexes[value]} and {reply}")
