"""A power cut of our agent, in a pool with an agent of the previous release."""

import sys
from contextlib import AsyncExitStack

import pytest

from simulations.local.agent import our_agent
from simulations.local.wait import eventually

pytestmark = [pytest.mark.interop, pytest.mark.timeout(300)]

WITHIN = 60
ON_A_DISK = """
import os, pathlib, sys
from gossip.driver import event_log_file
from gossip.handlers import cursors
from gossip.system import syncs
syncs.MAX_WAIT = cursors.MAX_WAIT = event_log_file.MAX_DELAY = 60  # the machine may be busy
def keep(descriptor):
    file = pathlib.Path(f"/proc/self/fd/{{descriptor}}")
    if file.is_file():
        copy = pathlib.Path({disk!r}, str(file.stat().st_ino))
        copy.with_suffix(".new").write_bytes(file.read_bytes())
        copy.with_suffix(".new").replace(copy)
os.fsync = keep
from gossip_agent_main import main
sys.exit(main())
"""


async def test_a_cut_loses_no_confirmed_event_and_repeats_no_run(previous_release, ports, tmp_path):
    disk = tmp_path / "disk"
    disk.mkdir()

    def agent(name, command):
        (tmp_path / f"{name}.ran").touch()
        flags = [f"-event-handler=user:job=cat >>{tmp_path}/{name}.ran"]
        folder = tmp_path / name
        return our_agent(
            name, ports=ports, folder=folder, server=False, command=command, arguments=flags
        )

    async def has_run(name, payload):
        file = tmp_path / f"{name}.ran"
        await eventually(lambda: payload in file.read_text().split(), within=WITHIN)
        return file.read_text().split()

    old = agent("old", previous_release)
    new = agent("new", (sys.executable, "-c", ON_A_DISK.format(disk=str(disk)), "agent"))
    downgraded = agent("new", previous_release)
    async with AsyncExitStack() as stack:
        for one in (old, new, downgraded):
            stack.push_async_callback(one.process.close)
        await old.restart(WITHIN)
        await new.restart(WITHIN)
        await new.join([old.gossip])
        await old.call("PUT", "/v1/event/fire/job?receipts=handled", b"v1", within=WITHIN)
        await old.leave(WITHIN)
        await new.fire("note", b"only-here")
        await new.process.close()  # a kill
        for file in (new.folder / "data/events").rglob("*"):
            if file.is_file():
                kept = disk / str(file.stat().st_ino)
                file.write_bytes(kept.read_bytes() if kept.exists() else b"")

        await new.restart(WITHIN)
        await old.restart(WITHIN)
        await old.join([new.gossip])
        await new.fire("job", b"v2")
        assert [await has_run("new", "v2"), await has_run("old", "v2")] == [["v1", "v2"]] * 2
        assert [event["Payload"] for event in (await old.events("note"))[0]] == [b"only-here"]

        await new.leave(WITHIN)
        await downgraded.restart(WITHIN)
        await downgraded.join([old.gossip])
        await old.fire("job", b"v3")
        assert await has_run("new", "v3") == ["v1", "v2", "v3"]
        assert "damaged" not in (new.folder / "log").read_text()
