"""``?cached``: the cache's bounds, and its behaviour between a client and a server."""

import asyncio
import json
from contextlib import AsyncExitStack

import pytest

from agent.forward import cache
from agent.forward.cache import Cache, Freshness
from agent.forward.messages import Answer
from tests.support.agents import eventually, running
from tests.support.forwarding import KEY, encrypted, join, server
from tests.support.tls import PROVED, Certificates

pytestmark = [pytest.mark.slow, pytest.mark.both_loops]

WEB = "/v1/health/service/web?cached"
DATACENTERS = "/v1/catalog/datacenters?cached"


async def put(agent, path, body):
    answer = await agent.put(f"/v1/{path}?token=master", json.dumps(body).encode())
    assert answer.status == 200, answer.text


async def register(agent, node):
    await put(
        agent, "catalog/register", {"Node": node, "Address": "a", "Service": {"Service": "web"}}
    )


def control(text):
    return {"Cache-Control": text}


@pytest.mark.virtual_time
async def test_a_cached_answer_follows_changes_and_outlives_the_server():
    async with running("client") as client, AsyncExitStack() as stack:
        one = await stack.enter_async_context(server("one", "dc1", bootstrap=True))
        await join(client, one)
        await register(one, "a")
        for target in (WEB, DATACENTERS, "/v1/catalog/services?cached"):
            assert (await client.get(target)).headers["x-cache"] == "MISS"
        hit = await client.get(WEB)
        assert (hit.headers["x-cache"], hit.headers["age"], len(hit.json)) == ("HIT", "0", 1)
        assert (await client.get(WEB, **control("no-cache"))).headers["x-cache"] == "MISS"
        assert (await client.get(WEB, **control("max-age=x"))).status == 400
        assert (await client.get(f"{WEB}&consistent")).status == 400
        assert "x-cache" not in (await client.get("/v1/catalog/nodes?cached")).headers
        assert (await client.get(f"{WEB}&index={hit.index}&wait=10ms")).index == hit.index

        waiting = [asyncio.ensure_future(client.get(f"{WEB}&index={hit.index}")) for _ in range(5)]
        await register(one, "b")
        assert [len(answer.json) for answer in await asyncio.gather(*waiting)] == [2] * 5

        await stack.aclose()

        async def has_aged():
            answer = await client.get(WEB, **control("max-age=1"))
            assert (answer.status, len(answer.json)) == (200, 2)
            return int(answer.headers["age"])

        await eventually(has_aged)
        assert (await client.get(f"{WEB}&index={hit.index + 99}")).status == 500


async def test_entries_belong_to_one_token_and_end_with_its_rights(tmp_path):
    certificates, acls = Certificates(tmp_path), {"acl_datacenter": "dc1", "acl_ttl": 0.05}
    primary = {"bootstrap": True, "acl_master_token": "master", "acl_default_policy": "deny"}
    async with (
        server("one", "dc1", KEY, tls=certificates.server(**PROVED), **primary, **acls) as one,
        running("client", tls=certificates.settings(**PROVED), **encrypted(KEY), **acls) as client,
    ):
        await join(client, one)
        await register(one, "a")
        rules = 'service "" { policy = "read" } node "" { policy = "read" }'
        await put(one, "acl/create", {"ID": "app", "Rules": rules})

        async def sees(expected):
            answer = await client.get(f"{WEB}&token=app")
            return (len(answer.json) if answer.status == 200 else answer.status) == expected

        assert await sees(1)
        assert (await client.get(WEB)).json == []
        assert (await client.get(WEB, **{"X-Consul-Token": "app"})).headers["x-cache"] == "HIT"
        await put(one, "acl/update", {"ID": "app"})
        await eventually(lambda: sees(0))
        await put(one, "acl/destroy/app", None)
        await eventually(lambda: sees(403))


@pytest.mark.virtual_time
async def test_age_counts_from_the_last_answer_while_a_server_holds_the_follower():
    answers, held = [Answer(200, b"old", {"X-Consul-Index": "1"})] * 3, []

    async def fetch(index, _wait):
        if index:
            held.append(asyncio.get_running_loop().create_future())
            return await held[-1]
        return answers.pop() if answers else Answer(500)

    cached = Cache(lambda: 30)
    await cached.read("key", fetch, Freshness())
    await asyncio.sleep(10)
    assert (await cached.read("key", fetch, Freshness())).age == pytest.approx(10)
    assert (await cached.read("key", fetch, Freshness(5))).age is None
    assert (await cached.wait("key", fetch, 1, 20)).age == pytest.approx(20)
    held[0].set_result(Answer(500))
    answers.clear()
    await asyncio.sleep(1)
    assert (await cached.read("key", fetch, Freshness()))[1:] == (pytest.approx(21), True)
    await cached.close()


async def test_stale_if_error_decides_beyond_max_age():
    answers = [Answer(200, b"old"), *[Answer(500)] * 2]

    async def fetch(_index, _wait):
        return answers.pop(0)

    cached = Cache(lambda: 30)
    await cached.read("key", fetch, Freshness())
    assert (await cached.read("key", fetch, Freshness(0, 0))).answer.status == 500
    assert (await cached.read("key", fetch, Freshness(0, 600))).answer.body == b"old"


@pytest.mark.parametrize(("bound", "value"), [("MAX_ENTRIES", 3), ("MAX_BYTES", 350)])
async def test_entries_bytes_and_queries_are_bounded(monkeypatch, bound, value):
    monkeypatch.setattr(cache, bound, value)
    monkeypatch.setattr(cache, "MAX_FOLLOWED", 2)
    held = set()

    async def fetch(index, _wait):
        if index:
            held.add(task := asyncio.current_task())
            task.add_done_callback(held.discard)
            await asyncio.Future()
        return Answer(200, bytes(100), {"X-Consul-Index": "1"})

    cached = Cache(lambda: 30)
    hits = [(await cached.read(key, fetch, Freshness())).age is not None for key in "abcadab"]
    assert hits == [False, False, False, True, False, True, False]
    await eventually(lambda: len(held) == 2)
    await cached.close()
    assert not held
