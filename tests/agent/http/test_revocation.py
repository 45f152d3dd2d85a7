"""A stream ends with its ACL token, but not with a failed lookup."""

import asyncio
import json
from contextlib import asynccontextmanager
from unittest.mock import AsyncMock

import aiohttp
import pytest

from agent.http import revocation
from tests.support.agents import eventually, running
from tests.support.forwarding import KEY, encrypted, join, server
from tests.support.invented import CALM
from tests.support.tls import PROVED, Certificates

pytestmark = [pytest.mark.slow, pytest.mark.both_loops]

ACLS = {"acl_datacenter": "dc1", "acl_default_policy": "deny", "pool": CALM}
RULES = 'agent "" { policy = "read" } event "" { policy = "write" } node "" { policy = "read" }'
STREAMS = [
    ("GET", "agent/monitor?loglevel=err"),
    ("PUT", "event/fire/deploy?receipts&progress&wait=5m"),
]


@pytest.fixture
async def agents(tmp_path, monkeypatch):
    """A server, and a client that caches no token and waits for a silent member's receipt."""
    monkeypatch.setattr(revocation, "RECHECK_INTERVAL", 0.02)
    certificates = Certificates(tmp_path)
    tls = certificates.server(**PROVED)
    client = {"tls": certificates.settings(**PROVED), "acl_ttl": 0, "acl_down_policy": "deny"}
    async with (
        server("one", "dc1", KEY, bootstrap=True, acl_master_token="m", tls=tls, **ACLS) as one,
        running("web", **client, **encrypted(KEY), **ACLS) as web,
    ):
        await one.put("/v1/acl/create?token=m", json.dumps({"ID": "t", "Rules": RULES}).encode())
        await join(web, one)
        async with running("silent", **encrypted(KEY), **ACLS) as silent:
            await silent.agent.join(web.gossip)
            await eventually(lambda: web.agent.cluster.member("silent"))
        yield one, web


@asynccontextmanager
async def reading(agent, method, target):
    """Yield a task that ends with the stream, and returns its content."""
    url = f"http://127.0.0.1:{agent.port}/v1/{target}&token=t"
    async with aiohttp.ClientSession() as session, session.request(method, url) as response:
        assert response.status == 200
        task = asyncio.create_task(response.read())
        try:
            yield task
        finally:
            task.cancel()


@pytest.mark.parametrize(("method", "target"), STREAMS)
@pytest.mark.parametrize("change", ["destroy/t", "update"])
async def test_a_destroyed_or_narrowed_token_ends_its_stream(agents, method, target, change):
    one, web = agents
    async with reading(web, method, target) as stream:
        assert (await one.put(f"/v1/acl/{change}?token=m", b'{"ID": "t"}')).status == 200

        assert b"Receipts" not in await asyncio.wait_for(stream, 10)


@pytest.mark.parametrize(("method", "target"), STREAMS)
async def test_a_failed_lookup_ends_no_stream(agents, method, target, monkeypatch):
    one, web = agents
    lookups = AsyncMock(wraps=web.agent.acl.rights)
    async with reading(web, method, target) as stream:
        await one.listener.close()
        monkeypatch.setattr(web.agent.acl, "rights", lookups)

        await eventually(lambda: lookups.call_count >= 3)
        assert web.agent.acl.failure
        assert not stream.done()
