"""ACLs over time and across agents: revocation, caching, outages, and secrecy."""

import asyncio
import json
import logging
from contextlib import asynccontextmanager

import pytest

from gossip.errors import GossipError
from tests.support.agents import eventually, raw_exchange, running
from tests.support.forwarding import KEY, encrypted, join, join_wan, server
from tests.support.tls import PROVED, Certificates

pytestmark = pytest.mark.slow

ACLS = {"acl_datacenter": "dc1", "acl_default_policy": "deny"}
APP = 'key "app/" { policy = "write" } service "web" { policy = "write" }'


async def put(agent, path, body, token="master"):  # noqa: S107
    return await agent.put(f"/v1/{path}?token={token}", json.dumps(body).encode())


async def status(agent, token):
    return (await agent.put(f"/v1/kv/app/a?token={token}")).status


@pytest.fixture
def certificates(tmp_path):
    return Certificates(tmp_path)


@pytest.fixture
async def primary(certificates):
    tls = certificates.server(**PROVED)
    async with server(
        "one", "dc1", KEY, bootstrap=True, acl_master_token="master", tls=tls, **ACLS
    ) as one:
        await put(one, "acl/create", {"ID": "app", "Rules": APP})
        await eventually(lambda: one.store.catalog.instances("consul"))
        yield one


@pytest.fixture
def secondary(primary, certificates):
    @asynccontextmanager
    async def start(**settings):
        tls = certificates.server("dc2", **PROVED)
        async with server("two", "dc2", KEY, bootstrap=True, tls=tls, **ACLS | settings) as two:
            await join_wan(two, primary)
            yield two

    return start


async def test_a_token_revoked_during_a_blocking_query_gets_no_data(primary):
    index = (await primary.get("/v1/kv/app/a?token=app")).index
    waiting = asyncio.ensure_future(primary.get(f"/v1/kv/app/a?token=app&index={index}"))
    await eventually(lambda: primary.store.watch.waiting)
    await put(primary, "acl/update", {"ID": "app"})
    await put(primary, "kv/app/a", "secret")
    assert (await waiting).text == "Permission denied"


async def test_a_cached_answer_is_not_shared_between_tokens(primary):
    await put(primary, "kv/app/a", 1)
    await put(primary, "kv/secret", 2)
    assert (await primary.get("/v1/kv/?keys&token=master")).json == ["app/a", "secret"]
    assert (await primary.get("/v1/kv/?keys&token=app")).json == ["app/a"]


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("agent/service/register", {"ID": "db", "Name": "web"}),
        (
            "agent/service/register",
            {"Name": "web", "Check": {"CheckID": "service:db", "TTL": "1h"}},
        ),
        (
            "catalog/register",
            {"Node": "one", "SkipNodeUpdate": True, "Service": {"ID": "db", "Service": "web"}},
        ),
        (
            "catalog/register",
            {
                "Node": "one",
                "SkipNodeUpdate": True,
                "Check": {"Name": "c", "ServiceID": "db", "ServiceName": "web"},
            },
        ),
        (
            "catalog/register",
            {"Node": "one", "SkipNodeUpdate": True, "Check": {"Name": "c", "ServiceName": "web"}},
        ),
    ],
)
async def test_a_service_token_cannot_take_over_other_entries(primary, path, body):
    await put(primary, "agent/service/register", {"Name": "db", "Check": {"TTL": "1h"}})
    await eventually(lambda: primary.store.catalog.instances("db"))
    assert (await put(primary, path, body, "app")).status == 403


async def test_a_client_registers_a_service_with_the_token_of_the_request(primary, certificates):
    await put(primary, "acl/create", {"ID": "agent", "Rules": 'node "web-1" { policy = "write" }'})
    tls = certificates.settings(**PROVED)
    async with running(
        "web-1", tls=tls, acl_agent_token="agent", **encrypted(KEY), **ACLS
    ) as client:
        await join(client, primary)
        assert [await status(client, token) for token in ("app", "", "x")] == [200, 403, 403]
        assert (await put(client, "agent/service/register", {"Name": "db"}, "app")).status == 403
        await put(client, "agent/service/register", {"Name": "web"}, "app")
        await eventually(lambda: primary.store.catalog.instances("web"))
        await put(client, "agent/service/deregister/web", {}, "app")
        await eventually(lambda: not primary.store.catalog.instances("web"))


@pytest.mark.parametrize("path", ["kv/app/a?token=app", "agent/self?token=app", "acl/info/app"])
async def test_a_client_without_tls_names_the_missing_settings(primary, path):
    async with running("web-1", **encrypted(KEY), **ACLS) as client:
        await join(client, primary)
        answer = await client.get(f"/v1/{path}")
    assert answer.status == 403
    assert "verify_server_hostname" in answer.text


async def test_a_member_without_acls_gains_nothing_at_the_server(primary):
    async with running("web-1", **encrypted(KEY)) as client:
        await join(client, primary)
        assert await status(client, "") == 403


@pytest.mark.parametrize(("ttl", "afterwards"), [(3600, 200), (0, 403)])
async def test_another_datacenter_caches_a_token_for_the_ttl(primary, secondary, ttl, afterwards):
    async with secondary(acl_ttl=ttl) as two:
        assert await status(two, "app") == 200
        assert (await put(two, "acl/destroy/app", {})).json is True
        assert [await status(primary, "app"), await status(two, "app")] == [403, afterwards]


@pytest.mark.parametrize(
    ("policy", "known", "unknown"),
    [("extend-cache", 200, 403), ("deny", 403, 403), ("allow", 200, 200)],
)
async def test_the_down_policy_applies_during_an_outage(primary, secondary, policy, known, unknown):
    async with secondary(acl_ttl=0, acl_down_policy=policy) as two:
        assert await status(two, "app") == 200
        await primary.listener.close()
        assert [await status(two, token) for token in ("app", "x") * 2] == [known, unknown] * 2


async def test_the_default_policy_of_the_acl_datacenter_applies_everywhere(secondary):
    async with secondary(acl_default_policy="") as two:
        assert await status(two, "") == 403


async def test_tokens_stay_out_of_logs_and_errors(secondary, caplog):
    caplog.set_level(logging.DEBUG)
    async with secondary() as two:
        await put(two, "acl/create", {"ID": "s3cret", "Rules": 'key_prefix "" { policy = "read" }'})
        for path in ("/v1/acl/info/s3cret", "//v1/acl/./info/s3cret", "/v1/%61cl/info%2Fs3cret"):
            await two.get(path)
        errors = [
            (await two.put("/v1/acl/clone/s3cret?token=s3cret")).body,
            (await two.put("/v1/kv/a?cas=0&acquire=x&token=master")).body,
            (await two.get("/v1/agent/self?token=s3cret-unknown")).body,
            await raw_exchange(two.port, b"GET /v1/kv/a b?token=s3cret HTTP/1.1\r\n\r\n"),
        ]
    assert "resources=key_prefix" in caplog.text
    for text in (caplog.text, *map(bytes.decode, errors)):
        assert "s3cret" not in text
        assert "master" not in text


async def test_a_destroyed_token_does_not_return_in_an_outage(primary, secondary, monkeypatch):
    monkeypatch.setattr("agent.acl.resolver.MIN_CHECK_INTERVAL", 0.01, raising=False)
    await put(primary, "acl/create", {"ID": "gone", "Rules": APP})
    async with secondary(acl_ttl=0.01) as two:
        forwarder, answered = two.agent.forwarder, []
        request = forwarder.request

        async def recorded(*args, **options):
            answered.append(await request(*args, **options))
            return answered[-1]

        async def down(*_args, **_options):
            raise GossipError("no route")

        assert [await status(two, token) for token in ("app", "gone")] == [200, 200]
        await primary.put("/v1/acl/destroy/gone?token=master")
        monkeypatch.setattr(forwarder, "request", recorded)
        await eventually(lambda: any(b'"outdated"' in one.body for one in answered))
        monkeypatch.setattr(forwarder, "request", down)
        assert [await status(two, token) for token in ("app", "gone")] == [200, 403]
