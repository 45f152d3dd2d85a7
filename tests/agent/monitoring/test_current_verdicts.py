"""The overview and the history describe the present, and the pool that the reader looks at."""

import asyncio
import json
from contextlib import closing

import pytest

from agent.monitoring import outages, survey
from tests.agent.released.machines import SERVER, new_machines
from tests.support.agents import eventually, running
from tests.support.invented import invented

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _patient(monkeypatch):
    monkeypatch.setattr(survey, "TIMEOUT", 30)


@pytest.mark.virtual_time
async def test_the_serf_check_of_a_returned_member_counts_only_if_it_stays_critical(monkeypatch):
    async def headline():
        return (await agent.get("/v1/agent/overview")).json["Headline"]

    async def lagging_catalog(*_):
        return survey.CatalogFacts(survey.Critical(down=("web",)))

    monkeypatch.setattr(survey.Survey, "catalog_facts", lagging_catalog)
    async with invented("web", "db", "app", dev=True, server=True) as (agent, others):
        others.fail("web")
        await eventually(lambda: agent.store is not None)
        assert await headline() == "1 of 4 members has failed: web"
        others.join("web")
        assert await headline() == "All 4 members are alive"
        await asyncio.sleep(outages.CATALOG_LAG)
        assert await headline() == "1 check is critical: serfHealth on web"


@pytest.mark.virtual_time
async def test_a_quiet_stream_of_the_overview_has_a_comment_every_few_seconds():
    async with running() as agent:
        reader, writer = await asyncio.open_connection("127.0.0.1", agent.port)
        with closing(writer):
            writer.write(b"GET /v1/agent/stream?of=overview HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
            await reader.readuntil(b"event: overview")
            for _ in range(5):
                async with asyncio.timeout(3):
                    await reader.readuntil(b"\nid: ")


async def test_a_token_that_reads_no_member_gets_no_good_news():
    acl = {"acl_datacenter": "dc1", "acl_default_policy": "deny", "acl_master_token": "root"}
    token = {"ID": "secret", "Rules": 'agent "" { policy = "read" }'}
    async with running(dev=True, server=True, **acl) as agent:
        await agent.put("/v1/acl/create?token=root", json.dumps(token).encode())
        seen = (await agent.get("/v1/agent/overview?token=secret")).json
    assert (seen["State"], seen["Headline"]) == ("unknown", "This token may not read any member")


def test_a_crash_stays_out_of_the_wan_pool_and_its_removal_is_the_last_change():
    with new_machines() as machines:
        machines.start("s1", **SERVER)
        for name in ("web", "db"):
            machines.start(name, join="s1")
        machines.wait(30)
        machines.kill("web")
        machines.wait(150)
        assert machines.get("s1", "/v1/agent/overview")["State"] == "failed"
        wan = machines.get("s1", "/v1/agent/overview?wan=1")
        machines.put("s1", "/v1/agent/force-leave/web?prune", None)
        machines.wait(5)
        lan = machines.get("s1", "/v1/agent/overview")
        entries = machines.get("s1", "/v1/agent/history?member=web")["Entries"]

    assert wan["Headline"] == "s1.dc1 is the only member so far"
    assert "Last change less than a minute ago" in lan["Reason"]
    told = [(one["Kind"], one["Ending"]) for one in entries if one["Members"]]
    assert told == [("joined", None), ("failed", "removed")]
