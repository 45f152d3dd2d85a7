"""A datacenter that is listed as alive and answers no request, and a WAN join that fails."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace
from itertools import pairwise

import pytest

from agent.http.api.routes import ROUTES
from agent.http.routing import Router
from tests.support.agents import eventually, running
from tests.support.forwarding import KEY, NEW_KEY, encrypted, join, join_wan, know, server, stats

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]

SLOW = {"probe_interval": 5, "probe_timeout": 1, "gossip_interval": 1}


@asynccontextmanager
async def site(name, datacenter, key=None, **settings):
    async with server(name, datacenter, key, dev=True, pool=SLOW, **settings) as one:
        await one.monitor.start()
        await one.agent.join_configured()
        yield one


async def overview(agent, query=""):
    return (await agent.get(f"/v1/agent/overview{query}")).json


def hang(agent):
    """Let a server answer no forwarded request. Return the list of their times."""
    times = []

    async def handler(_call):
        times.append(asyncio.get_running_loop().time())
        await asyncio.Event().wait()

    agent.listener.dispatcher.router = Router([replace(one, handler=handler) for one in ROUTES])
    return times


async def test_an_announced_stop_is_not_blamed_on_the_port():
    async with site("one", "dc1") as one, site("far", "dc2") as far:
        await join_wan(far, one)
        await far.agent.absence.promise_return(600)
        await far.listener.close()
        await asyncio.sleep(10)
        seen = await overview(one)
    assert seen["Headline"].startswith("Datacenter dc2 is unreachable: far.dc2 is expected back by")
    assert (seen["Next"].startswith("Wait for its return."), "NAT" in seen["Next"]) == (True, False)


async def test_an_unreachable_datacenter_is_not_said_to_get_gossip():
    """A cut link looks the same until the WAN pool has declared the servers dead."""
    async with site("one", "dc1") as one, site("far", "dc2") as far:
        await join_wan(far, one)
        await far.listener.close()
        await asyncio.sleep(10)
        seen = await overview(one)
    assert (seen["State"], seen["Datacenters"][0]["State"]) == ("datacenter", "unreachable")
    assert "gossip reaches" not in str(seen).lower()
    assert seen["Next"].startswith("Check the network link to dc2")


async def test_the_first_look_names_the_closed_port_below_local_problems():
    async with (
        site("one", "dc1") as one,
        site("far", "dc2") as far,
        running("web", pool=SLOW) as web,
    ):
        await join_wan(far, one)
        await join(web, one)
        port = one.agent.servers.of("dc2")[0].address[1]
        await far.listener.close()
        await asyncio.sleep(10)

        explained = (await one.get("/v1/agent/members/far.dc2/explain?wan=1")).json
        assert explained["Problems"] == [f"Datacenter dc2 is unreachable on port {port}."]
        assert f"TCP port {port}" in explained["Next"]
        for agent in (one, web):
            seen = await overview(agent)
            assert (seen["State"], seen["Datacenters"][0]["State"]) == ("datacenter", "unreachable")
            assert f"TCP port {port}" in seen["Next"]
        await web.put("/v1/agent/check/register", b'{"Name": "disk", "TTL": "1h"}')
        problems = (await overview(web))["Problems"]
        assert [problem["State"] for problem in problems] == ["critical", "datacenter"]


async def test_probes_are_rare_delay_nothing_open_no_early_incident_and_see_the_repair():
    async with site("one", "dc1") as one, site("far", "dc2") as far:
        await join_wan(far, one)
        times, clock = hang(far), asyncio.get_running_loop().time
        for _ in range(25):
            await asyncio.sleep(4)
            began_at = clock()
            seen = await overview(one)
            assert clock() - began_at < 0.5
        assert min(later - earlier for earlier, later in pairwise(times)) >= 30
        assert (seen["State"], one.monitor.open_incidents()) == ("datacenter", [])

        far.listener.dispatcher.router = Router(ROUTES)
        await asyncio.sleep(46)
        assert (await overview(one))["Datacenters"][0]["State"] == "alive"
        assert "sent" not in stats(one)  # the connections of users' requests were not used


async def test_a_genuine_server_is_not_probed():
    async with site("one", "dc1") as one, site("far", "dc2") as far:
        await join_wan(far, one)
        know(one, replace(one.agent.servers.of("dc2")[0], ours=False))
        times = hang(far)
        await asyncio.sleep(16)
        assert (times, one.monitor.links.failures) == ([], {})


@pytest.mark.parametrize("has_second_server", [False, True])
async def test_a_refused_wan_join_is_explained_at_server_and_client(has_second_server):
    async with (
        site("far", "dc2", NEW_KEY) as far,
        site("one", "dc1", KEY, retry_join_wan=(far.wan_gossip,)) as one,
        server("two", "dc1", KEY, pool=SLOW) as two,
        running("web", pool=SLOW, **encrypted(KEY)) as web,
    ):
        await join(web, one)
        if has_second_server:
            await join_wan(two, one)
        await asyncio.sleep(35)
        for agent in (one, web):
            seen = await overview(agent)
            assert f"reached {far.wan_gossip}, but could not join" in seen["Reason"]
            assert "same gossip key" in seen["Next"]


async def test_a_silent_wan_seed_may_be_retired():
    async with site("one", "dc1", retry_join_wan=("127.0.0.1:1",)) as one:
        await eventually(lambda: one.agent.wan.seeds.isolated)
        for query in ("", "?wan=1"):
            assert "retry_join_wan" in (await overview(one, query))["Next"]


async def test_several_servers_that_reach_only_each_other_are_not_well():
    async with (
        site("one", "dc1", retry_join_wan=("127.0.0.1:1",)) as one,
        server("two", "dc1", pool=SLOW) as two,
    ):
        await join_wan(two, one)
        await asyncio.sleep(5)

        seen = await overview(one)
        assert (seen["State"], "8302" in seen["Next"]) == ("datacenter", True)
