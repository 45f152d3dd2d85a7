"""The admission rules of the LAN and WAN pools."""

from dataclasses import replace

import pytest

from agent.pools.merge import (
    address_problem,
    has_wan_name,
    lan_problem,
    wan_address,
    wan_problem,
)
from gossip.events import Member, MemberStatus

CLIENT = {"role": "node", "dc": "dc1"}
SERVER = {"role": "consul", "dc": "dc1", "port": "8300"}
LAN_SERVER = SERVER | {"wan_join_port": "8302"}


def member(name: str, tags: dict[str, str], status: MemberStatus = MemberStatus.ALIVE) -> Member:
    return Member(name, "10.0.0.1", 8301, tags, status, 1, 5, 2, 2, 5, 4)


# The LAN pool


@pytest.mark.parametrize(
    ("name", "tags", "problem"),
    [
        ("x", {}, None),
        ("x", {"role": "web"}, None),
        ("x", CLIENT, None),
        ("x", CLIENT | {"segment": ""}, None),
        ("x", SERVER, None),
        ("x", LAN_SERVER, None),
        ("x.dc1", CLIENT, None),
        ("x.dc1", LAN_SERVER, None),
        ("x.dc2", SERVER, None),
        ("x", {"role": "web", "dc": "dc2"}, "Member 'x' part of wrong datacenter 'dc2'"),
        ("x", CLIENT | {"dc": "dc2"}, "Member 'x' part of wrong datacenter 'dc2'"),
        ("x.dc2", SERVER | {"dc": "dc2"}, "Member 'x.dc2' part of wrong datacenter 'dc2'"),
        ("x", SERVER | {"dc": ""}, "Member 'x' part of wrong datacenter ''"),
        ("x", {"segment": "a"}, "Member 'x' part of wrong segment 'a' (expected '')"),
        (
            "x.dc1",
            SERVER,
            "Member 'x.dc1' is a server of a WAN pool, and this is the LAN pool of datacenter 'dc1'",
        ),
    ],
)
def test_r24_the_lan_pool_admits_only_its_datacenter(
    name: str, tags: dict[str, str], problem: str | None
) -> None:
    assert lan_problem(member(name, tags), "dc1") == problem


def test_a_strict_lan_pool_refuses_plain_serf_nodes() -> None:
    plain = member("x", {"role": "web"})
    assert lan_problem(plain, "dc1") is None
    assert lan_problem(plain, "dc1", strict=True) == "Member 'x' part of wrong datacenter ''"
    assert lan_problem(member("y", CLIENT), "dc1", strict=True) is None


# The WAN pool


@pytest.mark.parametrize(
    ("name", "tags", "problem"),
    [
        ("x.dc1", SERVER, None),
        ("x.dc2", SERVER | {"dc": "dc2", "expect": "3"}, None),
        ("x.dc1", {}, "Member 'x.dc1' is not a server"),
        ("x.dc1", CLIENT, "Member 'x.dc1' is not a server"),
        ("x.dc1", SERVER | {"port": "many"}, "Member 'x.dc1' is not a server"),
        ("x.dc1", SERVER | {"port": "\u0663"}, "Member 'x.dc1' is not a server"),
        ("x.dc1", SERVER | {"port": "9" * 5000}, "Member 'x.dc1' is not a server"),
        ("x.dc1", SERVER | {"expect": "some"}, "Member 'x.dc1' is not a server"),
        (
            "x",
            SERVER,
            "Member 'x' is a server of the LAN pool of datacenter 'dc1', and this is a WAN pool",
        ),
        (
            "x.dc1",
            LAN_SERVER,
            "Member 'x.dc1' is a server of the LAN pool of datacenter 'dc1', and this is a WAN pool",
        ),
    ],
)
def test_r24_the_wan_pool_admits_only_servers(
    name: str, tags: dict[str, str], problem: str | None
) -> None:
    assert wan_problem(member(name, tags)) == problem


@pytest.mark.parametrize("dc", ["dc1", "dc2"])
@pytest.mark.parametrize("name", ["x", "x.dc1", "x.dc1.dc1", "x.dc2"])
@pytest.mark.parametrize("tags", [SERVER, LAN_SERVER])
def test_r24_no_server_fits_into_both_pools(dc: str, name: str, tags: dict[str, str]) -> None:
    server = member(name, tags | {"dc": dc})
    assert lan_problem(server, "dc1") or wan_problem(server)
    assert has_wan_name(server) is (wan_problem(server) is None)


def test_the_address_in_the_wan_pool_comes_from_the_tags() -> None:
    assert wan_address(member("x", LAN_SERVER)) == "10.0.0.1:8302"
    for port in ("0", "-1", "65536", "x", ""):
        assert wan_address(member("x", LAN_SERVER | {"wan_join_port": port})) is None
    assert wan_address(member("x", CLIENT | {"wan_join_port": "8302"})) is None


def test_only_members_of_allowed_networks_are_let_in() -> None:
    def problem(addr: str, *networks: str) -> str | None:
        return address_problem(replace(member("x", {}), addr=addr), networks)

    assert problem("10.1.2.3") is None
    assert problem("10.1.2.3", "192.168.0.0/16", "10.0.0.0/8") is None
    assert problem("fe80::1%eth0", "fe80::/10") is None
    assert "has address 10.1.2.3, which is in none of" in str(problem("10.1.2.3", "fd00::/8"))
