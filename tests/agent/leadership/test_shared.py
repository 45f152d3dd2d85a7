"""Several servers on one etcd, seen through the HTTP API and the commands."""

import asyncio
import json
from contextlib import AsyncExitStack

import pytest

from agent.cli import main
from agent.config.schema import AgentConfigError
from gossip.errors import ConfigError
from tests.support.agents import agent_config, eventually, running
from tests.support.etcd import etcd_cluster
from tests.support.forwarding import KEY, SERVER, join, server

HEALTH = "/v1/operator/autopilot/health"


@pytest.fixture
async def etcd(tmp_path):
    async with etcd_cluster(tmp_path) as cluster:
        yield cluster


@pytest.fixture
async def start(etcd):
    """Starts joined servers; the first one leads."""
    async with AsyncExitStack() as stack:

        async def start(names="abc", **settings):
            servers = []
            for name in names:
                servers.append(
                    await stack.enter_async_context(
                        server(name, "dc1", store=etcd.url(), **settings)
                    )
                )
                await join(servers[-1], servers[0])
                await eventually(
                    lambda: all(
                        one.agent.leader()
                        and len(one.agent.peers())
                        == len(one.agent.servers.of("dc1"))
                        == len(one.store.catalog.instances("consul"))
                        == len(servers)
                        for one in servers
                    )
                )
            return servers

        yield start


@pytest.mark.system
async def test_writes_meet_at_the_leader_and_reads_stay_local(start):
    a, b, c = await start()
    for number in range(20):
        assert (await b.put("/v1/kv/k", b"%d" % number)).json is True
        for one in (a, c):
            assert (await one.get("/v1/kv/k?raw")).json == number
    assert a.agent.forwarder.stats["served"] == 20
    assert (await a.get("/v1/kv/k")).headers["x-consul-lastcontact"] == "0"
    assert (await c.get("/v1/status/leader")).json == f"127.0.0.1:{a.server_port}"


@pytest.mark.system
async def test_two_servers_write_by_themselves_while_the_leader_is_unreachable(start):
    a, b, c = await start()
    await a.listener.close()
    for key in range(10):
        answers = await asyncio.gather(*(one.put(f"/v1/kv/{key}?cas=0") for one in (b, c)))
        assert sorted(answer.json for answer in answers) == [False, True]


@pytest.mark.system
async def test_the_next_leader_ends_the_sessions_of_the_failed_one(start):
    a, b, c = await start(pool={"suspicion_mult": 10})
    for one in (a, c):
        session = (await one.put("/v1/session/create")).json["ID"]
        assert (await one.put(f"/v1/kv/{one.name}?acquire={session}")).json
    await a.agent.stop()
    await eventually(lambda: not b.store.keys.get("a").session, within=30)
    assert b.store.keys.get("c").session == session


@pytest.mark.system
async def test_a_leader_outside_the_pool_of_the_others_resigns(start, etcd):
    (a,) = await start("a")
    async with server("b", "dc1", store=etcd.url()) as b, server("c", "dc1", store=etcd.url()) as c:
        await join(b, c)
        await eventually(lambda: not a.agent.leads and (b.agent.leads or c.agent.leads))


@pytest.mark.system
async def test_a_server_without_etcd_serves_stale_reads_and_clients_use_another(start):
    a, b = await start("ab")
    await a.put("/v1/kv/k", b"1")
    async with running("client") as client:
        await join(client, b)
        await eventually(lambda: len(b.store.catalog.nodes()) == 3)
        a.store.engine.client.members[:] = ["/nonexistent"]
        assert (await client.put("/v1/kv/other")).json is True
    stale = await a.get("/v1/kv/k?stale&raw")
    assert (stale.json, stale.headers["x-consul-knownleader"]) == (1, "false")
    assert int(stale.headers["x-consul-lastcontact"]) >= 7000
    for mode in ("", "consistent", "max_stale=1s"):
        assert (await a.get(f"/v1/kv/k?{mode}")).text == "No cluster leader"
    assert (await a.get("/v1/status/leader")).json == ""
    health = await b.get(HEALTH)
    assert (health.status, [one["Healthy"] for one in health.json["Servers"]]) == (
        429,
        [False, True],
    )


@pytest.mark.system
async def test_every_server_enforces_a_changed_token_at_once(start):
    acls = {"acl_datacenter": "dc1", "acl_default_policy": "deny", "acl_master_token": "master"}
    _, b, c = await start(key=KEY, **acls)
    for rules, status in (('key "" { policy = "write" }', 200), ("", 403)):
        await b.put("/v1/acl/update?token=master", json.dumps({"ID": "t", "Rules": rules}).encode())
        assert (await c.put("/v1/kv/k?token=t")).status == status


@pytest.mark.system
async def test_info_names_the_leader_and_what_is_unavailable(start, capsys):
    _, b, c = await start()
    assert (await b.get(HEALTH)).json["FailureTolerance"] == 0, "etcd has one member"
    await c.listener.close()
    assert await asyncio.to_thread(main, ["info", f"-http-addr=127.0.0.1:{b.port}"]) == 0
    shown = capsys.readouterr().out
    for line in (
        "healthy = false",
        "server a = leader",
        "server b = follower",
        "server c = unavailable",
    ):
        assert line in shown


@pytest.mark.system
async def test_a_server_with_a_catalog_is_told_how_to_migrate(etcd, tmp_path):
    data = str(tmp_path / "data")
    async with server("a", "dc1", bootstrap=True, data_dir=data) as a:
        await a.put("/v1/kv/k", b"1")
    with pytest.raises(ConfigError, match="etcd is empty") as caught:
        async with server("a", "dc1", store=etcd.url(), data_dir=data):
            pass
    command = str(caught.value).split("`")[1].split()[1:]
    assert [
        await asyncio.to_thread(main, argv)
        for argv in (command, command, ["store", "restored", etcd.url()])
    ] == [0, 1, 0]
    async with server("a", "dc1", store=etcd.url(), data_dir=data) as a:
        assert (await a.get("/v1/kv/k?raw")).json == 1


@pytest.mark.parametrize(
    ("settings", "error"),
    [
        ({"bootstrap": True}, "excludes bootstrap"),
        ({"server": False}, "store: needs server"),
        ({"store_user": "u"}, "needs store_password"),
        ({"store_ca_file": "ca.pem"}, "etcds://"),
    ],
)
def test_contradictory_settings_are_named(settings, error):
    with pytest.raises(AgentConfigError, match=error):
        agent_config(**SERVER | {"store": "etcd://127.0.0.1"} | settings)
