"""Library members on machines of their own, for tests with the marker `virtual_time`."""

import asyncio
from contextlib import asynccontextmanager
from unittest.mock import patch

from gossip import Cluster, Config, MemberStatus


async def until(condition, within=120):
    async with asyncio.timeout(within):
        while not condition():  # noqa: ASYNC110 - in virtual time
            await asyncio.sleep(0.01)


class Machines:
    """Each member joins through the first, and leaves at its close."""

    def __init__(self):
        self.loop = asyncio.get_running_loop()
        self.members = {}

    def __getitem__(self, name):
        return self.members[name]

    def machine(self, name):
        return self.loop.machine_called(name)

    async def start(self, name, handler=None, *, settings=(), **options):
        """Start a member. `handler` gets the events called "deploy"."""
        seeds = [first.local_address for first in list(self.members.values())[:1]]
        member = Cluster(Config.lan(name, **dict(settings)), **{"seeds": seeds} | options)
        if handler:
            member.on_event("deploy", handler)
        self.members[name] = member
        await self.call(name, "start")
        return member

    def call(self, name, method, *arguments, **options):
        """Return the task of a member's method, which runs on that member's machine."""
        with self.loop.on_machine(self.machine(name)):
            return asyncio.create_task(getattr(self[name], method)(*arguments, **options))

    async def settle(self):
        """Wait until all list each other, and the gossip of their joins has ended."""
        members = self.members.values()
        await until(lambda: all(one.count(MemberStatus.ALIVE) == len(members) for one in members))
        await asyncio.sleep(3)


@asynccontextmanager
async def machines():
    """Provide `Machines`, and kill them all at the end."""
    pool = Machines()
    try:
        yield pool
    finally:
        for name in pool.members:
            await pool.machine(name).kill()


def slow_disks(seconds):
    """Return a context manager in which each write of a virtual machine takes this long."""
    submit, loop = virtual_worker().submit, asyncio.get_running_loop()

    def submit_later(worker, work, done):
        loop.call_later(seconds, submit, worker, work, done)

    return patch.object(virtual_worker(), "submit", submit_later)


def virtual_worker():
    """Return the class of a virtual machine's disk worker."""
    return type(asyncio.get_running_loop().machine_called("any").worker("disk"))
