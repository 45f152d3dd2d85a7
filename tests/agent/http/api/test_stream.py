"""Server-sent events: order, resuming, gaps and tokens."""

import json
from contextlib import asynccontextmanager

import aiohttp
import pytest

from tests.support import internals
from tests.support.agents import eventually
from tests.support.forwarding import KEY, SERVER, encrypted
from tests.support.invented import invented


@pytest.fixture(autouse=True)
def _quick(monkeypatch):
    monkeypatch.setattr("agent.monitoring.feed.SCAN_INTERVAL", 0.02)
    monkeypatch.setattr("agent.http.api.stream.HEARTBEAT_INTERVAL", 0.05)


class Reader:
    def __init__(self, content):
        self.content, self.id = content, ""

    async def block(self):
        lines = (await self.content.readuntil(b"\n\n")).decode().strip().split("\n")
        fields = dict(line.split(": ", 1) for line in lines)
        self.id = fields["id"]
        return fields

    async def next(self, kind):
        """Return the next message, skipping comments and rows without a change."""
        fields = {}
        while "event" not in fields or fields["data"].endswith('"Change":null}'):
            fields = await self.block()
        assert fields["event"] == kind
        return json.loads(fields["data"])


@asynccontextmanager
async def watching(agent, path="agent/stream", last=""):
    url, timeout = f"http://127.0.0.1:{agent.port}/v1/{path}", aiohttp.ClientTimeout(30)
    async with aiohttp.request("GET", url, headers={"Last-Event-ID": last}, timeout=timeout) as got:
        assert got.content_type == "text/event-stream"
        yield Reader(got.content)


async def fire(agent, *names):
    for name in names:
        await agent.agent.user_events.sender.fire(name)


async def test_the_list_comes_once_and_then_only_news():
    hostile = "a\n\nevent: gap\r"
    async with invented(hostile) as (agent, others):
        await fire(agent, "old")
        async with watching(agent) as stream:
            assert [row["Name"] for row in await stream.next("members")] == ["one", hostile]
            others.fail(hostile)
            news = await stream.next("change")
            assert news["Member"]["State"] == news["Change"]["After"] == "failed"
            await fire(agent, "new")
            assert await stream.next("event") == (await agent.get("/v1/event/list")).json[-1]
        await eventually(lambda: not agent.http.gate.blocked)
        assert not internals.feed_listeners(agent.agent.cluster.feed)


async def test_a_cut_after_every_message_loses_and_repeats_nothing():
    async with invented() as (agent, others):
        async with watching(agent) as stream:
            await stream.next("members")
        others.join(*"abc")
        await fire(agent, *"xyz")
        seen = ""
        while len(seen) < 6:
            async with watching(agent, last=stream.id) as stream:
                name = ""
                while not name:  # rows without a change may repeat
                    data = json.loads((await stream.block())["data"])
                    name = data.get("Name") or (data["Change"] or {}).get("Member")
                seen += name
        assert seen == "abcxyz"
        for name in "abc":
            others.confirm_events(name)


async def test_new_tags_and_a_long_backlog_follow_a_cut():
    names = [str(number) for number in range(150)]
    async with invented() as (agent, others):
        async with watching(agent, "agent/members/stream") as stream:
            await stream.next("members")
        await eventually(lambda: not agent.http.gate.blocked)
        await agent.agent.cluster.set_tags({"a": "b"})
        others.join(*names)
        async with watching(agent, f"agent/members/stream?id={stream.id}") as stream:
            assert json.loads((await stream.block())["data"])["Member"]["Tags"] == {"a": "b"}
            assert [(await stream.next("change"))["Change"]["Member"] for _ in names] == names


async def test_a_cut_before_the_list_does_not_skip_it():
    async with invented() as (agent, _):
        async with watching(agent, "agent/stream?of=overview,members") as stream:
            await stream.next("overview")
        async with watching(agent, last=stream.id) as stream:
            await stream.next("members")


@pytest.mark.parametrize("last", ["17.1", "99999999999999999999.5", "nonsense"])
async def test_an_unknown_id_gives_gaps_and_everything_that_is_kept(last):
    async with invented() as (agent, _):
        await fire(agent, "kept")
        async with watching(agent, last=last) as stream:
            for kind in ("gap", "members", "gap", "event"):
                await stream.next(kind)


async def test_unknown_and_blocked_parts_and_a_missing_pool_are_refused():
    async with invented(http_config={"block_endpoints": ("/v1/event",)}) as (agent, _):
        for query, status in (("of=keys", 400), ("of=events", 403), ("of=members&wan=1", 404)):
            assert (await agent.get(f"/v1/agent/stream?{query}")).status == status


async def test_a_token_sees_only_its_share_until_it_is_revoked():
    acls = {"acl_datacenter": "dc1", "acl_default_policy": "deny", "acl_master_token": "master"}
    settings = SERVER | encrypted(KEY) | acls
    async with invented("web", "secret", bootstrap=True, **settings) as (agent, others):

        async def allow(prefix):
            names = {"node": prefix, "event": prefix, "agent": ""}
            rules = json.dumps({kind: {name: {"policy": "read"}} for kind, name in names.items()})
            body = json.dumps({"ID": "t", "Rules": rules}).encode()
            assert (await agent.put("/v1/acl/update?token=master", body)).status == 200

        await eventually(lambda: agent.store.catalog.instances("consul"))
        await allow("web")
        async with watching(agent, "agent/stream?token=t") as stream:
            assert [row["Name"] for row in await stream.next("members")] == ["web"]
            await fire(agent, "secret", "web")
            assert (await stream.next("event"))["Name"] == "web"
            others.join("secret-2")
            others.fail("web", "secret", by=("secret-2",))
            assert "secret" not in str(await stream.next("change"))
            overview = await agent.get("/v1/agent/overview?token=t&coordinates")
            assert ("secret" in overview.text, overview.json["Counts"]["failed"]) == (False, 1)
            await allow("")
            while (fields := await stream.block()).get("event") != "members":
                pass
            assert "secret" in fields["data"]
            await fire(agent, "secret-now")
            assert (await stream.next("event"))["Name"] == "secret-now"
            await agent.put("/v1/acl/destroy/t?token=master")
            await fire(agent, "too-late")
            assert b"too-late" not in await stream.content.read()
        others.confirm_events("secret-2")
