"""A power cut after which ``db`` stays off, in virtual time: ``power_cut_story.py FOLDER``.

`before` boots the other agents, stops them while they still wait for ``db``, and leaves their data
directories in the folder. `after` starts them from there. As a program, this file runs `after` and
prints the alarms as JSON. The previous release runs it too, so it imports only what that
release installs, and nothing from the tests.
"""

import asyncio
import json
import logging
import shutil
import sys
from contextlib import closing, suppress
from pathlib import Path
from tempfile import TemporaryDirectory, mkdtemp

from agent.version import VERSION
from simulations.virtual import VirtualLoop
from simulations.virtual_agent import VirtualAgent, config_from_flags, simulated_system
from simulations.world.disk import EPOCH

SURVIVORS = "web-1", "web-2"
NAMES = "db", *SURVIVORS
RECEIVER = "chat"
RECEIVER_PORT = 8065


class Machines:
    """The agents on their virtual machines, and the webhook that they notify."""

    def __init__(self, loop, scratch):
        self.loop = loop
        self.scratch = scratch
        self.ips = {name: loop.machine_called(name).ip for name in (*NAMES, RECEIVER)}
        self.disks = {name: mkdtemp(dir=scratch) for name in NAMES}
        self.clock_error = 0
        self.running = {}
        self.messages = []

    def on(self, name, work):
        with self.loop.on_machine(self.loop.machines[name]):
            return self.loop.create_task(work)

    async def listen(self):
        async def receive(reader, writer):
            with closing(writer), suppress(OSError, EOFError):  # the sender may lose power
                head = await reader.readuntil(b"\r\n\r\n")
                size = int(head.lower().partition(b"content-length:")[2].split()[0])
                self.messages.append(json.loads(await reader.readexactly(size)))
                writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")

        await self.on(RECEIVER, asyncio.start_server(receive, self.ips[RECEIVER], RECEIVER_PORT))

    async def start(self, name):
        flags = [
            f"-node={name}",
            f"-bind={self.ips[name]}",
            f"-data-dir={self.disks[name]}",
            "-expect-back=60s",
            f"-notify=http://{self.ips[RECEIVER]}:{RECEIVER_PORT}/hook",
            *(f"-retry-join={self.ips[other]}" for other in NAMES),
        ]

        async def start():
            self.running[name] = VirtualAgent(lambda: config_from_flags(flags), server_port=False)
            await self.running[name].start()

        self.loop.network.mend(f"power {name}")
        await self.on(name, start())

    async def stop(self, name):
        """Do what SIGTERM does."""
        daemon = self.running.pop(name)
        await self.on(name, daemon.promise_return())
        await self.on(name, daemon.agent.leave())
        await self.on(name, daemon.close())
        await self.loop.machines[name].kill()

    async def cut_power(self, name):
        self.loop.network.partition(f"power {name}", [[name]])
        # A simulated kill runs cleanup code, which writes. So the next start uses a copy.
        copy = mkdtemp(dir=self.scratch)
        self.disks[name] = shutil.copytree(self.disks[name], copy, dirs_exist_ok=True)
        del self.running[name]
        await self.loop.machines[name].kill()


async def before(machines, folder):
    for name in NAMES:
        await machines.start(name)
    await asyncio.sleep(15)
    for name in NAMES:
        await machines.cut_power(name)
    for name in SURVIVORS:
        await machines.start(name)
    await asyncio.sleep(15)
    for name in SURVIVORS:
        await machines.stop(name)
        shutil.copytree(machines.disks[name], folder / name)


async def after(machines, folder):
    machines.clock_error = 60  # the first part took less
    for name in SURVIVORS:
        shutil.copytree(folder / name, machines.disks[name], dirs_exist_ok=True)
        await machines.start(name)
    await asyncio.sleep(120)


def play(part, folder):
    """Run a part, and return the kind and the members of each alarm."""

    async def run():
        await machines.listen()
        try:
            await part(machines, folder)
        finally:
            for name in (*machines.running, RECEIVER):
                await loop.machines[name].kill()

    def wall(_machine):
        return EPOCH + loop.time() + machines.clock_error

    loop = VirtualLoop(1, limit=3600)
    with TemporaryDirectory() as scratch:
        machines = Machines(loop, scratch)
        with (
            simulated_system(loop, 1, logging.NullHandler(), wall),
            asyncio.Runner(loop_factory=lambda: loop) as runner,
        ):
            runner.run(run())
    return [[one["kind"], *one["members"]] for one in machines.messages if one["state"] == "open"]


if __name__ == "__main__":
    alarms = play(after, Path(sys.argv[1]))
    json.dump({"release": VERSION, "alarms": alarms}, sys.stdout)
