"""The address advertised under a wildcard bind. Run by test_own_networks.py."""

import asyncio
import logging
from ipaddress import ip_address
from pathlib import Path
lazy from collections.abc import Iterator

import pytest

from gossip import Cluster, Config, ConfigError, MemberUpdated
from gossip.driver import own_address
from gossip.system.interfaces import is_own
from gossip.wire.address import join_host_port
from tests.support import internals
from tests.support.agents import HASTY, eventually, running
from tests.support.driver import address, until_alive
from tests.support.forwarding import server
from tests.support.own_network import ip

ALL = "0.0.0.0"
LAN = "172.18.0.5/16 dev eth0"


def everywhere(name):
    return Config.lan(name, bind=ALL, port=0)


@pytest.fixture(autouse=True)
def _clean() -> Iterator[None]:
    """Every test begins and ends with interfaces that have no address."""
    yield
    ip(*(f"addr flush dev {name}" for name in ("eth0", "eth1")))


async def announced(bind: str = ALL) -> str:
    async with Cluster(Config.lan("x", bind=bind, port=0)) as cluster:
        return cluster.local_address[0]


async def test_interface_address_is_used_without_a_default_route() -> None:
    ip(f"addr add {LAN}")

    assert await announced() == "172.18.0.5"
    assert await announced("::") == "172.18.0.5"


async def test_a_private_address_is_preferred_to_a_public_one() -> None:
    ip("addr add 8.8.4.4/24 dev eth0", "addr add 10.1.0.5/24 dev eth1")

    assert await announced() == "10.1.0.5"


async def test_ipv6_is_announced_by_a_node_that_is_bound_to_it() -> None:
    ip(f"addr add {LAN}", "addr add fd00::5/64 dev eth0 nodad")

    assert await announced() == "172.18.0.5"
    assert await announced("::") == "fd00::5"


async def test_several_addresses_are_named_and_the_user_has_to_choose() -> None:
    ip(f"addr add {LAN}", "addr add 10.1.0.5/24 dev eth1")

    with pytest.raises(ConfigError, match="Choose one with bind or advertise") as error:
        await announced()

    assert "172.18.0.5 (eth0)" in str(error.value)
    assert "10.1.0.5 (eth1)" in str(error.value)
    assert await announced("10.1.0.5") == "10.1.0.5"


async def test_the_default_route_chooses_among_several_addresses() -> None:
    ip(f"addr add {LAN}", "addr add 10.1.0.5/24 dev eth1", "route add default via 10.1.0.1")

    assert await announced() == "10.1.0.5"


async def test_interface_that_is_down_is_ignored() -> None:
    ip(f"addr add {LAN}", "addr add 10.1.0.5/24 dev eth1", "link set eth1 down")
    try:
        assert await announced() == "172.18.0.5"
    finally:
        ip("link set eth1 up")


async def test_loopback_is_announced_with_a_warning_where_there_is_nothing_else(
    caplog: pytest.LogCaptureFixture,
) -> None:
    with caplog.at_level(logging.WARNING):
        assert await announced() == "127.0.0.1"

    assert "127.0.0.1" in caplog.text
    caplog.clear()
    assert await announced("127.0.0.1") == "127.0.0.1"
    assert not caplog.text


async def test_the_address_of_a_network_that_comes_later_is_announced() -> None:
    async with Cluster(everywhere("x")) as cluster:
        assert cluster.local_address[0] == "127.0.0.1"
        changes = cluster.subscribe(kinds=(MemberUpdated,))

        ip(f"addr add {LAN}")

        async with asyncio.timeout(10):
            await anext(changes)
        assert cluster.local_address[0] == cluster.local_member().addr == "172.18.0.5"

        ip("addr add 10.1.0.5/24 dev eth1", "route add default via 10.1.0.1")

        async with asyncio.timeout(10):
            await anext(changes)
        assert cluster.local_address[0] == "10.1.0.5"


def dropped_notices() -> int:
    """How many netlink messages the kernel has dropped for the sockets of this network."""
    _heading, *sockets = Path("/proc/net/netlink").read_text().splitlines()
    return sum(int(line.split()[8]) for line in sockets)


async def test_the_address_is_followed_after_a_burst_of_changes() -> None:
    async with Cluster(everywhere("x")) as cluster:
        routes = (f"route add 100.70.{n // 250}.{n % 250}/32 dev eth1" for n in range(3000))
        ip(f"addr add {LAN}", *routes, "route flush dev eth1")
        assert dropped_notices()
        await eventually(lambda: cluster.local_address[0] == "172.18.0.5")

        ip("addr add 10.1.0.5/24 dev eth1", "route add default via 10.1.0.1")

        await eventually(lambda: cluster.local_address[0] == "10.1.0.5")


async def test_address_does_not_change_once_peers_know_it(caplog: pytest.LogCaptureFixture) -> None:
    """Peers would treat an address change as a name conflict."""
    async with Cluster(everywhere("x")) as one, Cluster(everywhere("y")) as two:
        await two.join([address(one)])
        await until_alive([one, two], {"x", "y"})

        ip(f"addr add {LAN}")

        await eventually(lambda: caplog.text.count("restart it to announce 172.18.0.5") == 2)
        assert {member.addr for member in one.members()} == {"127.0.0.1"}


@pytest.fixture
def _short_grace(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(own_address, "MOVE_AFTER", 0.1)
    monkeypatch.setattr(own_address, "GIVE_UP_AFTER", 0.3)


@pytest.mark.usefixtures("_short_grace")
async def test_an_address_that_is_gone_is_replaced_in_both_pools_and_the_catalog() -> None:
    ip(f"addr add {LAN}")
    async with (
        server("one", "dc1", bind_addr=ALL, bootstrap=True) as one,
        server("two", "dc1") as two,
    ):
        await one.agent.join(address(two.agent.cluster))
        await eventually(lambda: two.agent.wan.cluster.member("one.dc1"))

        ip("addr flush dev eth0", "addr add 172.18.0.6/16 dev eth0")

        async def moved() -> bool:
            node = (await one.get("/v1/catalog/node/one")).json["Node"]
            seen = two.agent.cluster.member("one"), two.agent.wan.cluster.member("one.dc1")
            addresses = {member.addr for member in seen} | {*node["TaggedAddresses"].values()}
            return addresses == {"172.18.0.6"}

        await eventually(moved)


async def test_a_brief_absence_or_a_second_address_changes_nothing() -> None:
    ip(f"addr add {LAN}", "route add default via 172.18.0.1")
    async with Cluster(everywhere("x")) as cluster:
        watcher = internals.own_address(cluster)
        ip("addr add 10.1.0.5/24 dev eth1", "route replace default via 10.1.0.1")
        ip("addr flush dev eth0")
        await eventually(lambda: internals.missing_since(watcher) is not None)

        ip(f"addr add {LAN}")

        await eventually(lambda: internals.missing_since(watcher) is None)
        assert (cluster.local_address[0], cluster.incarnation) == ("172.18.0.5", 1)


@pytest.mark.usefixtures("_short_grace")
async def test_the_address_of_a_bridge_is_announced_only_until_the_default_route_is_back() -> None:
    uplink = f"addr add {LAN}", "route add default via 172.18.0.1"
    ip(*uplink, "addr add 10.1.0.5/24 dev eth1")
    async with Cluster(everywhere("x")) as cluster:
        ip("addr flush dev eth0")
        await eventually(lambda: cluster.local_address[0] == "10.1.0.5")

        ip(*uplink)

        await eventually(lambda: cluster.local_address[0] == "172.18.0.5")


@pytest.mark.usefixtures("_short_grace")
async def test_without_a_clear_replacement_an_agent_exits_and_a_cluster_warns(
    caplog: pytest.LogCaptureFixture,
) -> None:
    ip(f"addr add {LAN}")
    async with running("web", bind_addr=ALL) as web, Cluster(everywhere("x")) as cluster:
        ip("addr add 10.1.0.5/24 dev eth1", "addr add 10.2.0.5/24 dev eth1", "addr flush dev eth0")

        async with asyncio.timeout(10):
            assert await web.agent.finished == 1

        assert 'shutting down reason="the announced address 172.18.0.5 is gone' in caplog.text
        assert not cluster.closed.done()


async def test_a_server_that_started_first_has_its_address_in_the_catalog_and_as_leader() -> None:
    async with server("one", "dc1", bind_addr=ALL, bootstrap=True) as one:
        ip(f"addr add {LAN}")

        async def listed() -> bool:
            nodes = (await one.get("/v1/catalog/nodes")).json
            return [node["Address"] for node in nodes] == ["172.18.0.5"]

        await eventually(listed)
        assert (await one.get("/v1/status/leader")).json == f"172.18.0.5:{one.server_port}"


async def test_a_client_that_started_before_its_network_shows_its_address() -> None:
    async with running("web", bind_addr=ALL) as web:
        ip(f"addr add {LAN}")

        await eventually(lambda: web.agent.cluster.local_address[0] == "172.18.0.5")
        shown = (await web.get("/v1/agent/self")).json
        assert shown["Member"]["Addr"] == "172.18.0.5"


async def test_every_address_of_this_machine_may_change_state_over_http() -> None:
    ip(f"addr add {LAN}", "addr add 10.1.0.5/24 dev eth1", "addr add fd00::5/64 dev eth0 nodad")
    async with running("one", client_addr="::") as one:
        for source, target in (
            ("172.18.0.5", "172.18.0.5"),
            ("172.18.0.5", "127.0.0.1"),
            ("10.1.0.5", "172.18.0.5"),
            ("fd00::5", "::1"),
        ):
            assert await _put(source, target, one.port) == 200, (source, target)


async def test_addresses_of_others_are_not_ours() -> None:
    ip(f"addr add {LAN}", "addr add fd00::5/64 dev eth0 nodad", "route add default via 172.18.0.1")

    assert is_own(ip_address("172.18.0.5"))
    await eventually(lambda: is_own(ip_address("fd00::5")))  # its route comes a moment later
    others = ("172.18.0.6", "172.18.255.255", "192.0.2.1", "fd00::6", "2001:db8::1", "fe80::1")
    assert not any(is_own(ip_address(other)) for other in others)


async def _put(source: str, target: str, port: int) -> int:
    """The status of a write that comes from one address of ours and goes to another one."""
    async with asyncio.timeout(10):
        reader, writer = await asyncio.open_connection(target, port, local_addr=(source, 0))
        host = join_host_port(target, port)
        writer.write(
            f"PUT /v1/event/fire/x HTTP/1.1\r\nHost: {host}\r\nContent-Length: 0\r\n\r\n".encode()
        )
        status = (await reader.readline()).split()[1]
        writer.close()
        return int(status)


async def _overview(agent) -> dict:
    return (await agent.get("/v1/agent/overview")).json


async def _until_state(agent, state: str) -> None:
    async def has_state() -> bool:
        return (await _overview(agent))["State"] == state

    await eventually(has_state)


@pytest.mark.usefixtures("_short_grace")
@pytest.mark.parametrize(
    ("bind", "advertise"), [("172.18.0.5", ""), (ALL, "172.18.0.5"), ("172.18.0.5", "192.0.2.1")]
)
async def test_a_configured_address_is_reported_as_gone_until_it_returns(
    bind: str, advertise: str, caplog: pytest.LogCaptureFixture
) -> None:
    ip(f"addr add {LAN}")
    async with running("web", bind_addr=bind, advertise_addr=advertise) as web:
        for losses in (1, 2):
            ip("addr flush dev eth0", "addr add 172.18.0.6/16 dev eth0")

            await _until_state(web, "address")
            assert "restart" in (await _overview(web))["Next"]
            assert caplog.text.count("172.18.0.5 is gone") == losses

            ip(f"addr add {LAN}")

            await _until_state(web, "alone")


async def test_members_of_different_families_advise_a_bind_to_both() -> None:
    async with running("four") as four, running("six", bind_addr="::1") as six:
        await four.agent.join(join_host_port(*six.agent.cluster.local_address))

        for agent, family in ((four, "IPv4"), (six, "IPv6")):
            await _until_state(agent, "path")
            found = await _overview(agent)
            assert found["Reason"].count(f"is bound to {family}") == 1
            assert found["Next"].count("-bind=::") == 1
            assert not any(word in found["Next"] for word in ("firewall", "-advertise", "Let UDP"))


async def test_a_member_of_the_other_family_that_tcp_cannot_reach_either() -> None:
    async with (
        running("four", pool=HASTY) as four,
        Cluster(Config.lan("six", bind="::1", advertise="fd00::9", port=0)) as six,
    ):
        await six.join([address(four.agent.cluster)])

        await _until_state(four, "isolated")

        assert (await _overview(four))["Next"].startswith("Restart both with -bind=::")
