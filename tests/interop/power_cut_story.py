"""A power cut after which ``db`` stays off, in virtual time: ``power_cut_story.py FOLDER``.

`before` boots the other agents, stops them while they still wait for ``db``, and leaves their data
directories in the folder. `after` starts them from there. As a program, this file runs `after` and
prints the alarms as JSON. The previous release runs it too, so it uses only what that one has.
"""

import asyncio
import json
import shutil
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from agent.version import VERSION
from simulations.virtual import VirtualLoop
from tests.agent.incidents.fleet import Fleet
from tests.agent.incidents.plan import Plan
from tests.agent.incidents.record import Record

SURVIVORS = "web-1", "web-2"
NAMES = "db", *SURVIVORS


async def before(fleet, folder):
    for name in NAMES:
        await fleet.start(name)
    await asyncio.sleep(15)
    for name in NAMES:
        await fleet.kill(name, power=True)
    for name in SURVIVORS:
        await fleet.start(name)
    await asyncio.sleep(15)
    for name in SURVIVORS:
        await fleet.stop(name)
        shutil.copytree(fleet.disks.folder(name), folder / name)


async def after(fleet, folder):
    for name in SURVIVORS:
        fleet.clock_errors[name] = 60  # the first part took less
        shutil.copytree(folder / name, fleet.disks.folder(name), dirs_exist_ok=True)
        await fleet.start(name)
    await asyncio.sleep(120)


def play(part, folder):
    """Run a part, and return the kind and the members of each alarm."""

    async def run():
        await fleet.listen()
        try:
            await part(fleet, folder)
        finally:
            await fleet.close()

    loop = VirtualLoop(1, limit=3600)
    with TemporaryDirectory() as disks:
        fleet = Fleet(loop, Record(Plan(1, NAMES, (), expects_back=True)), Path(disks))
        with fleet.simulated(), asyncio.Runner(loop_factory=lambda: loop) as runner:
            runner.run(run())
    return [[one.kind, *one.members] for one in fleet.inbox if one.is_open]


if __name__ == "__main__":
    alarms = play(after, Path(sys.argv[1]))
    json.dump({"release": VERSION, "alarms": alarms}, sys.stdout)
