"""An agent is upgraded from the previous release and downgraded again, with its data directory."""

import base64
import json
import os
import subprocess
import sys
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from agent.version import VERSION
from gossip.wire.address import join_host_port
from simulations.cluster.cluster import all_see
from simulations.local.agent import DEFAULT_COMMAND, LocalAgent, our_agent
from simulations.local.wait import eventually
from tests.interop import power_cut_story as story
from tests.support.clients import settings
from tests.support.receivers import hook

pytestmark = pytest.mark.interop

WITHIN = 45


async def test_no_handled_event_repeats_and_an_open_alarm_gets_its_end(
    previous_release, start_ours, ports, tmp_path
):
    """The upgrade follows a SIGTERM, and the downgrade a kill. An event and an alarm span each."""
    handled, watched = tmp_path / "handled", tmp_path / "watched"
    handled.touch()
    watched.touch()
    fired = []
    sender = await start_ours("sender")
    db = our_agent("db", ports=ports, folder=tmp_path / "db", server=False, fork=True)
    place = {"http_port": ports.take(), "gossip_port": ports.take(), "folder": tmp_path / "web"}

    async def fire():
        fired.append(f"v{len(fired)}")
        await sender.fire("deploy", fired[-1].encode(), coalesce=False)

    def seen():
        runs = map(json.loads, watched.read_text().splitlines())
        payloads = [base64.b64decode(one["Payload"]).decode() for run in runs for one in run]
        return handled.read_text().split(), payloads

    async def all_ran_once():
        await eventually(lambda: seen() == (fired, fired), within=WITHIN, what=lambda: str(seen()))

    async with AsyncExitStack() as stack, hook() as chat:
        values = {
            "event_handlers": [f"user:deploy=cat >>{handled}"],
            "watches": [{"type": "event", "args": ["sh", "-c", f"cat >>{watched}"]}],
            "notify": [chat.url],
            "retry_join": [join_host_port(*sender.local_address)],
        }
        flags = [f"-config-file={settings(tmp_path, 'web', values)}"]

        async def start(command):
            web = LocalAgent("web", command, arguments=flags, fork=True, **place)
            stack.push_async_callback(web.process.close)
            await web.restart(WITHIN)
            return web

        async def start_db():
            await db.restart(WITHIN)
            await db.join([web.gossip])
            await all_see([web, db], {"web", "db", "sender"}, within=WITHIN)

        async def is_told(state):
            await eventually(lambda: chat.told[-1:] == [(state, "failed", "db")], within=60)

        stack.push_async_callback(db.process.close)
        web = await start(previous_release)
        await start_db()
        await fire()
        await all_ran_once()
        for end, release in (("stop", DEFAULT_COMMAND), ("kill", previous_release)):
            await db.process.kill()
            await is_told("open")
            await getattr(web.process, end)()
            await fire()

            web = await start(release)
            await all_ran_once()
            await start_db()
            await is_told("resolved")
            await fire()
            await all_ran_once()

    assert set({body["id"]: body["state"] for body in chat.bodies}.values()) == {"resolved"}


def after_on(release, folder):
    """Run the second part of the story on the packages of a release's command."""
    program = Path(release[-2])
    if program.suffix == ".py":  # the launcher of an unpacked commit
        python, packages = sys.executable, program.parent.parent
    else:
        python, packages = program.resolve().with_name("python"), ""
    command = [python, "-P", story.__file__, folder]
    environment = os.environ | {"PYTHONPATH": str(packages)}
    return json.loads(subprocess.check_output(command, env=environment))


def test_a_member_that_is_awaited_since_a_power_cut_is_reported(previous_release, tmp_path):
    assert story.play(story.before, tmp_path) == []

    downgraded = after_on(previous_release, tmp_path)

    assert downgraded["release"] != VERSION
    assert downgraded["alarms"] == story.play(story.after, tmp_path) == [["failed", "db"]]
