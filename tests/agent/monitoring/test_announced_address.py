"""A member announces an address that nobody reaches: what both ends say, in virtual time."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from agent.monitoring.incidents import stored
from agent.monitoring.incidents.entry import Entry
from agent.monitoring.incidents.incident import Kind
from gossip import Cluster, Config
from gossip.swim.evidence import Change, State, Tcp
from gossip.system.records import read_line
from tests.support.agents import eventually, running
from tests.support.forwarding import server
from tests.support.invented import invented

pytestmark = pytest.mark.virtual_time

LAN = {"probe_interval": 1.0, "probe_timeout": 0.5, "gossip_interval": 0.2, "suspicion_mult": 4}


async def advice(agent, name):
    """Return the overview, and the explanation of a member."""
    paths = ("/v1/agent/overview", f"/v1/agent/members/{name}/explain")
    return [(await agent.get(path)).json for path in paths]


async def test_both_ends_name_a_closed_announced_port_also_once_it_flaps():
    async with running(pool=LAN) as one, running("far", pool=LAN, advertise_port=9) as far:
        await one.monitor.incidents.start()
        heard = []
        one.monitor.incidents.listeners.append(heard.append)
        await far.agent.cluster.join([one.gossip])

        for kind in (Kind.FAILED, Kind.FLAPPING):
            await eventually(lambda kind=kind: any(i.kind is kind for i in heard), within=200)

            incident = next(i for i in heard if i.kind is kind)
            assert ":9, which it announced, but sent pings from" in incident.news
            assert incident.next.startswith("On far, set -advertise-port ")
            for found in await advice(one, "far"):
                assert "On far, set -advertise-port " in found["Next"]
            for found in await advice(far, "far"):
                assert ":9, set -advertise or -advertise-port on this agent" in found["Next"]


async def test_the_advice_stays_while_the_member_is_suspect_again():
    async with running(pool=LAN) as one, running("far", pool=LAN, advertise_port=9) as far:
        await far.agent.cluster.join([one.gossip])
        for state in (State.FAILED, State.SUSPECT):
            await eventually(lambda at=state: one.agent.cluster.state_of("far") is at, within=200)

        _, explanation = await advice(one, "far")

        assert explanation["State"] == "suspect"
        assert "On far, set -advertise-port " in explanation["Next"]


async def test_a_lost_datacenter_names_the_address_of_its_server():
    async with (
        server("one", "dc1", pool=LAN, bootstrap=True) as one,
        server("two", "dc2", pool=LAN, advertise_port_wan=9) as two,
    ):
        await one.monitor.incidents.start()
        await two.agent.wan.cluster.join([":".join(map(str, one.agent.wan.cluster.local_address))])

        def lost():
            return [i for i in one.monitor.incidents.current() if i.kind is Kind.DATACENTER]

        (incident,) = await eventually(lost, within=200)

        assert ":9, which it announced, but sent pings from" in incident.news
        assert incident.next.startswith("On two.dc2, set -advertise-port-wan ")
        for query in ("", "?wan=1"):
            overview = (await one.get(f"/v1/agent/overview{query}")).json
            assert overview["Next"].startswith("On two.dc2, set -advertise-port-wan ")


async def test_two_containers_of_one_bridge_are_still_a_partition_but_name_the_address():
    async with invented(*"abcd") as (one, others):
        await one.monitor.incidents.start()
        addresses = {"announced": ("172.17.0.5", 8301), "sent_from": ("10.0.0.3", 8301)}

        others.fail("c", "d", tcp=Tcp.UNREACHABLE, **addresses)
        (incident,) = await eventually(one.monitor.incidents.current, within=60)

        assert incident.kind is Kind.PARTITION
        assert "set -advertise " in incident.next
        overview, explanation = await advice(one, "c")
        assert overview["State"] == "partition"
        assert "set -advertise " in overview["Next"]
        assert explanation["Next"].startswith("On c, set -advertise ")


async def test_blocked_udp_at_one_other_member_does_not_blame_this_agents_address():
    async with AsyncExitStack() as stack:
        one = await stack.enter_async_context(running(pool=LAN))
        for name in "ab":
            member = await stack.enter_async_context(Cluster(Config.lan(name)))
            await member.join([one.gossip])
        network = asyncio.get_running_loop().network

        network.cut("cut", lambda x, y: "a" in {x.name, y.name}, udp_only=True)
        await eventually(lambda: one.agent.cluster.path_to("a") == "tcp", within=30)

        for found in await advice(one, "a"):
            assert "UDP" in found["Next"]
            assert "-advertise" not in found["Next"]


def test_the_addresses_are_stored_with_the_evidence(tmp_path):
    addresses = {"announced": ("10.5.0.3", 8301), "sent_from": ("10.0.0.3", 8301)}
    change = Change(2, 1.0, "c", State.SUSPECT, State.FAILED, **addresses)
    line = stored.entry_line(Entry("id", Kind.FAILED, "lan", 1.0, evidence=[change], stray=change))
    path = tmp_path / "history"
    path.write_bytes(stored.HEADER + line)

    found = stored.Stored()
    found.read(path)

    assert [entry.evidence for entry, _ in found.entries.values()] == [[change]]
    _, data = read_line(line[:-1])
    assert "stray" not in data
