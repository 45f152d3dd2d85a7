"""Library members with files, each on a virtual machine. It uses only what 0.9.9 has too."""

import asyncio
import shutil
from inspect import Parameter, Signature, signature

from gossip import Cluster, Config, JoinError, MemberStatus
from simulations.virtual import VirtualLoop

A, B, C, D = (bytes([number]) * 32 for number in (1, 2, 3, 4))


def play(story, folder, seed=1):
    """Run ``story(pool)`` in virtual time, and return its result."""

    async def main():
        pool = Pool(folder)
        try:
            return await story(pool)
        finally:
            for machine in list(pool.loop.machines.values()):
                await machine.kill()

    with asyncio.Runner(loop_factory=lambda: VirtualLoop(seed, limit=1e7)) as runner:
        return runner.run(main())


class Pool:
    """`up` has the running members. Each machine's disk is a folder with its name."""

    def __init__(self, folder):
        self.loop = asyncio.get_running_loop()
        self.folder = folder
        self.up = {}

    def on(self, name, work):
        """Run an awaitable on a machine."""

        async def awaited():
            return await work

        with self.loop.on_machine(self.loop.machine_called(name)):
            return asyncio.create_task(awaited())

    async def start(self, name, keys, seed=None, *, files=("snapshot", "keyring_file"), **settings):
        """Start a member with these configured keys. Return whether it has joined the seed."""
        paths = {kind: self.folder / name / kind for kind in files}
        self.up[name] = Cluster(Config.lan(name, keys=keys, **settings), **paths)
        await self.on(name, self.up[name].start())
        return seed is not None and await self.join(name, seed)

    async def join(self, name, seed):
        try:
            await self.on(name, self.up[name].join([self.up[seed].local_address]))
        except JoinError:
            return False
        return True

    async def form(self, names, keys, **options):
        first, *others = names
        await self.start(first, keys, **options)
        for name in others:
            assert await self.start(name, keys, first, **options)
        await asyncio.sleep(5)

    async def leave(self, name):
        member = self.up.pop(name)
        await self.on(name, member.leave())
        await self.on(name, member.close())

    async def crash(self, name):
        del self.up[name]
        await self.loop.machines[name].kill()

    def copy_disk(self, source, target):
        shutil.rmtree(self.folder / target, ignore_errors=True)
        shutil.copytree(self.folder / source, self.folder / target)

    def cut_off(self, name):
        self.loop.network.cut("link", lambda one, other: (one.name == name) != (other.name == name))

    async def change(self, name, operation, key, **options):
        """Install, use or remove a key at a member, and return the result."""
        return await self.on(name, getattr(self.up[name].keys, operation)(key, **options))

    async def rotate(self, name, key, after_step=None):
        """Rotate at a member, and return the last step. ``after_step(action)`` is awaited."""

        async def steps():
            async for step in self.up[name].keys.rotate(key):
                if step.ok and after_step:
                    await after_step(step.action)
            return step

        return await self.on(name, steps())

    def keys(self, name):
        return self.up[name].gossip_keys()

    def alive(self, name):
        members = self.up[name].members()
        return {one.name for one in members if one.status is MemberStatus.ALIVE}

    def is_whole(self, names=None):
        """Whether these members, or all that run, list each other and nobody else as alive."""
        names = set(names or self.up)
        return all(self.alive(name) == names for name in names)


def story(function):
    """Make a test of a coroutine function whose first argument is the pool."""

    def test(tmp_path, **arguments):
        play(lambda pool: function(pool, **arguments), tmp_path)

    _, *others = signature(function).parameters.values()
    folder = Parameter("tmp_path", Parameter.POSITIONAL_OR_KEYWORD)
    test.__signature__ = Signature([folder, *others])
    return test
