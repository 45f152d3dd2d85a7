"""A seeded story of key changes, during which members leave, crash, join and return.

The witness is each member's own keyring and member list. The rules:

    K1  a member whose join has succeeded is not locked out while it runs
    K2  once a rotation has succeeded, the pool has one primary key
    K3  a removed spare key is gone after its holder's first contact with a member that remembers
    K4  a member that has missed a rotation stays out with its old keys, and returns with the current one
    K5  no returning member brings a key back to the others
"""

import asyncio
from collections import Counter
from random import Random

ACTIONS = ("list", "install", "use", "verify")
OPERATORS = ("m0", "m1")
"""The members at which keys are changed. They always run."""
SETTLE_TIME = 45.0
"""Seconds in which a member that is locked out is listed as failed."""


class Story:
    """`happened` counts the situations that the seed has reached."""

    def __init__(self, pool, seed):
        self.pool = pool
        self.dice = Random(seed)
        self.happened = Counter()
        self.key = self._new_key()  # the one in the secret store
        self.configured = {}
        self.crashed = []
        self.left = []

    async def play(self):
        for number in range(self.dice.randint(4, 6)):
            await self._start(f"m{number}")
        await asyncio.sleep(5)
        for name in self._others():
            self.pool.copy_disk(name, f"{name}.backup")
        rounds = (self._rotation, self._rotation, self._two_rotations, self._by_hand, self._spare)
        for _ in range(3):
            await self.dice.choice(rounds)()
        return self.happened

    # Machines

    def _new_key(self):
        return self.dice.randbytes(32)

    def _others(self):
        return [name for name in self.pool.up if name not in OPERATORS]

    async def _start(self, name):
        """Start a member with the configuration that it has. One that cannot join is stopped."""
        key = self.configured.setdefault(name, self.key)
        seed = self.dice.choice(sorted(self.pool.up)) if self.pool.up else None
        if await self.pool.start(name, (key,), seed) or seed is None:
            return True
        await self.pool.leave(name)
        self.left.append(name)
        return False

    async def _incident(self):
        kind = self.dice.choice(("leave", "crash", "newcomer", "return", "old disk", "pause"))
        name = self.dice.choice(self._others() or [None])
        if kind == "pause":
            await asyncio.sleep(self.dice.choice((1, 20, 70)))
        elif kind == "newcomer":
            await self._start(f"m{len(self.configured)}")
        elif kind == "return" and self.left:
            await self._start(self.left.pop())
        elif kind == "leave" and name:
            await self.pool.leave(name)
            self.left.append(name)
        elif kind == "crash" and name:
            await self.pool.crash(name)
            self.crashed.append(name)
        elif kind == "old disk" and name and (self.pool.folder / f"{name}.backup").exists():
            await self.pool.leave(name)
            self.pool.copy_disk(f"{name}.backup", name)
            await self._start(name)
        else:
            return
        self.happened[kind] += 1

    async def _after_step(self, action):
        while action in ACTIONS and self.dice.random() < 0.5:
            await self._incident()

    # Rounds

    async def _rotation(self):
        key = self._new_key()
        last = await self.pool.rotate("m0", key, self._after_step)
        self.happened["rotation" if last.ok else "stopped rotation"] += 1
        await self._finish(key)

    async def _two_rotations(self):
        async def pause(_action):
            await asyncio.sleep(self.dice.choice((0, 0, 0.001, 2, 30, 70)))

        async def rotation(name, key):
            await pause("start")
            return await self.pool.rotate(name, key, pause)

        keys = self._new_key(), self._new_key()
        ends = await asyncio.gather(*map(rotation, OPERATORS, keys, strict=True))
        self.happened[f"two rotations, {sum(end.ok for end in ends)} succeed"] += 1
        if any(end.ok for end in ends):
            self._check_one_primary_key()
        await self._finish(keys[0])

    async def _by_hand(self):
        """Consul's procedure, with members that arrive between the install and the use."""
        key = self._new_key()
        await self.pool.change("m0", "install", key)
        await asyncio.sleep(self.dice.choice((0, 30, 90)))
        await self._start(f"m{len(self.configured)}")
        await asyncio.sleep(self.dice.choice((2, 90)))
        await self.pool.change(self.dice.choice(sorted(self.pool.up)), "use", key)
        self.happened["by hand"] += 1
        await self._finish(key)

    async def _spare(self):
        if not self._others():
            return
        spare, name = self._new_key(), self.dice.choice(self._others())
        assert (await self.pool.change("m0", "install", spare)).ok
        kind = self.dice.choice(("leave", "crash", "cut"))
        if kind == "cut":
            self.pool.cut_off(name)
        else:
            await getattr(self.pool, kind)(name)
        await asyncio.sleep(self.dice.choice((1, 70)) if kind != "cut" else 70)
        await self.pool.change("m1", "remove", spare)
        await asyncio.sleep(self.dice.choice((1, 70)))
        if kind == "cut":
            self.pool.loop.network.mend()
            assert await self.pool.join(name, "m0")
        else:
            assert await self._start(name)
        await asyncio.sleep(1)
        holders = [one for one in self.pool.up if spare in self.pool.keys(one)]
        assert not holders, f"K3: {holders} accept a removed key after a {kind}"
        self.happened[f"spare key and {kind}"] += 1
        await asyncio.sleep(SETTLE_TIME)

    async def _finish(self, key):
        """Do as the manual says: bring members back, repeat the rotation, and update the others."""
        await asyncio.sleep(SETTLE_TIME)
        self._check_nobody_is_locked_out()
        while self.crashed:
            await self._start(self.crashed.pop())
        await asyncio.sleep(SETTLE_TIME)
        for name in self.left:
            await self.pool.on("m0", self.pool.up["m0"].force_leave(name))
        last = await self.pool.rotate("m0", key)
        assert last.ok, f"K2: the repeated rotation stops at {last.action}: {last.problem}"
        self._check_one_primary_key()
        self.key = key
        for name in self.left.copy():
            await self._repair(name)
        await asyncio.sleep(SETTLE_TIME)
        self._check_nobody_is_locked_out()
        rings = {self.pool.keys(name) for name in self.pool.up}
        assert {ring[0] for ring in rings} == {key}, "K2: a member has another primary key"
        assert self.pool.keys("m0") == self.pool.keys("m1") == (key,), "K5: a key has come back"

    async def _repair(self, name):
        self.left.remove(name)
        if await self._start(name):
            assert self.pool.keys(name)[0] == self.key, f"K4: {name} joins with a removed key"
            return
        self.left.remove(name)
        self.configured[name] = self.key
        assert await self._start(name), f"K4: {name} stays out with the current key"
        self.happened["repair"] += 1

    # Rules

    def _check_nobody_is_locked_out(self):
        views = {name: sorted(self.pool.alive(name)) for name in self.pool.up}
        assert self.pool.is_whole(), f"K1: running members do not list each other: {views}"

    def _check_one_primary_key(self):
        primaries = {self.pool.keys(name)[0] for name in self.pool.up}
        assert len(primaries) == 1, f"K2: the pool has {len(primaries)} primary keys"
