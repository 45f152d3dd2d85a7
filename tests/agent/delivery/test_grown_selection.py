"""A retry at a new agent selects again, and may name a member in another part than before."""

import asyncio
import json
from collections import Counter
from contextlib import AsyncExitStack

import pytest

from gossip import Cluster, Config
from tests.support.agents import FAST, eventually, running
from tests.support.firing import ID, fire, states
from tests.support.web_servers import OTHER_ID

pytestmark = pytest.mark.slow

FIRST = [letter * 60 for letter in "wxyz"]
LATER = [letter * 60 for letter in "abcd"]
"""Only a few such names fit in one event. The later ones sort first, so they move the others."""
QUERY = f"where=app=web&id={ID}&receipts=handled"


@pytest.mark.parametrize("kind", ["user", "latest"])
@pytest.mark.parametrize("restarts", [False, True])
def test_agents_run_the_event_once(servers, kind, restarts):
    servers.start("old", tags={})
    servers.start(*FIRST, kind=kind)
    assert servers.fire(QUERY, at="old")[0] == 200
    if restarts:
        servers.restart(FIRST[-1])
    servers.start(*LATER, kind=kind)
    servers.start("new", tags={})

    status, text = servers.fire(QUERY, at="new")

    assert status == 200, text
    receipts = states(json.loads(text))
    assert {receipts[name] for name in FIRST + LATER} == {("handled", 0)}
    assert servers.ran == {name: ["v1"] for name in FIRST + LATER}
    assert len(servers.machines.get(FIRST[-1], "/v1/event/feed")["Entries"]) == 1

    servers.fire(QUERY.replace(ID, OTHER_ID), at="new")
    assert servers.ran == {name: ["v1", "v1"] for name in FIRST + LATER}


@pytest.mark.virtual_time
async def test_library_members_run_the_event_once():
    ran = Counter()

    async def add(names):
        for name in names:
            config = Config.lan(name, bind="127.0.0.1", port=0, tags={"app": "web"}, **FAST)
            member = Cluster(config, seeds=[old.gossip])

            async def deploy(_event, name=name):
                ran[name] += 1

            member.on_event("deploy", deploy)
            await members.enter_async_context(member)
        await asyncio.sleep(5)

    async with running("old") as old, running("new") as new, AsyncExitStack() as members:
        await add(FIRST)
        await fire(old, f"deploy?{QUERY}", b"v1")
        await add(LATER)
        await new.agent.join(old.gossip)
        await eventually(lambda: len(new.agent.cluster.members()) == 10)

        answer = await fire(new, f"deploy?{QUERY}", b"v1")

        await asyncio.sleep(5)
        assert ran == dict.fromkeys(FIRST + LATER, 1)
        assert answer["Receipts"]["Complete"]
