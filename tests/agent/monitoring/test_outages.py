"""The overview names a missing leader, a lost datacenter and critical checks, at any agent."""

import asyncio
import json
import time
from dataclasses import replace
from datetime import datetime

import aiohttp
import pytest

from agent.http.api.routes import ROUTES
from agent.http.routing import Router
from agent.monitoring import survey
from agent.monitoring.critical import MAX_LISTED, MAX_OUTPUT
from tests.agent.released.machines import SERVER, new_machines
from tests.support.agents import eventually, running
from tests.support.forwarding import KEY, encrypted, join, join_wan, server, stats
from tests.support.invented import CALM, invented
from tests.support.tls import PROVED, Certificates

pytestmark = pytest.mark.slow

STEADY = {"probe_interval": 0.5, "probe_timeout": 0.3, "suspicion_mult": 2}


@pytest.fixture(autouse=True)
def _patient(monkeypatch):
    monkeypatch.setattr(survey, "TIMEOUT", 30)


async def overview(agent, query=""):
    return (await agent.get(f"/v1/agent/overview{query}")).json


async def says(agent, *texts):
    """Wait until headline and reason have all texts, and return the overview."""

    async def seen():
        view = await overview(agent)
        return all(text in f"{view['Headline']} {view['Reason']}" for text in texts) and view

    return await eventually(seen, within=45)


async def put(agent, target, value):
    answer = await agent.put(f"/v1/{target}", json.dumps(value).encode())
    assert answer.status == 200, answer


async def register(agent, node, service, count=1, *, query="", output="no answer"):
    check = {"Name": "ping", "Status": "critical", "ServiceID": service, "Output": output}
    checks = [check | {"CheckID": f"{service}-{number}"} for number in range(count)]
    entry = {"Node": node, "Address": "127.0.0.1", "Service": {"Service": service}}
    await put(agent, f"catalog/register{query}", entry | {"Checks": checks})


@pytest.mark.virtual_time
async def test_every_problem_is_named_at_server_and_client():
    async with (
        server("one", "dc1", dev=True, pool=STEADY) as one,
        server("far", "dc2", dev=True, pool=STEADY) as far,
        server("polite", "dc3", dev=True, pool=STEADY) as polite,
        running("web", pool=STEADY) as web,
        running("doomed", pool=STEADY) as doomed,
    ):
        for other in (far, polite):
            await join_wan(other, one)
        for client in (web, doomed):
            await join(client, one)
        await polite.agent.leave()
        await says(web, "All 3 members are alive")

        await register(one, "ext", "db")
        for agent in (one, web):
            assert (await overview(agent))["Headline"] == "1 check is critical: db on ext"

        await far.listener.close()
        for agent in (far, doomed):
            await agent.agent.stop()
        await says(one, "Datacenter dc2 is lost", "has failed: doomed", "db on ext")
        await eventually(
            lambda: one.store.catalog.check("doomed", "serfHealth").status != "passing"
        )
        seen = await says(web, "Datacenter dc2", "has failed: doomed", "db on ext")
        assert [check["Output"] for check in seen["Checks"]] == ["no answer"]
        assert "dc3" not in seen["Headline"] + seen["Reason"]
        assert seen["Datacenters"][0]["State"] == "lost"
        explained = (await web.get("/v1/agent/members/web/explain")).json
        assert "dc2" in explained["Problems"][0]

        await put(web, "agent/service/register", {"Name": "cache", "Check": {"TTL": "1h"}})
        await one.agent.stop()
        await says(web, "dc1 has no leader: catalog and keys are down", "cache on web")


async def test_servers_that_never_elect_and_a_server_that_is_gone_mean_no_leader():
    async with server("one", "dc1", pool=CALM) as one, running("web", pool=CALM) as web:
        assert (await overview(web))["State"] == "alone"
        await join(web, one)
        for agent in (one, web):
            assert "none of them leads" in (await overview(agent))["Reason"]
        await one.agent.leave()
        await web.agent.force_leave("one", prune=True)
        await eventually(lambda: web.agent.cluster.member("one") is None)
        assert (await overview(web))["State"] == "leaderless"


@pytest.mark.virtual_time
async def test_a_server_that_hangs_makes_health_unknown(monkeypatch):
    async def hang(_call):
        await asyncio.Event().wait()

    async with server("one", "dc1", dev=True, pool=CALM) as one, running("web", pool=CALM) as web:
        await join(web, one)
        assert (await overview(web))["State"] == "well"
        monkeypatch.setattr(survey, "TIMEOUT", 0.1)
        one.listener.dispatcher.router = Router([replace(r, handler=hang) for r in ROUTES])
        seen = await overview(web)
    assert (seen["State"], "no answer in time" in seen["Reason"]) == ("unknown", True)


async def test_many_checks_are_bounded_and_readers_share_requests():
    async with server("one", "dc1", dev=True, pool=CALM) as one, running("web", pool=CALM) as web:
        await join(web, one)
        await register(one, "ext", "api", 200, output="x" * 1000)
        await register(one, "ext", "zoo")
        before = stats(web).get("sent", 0)
        reports = await asyncio.gather(*(web.monitor.survey.report("", None) for _ in range(100)))
        assert (len(set(reports)), stats(web)["sent"] - before < 20) == (1, True)
        seen = await overview(web)
    assert seen["Headline"] == "201 checks are critical: api and zoo"
    assert (len(seen["Checks"]), seen["ChecksOmitted"]) == (MAX_LISTED, 201 - MAX_LISTED)
    assert len(seen["Checks"][0]["Output"]) == MAX_OUTPUT


@pytest.mark.virtual_time
async def test_a_stream_at_a_client_pushes_a_critical_check():
    async with server("one", "dc1", dev=True, pool=CALM) as one, running("web", pool=CALM) as web:
        await join(web, one)
        url = f"http://127.0.0.1:{web.port}/v1/agent/stream?of=overview"
        async with aiohttp.request("GET", url, timeout=aiohttp.ClientTimeout(30)) as got:
            assert b'"State":"well"' in await got.content.readuntil(b"\n\n")
            await register(one, "ext", "db")
            await got.content.readuntil(b"1 check is critical: db on ext")


async def test_maintenance_is_deliberate_and_an_unlisted_dead_node_is_critical():
    async with invented(dev=True, server=True) as (agent, _):
        await agent.put("/v1/agent/maintenance?enable=true&reason=new+disk")
        seen = await overview(agent)
        assert (seen["State"], seen["Headline"]) == ("maintenance", "one is in maintenance mode")
        assert "new disk" in seen["Reason"]
        check = {"CheckID": "serfHealth", "Name": "Serf", "Status": "critical"}
        await put(agent, "catalog/register", {"Node": "x", "Address": "127.0.0.1", "Check": check})
        assert (await overview(agent))["Headline"] == "1 check is critical: serfHealth on x"


async def test_the_default_reason_of_a_maintenance_is_not_quoted():
    async with invented(dev=True, server=True) as (agent, _):
        await agent.put("/v1/agent/maintenance?enable=true")
        assert (await overview(agent))["Reason"].endswith("one was put into maintenance mode.")


async def test_each_token_gets_only_the_checks_that_it_may_read(tmp_path):
    certificates = Certificates(tmp_path)
    acl = {"acl_datacenter": "dc1", "acl_default_policy": "deny", "pool": CALM}
    leading = {"dev": True, "acl_master_token": "root", "tls": certificates.server(**PROVED)}
    asking = {
        "acl_agent_master_token": "mine",
        "acl_agent_token": "root",  # else its refused sync is a further finding, sooner or later
        "tls": certificates.settings(**PROVED),
    }
    rules = 'agent "" {policy="read"} node "ext" {policy="read"} service "db" {policy="read"}'
    async with (
        server("one", "dc1", KEY, **acl, **leading) as one,
        running("web", **acl, **asking, **encrypted(KEY)) as web,
    ):
        await join(web, one)
        await put(one, "acl/create?token=root", {"ID": "t", "Rules": rules})
        for node, service in (("ext", "db"), ("ext", "secret"), ("secret", "db")):
            await register(one, node, service, query="?token=root")
        await put(web, "agent/check/register?token=root", {"Name": "secret", "TTL": "1h"})
        for agent in (one, web):
            assert "secret" in (await overview(agent, "?token=root"))["Headline"]
            seen = await overview(agent, "?token=t")
            assert seen["Headline"] == "1 check is critical: db on ext"
            assert ("secret" in str(seen), seen["ChecksOmitted"]) == (False, 0)
        seen = await overview(web, "?token=mine")  # the server would refuse this token
        assert (seen["Headline"], seen["More"]) == ("1 check is critical: secret on web", 0)


@pytest.mark.virtual_time
async def test_a_failure_in_maintenance_names_the_end_of_the_hold():
    async with running("one", pool=STEADY) as one, running("web", pool=STEADY) as web:
        await web.put("/v1/agent/maintenance?enable=true&for=2h")
        await web.agent.join(one.gossip)
        await says(one, "2 members")
        await web.agent.stop()
        reason = (await says(one, "holds back notifications until"))["Reason"]
        end = datetime.fromisoformat(reason.split("until ")[1].split(" UTC")[0] + "Z")
        assert end.timestamp() - time.time() == pytest.approx(7200, abs=120)


def test_a_dead_server_of_another_datacenter_is_a_current_problem_with_a_next_step():
    with new_machines() as machines:
        machines.start("e1", **SERVER, datacenter="east")
        for name in ("x1", "x2"):
            machines.start(name, **SERVER, datacenter="west", retry_join_wan=(machines.ip("e1"),))
        machines.wait(60)
        machines.kill("x1")
        machines.wait(120)
        seen = machines.get("e1", "/v1/agent/overview")

    assert (seen["State"], seen["Headline"]) == ("incident", "1 open incident: failed")
    assert ("x1.west" in seen["Reason"], "restart" in seen["Reason"]) == (True, False)
    assert "-wan x1.west" in seen["Next"]
