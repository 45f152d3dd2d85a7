"""Requests that a hung server holds when gossip names another one."""

import asyncio

import pytest

from agent.forward.messages import Answer
from agent.http.query import parse_parameters
from tests.support.agents import HASTY, eventually, running
from tests.support.forwarding import join, server
lazy from agent.http.endpoint import Call

pytestmark = [pytest.mark.slow, pytest.mark.both_loops, pytest.mark.usefixtures("no_sync")]


@pytest.mark.parametrize("change", ["failed", "replaced"])
@pytest.mark.virtual_time
async def test_only_reads_and_renewals_move_to_another_server(change: str) -> None:
    held: list[Call] = []
    served: list[Call] = []
    resume = asyncio.Event()

    async def hang(call: Call, **_: object) -> Answer:
        held.append(call)
        await resume.wait()
        return Answer(200, b"old")

    async def answer(call: Call, **_: object) -> Answer:
        served.append(call)
        return Answer(200, b"new")

    async with (
        server("old", "dc1", bootstrap=True) as old,
        server("new", "dc1") as new,
        running("web", pool=HASTY) as web,
    ):
        old.listener.dispatcher.dispatch, new.listener.dispatcher.dispatch = hang, answer
        await join(new, old)
        await join(web, old)
        await eventually(lambda: len(web.agent.servers.of("dc1")) == 2)
        write = asyncio.ensure_future(web.put("/v1/kv/a", b"1"))
        moving = asyncio.gather(
            web.get("/v1/kv/a"),
            web.get("/v1/kv/b?index=5&wait=60s"),
            web.put("/v1/session/renew/s"),
        )
        await eventually(lambda: len(held) == 4)
        if change == "failed":
            await old.agent.lan.stop()
        else:
            claim = old.agent.cluster.local_member().tags
            await old.agent.cluster.set_tags({k: v for k, v in claim.items() if k != "bootstrap"})
            tags = new.agent.cluster.local_member().tags
            await new.agent.cluster.set_tags({**tags, "bootstrap": "1"})
        assert [one.text for one in await moving] == ["new"] * 3
        resume.set()
        assert ((await write).text, len(served)) == ("old", 3)
        query = next(call.target for call in served if "index" in call.target).partition("?")[2]
        assert float(parse_parameters(query)["wait"].removesuffix("s")) < 60
