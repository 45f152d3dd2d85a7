"""The list of datacenters: its order, and what a client answers without a live server."""

import json
from types import SimpleNamespace

import pytest

from agent.pools.coordinates import nearest_first
from gossip.events import Member, MemberStatus
from gossip.serf.coordinates import ORIGIN
from gossip.wire.values import decode_coordinate, encode_coordinate
from tests.agent.released.machines import SERVER, new_machines

pytestmark = pytest.mark.slow

LIST = "/v1/catalog/datacenters"
COORDINATES = "/v1/coordinate/datacenters"
REFUSED = [(500, b"No known Consul servers")] * 2
EAST = {"datacenter": "east"}


@pytest.fixture
def machines():
    with new_machines() as machines:
        yield machines


def federate(machines, **settings):
    """Start the server e1 and its client c1 in east, and the server w1 in west."""
    machines.start("e1", **SERVER, **EAST, **settings)
    machines.start("w1", **SERVER, datacenter="west", retry_join_wan=(machines.ip("e1"),))
    machines.start("c1", join="e1", **EAST)
    machines.until(lambda: machines.get("c1", LIST) == ["east", "west"])


def answers(machines, name):
    return [machines.request(name, "GET", path) for path in (LIST, COORDINATES)]


def answers_alone(machines, name):
    return machines.request(name, "GET", LIST) == (200, b'["east"]')


# Without a live server


def test_a_client_whose_server_has_failed_refuses_and_keeps_its_cached_list(machines):
    federate(machines)
    assert machines.get("c1", f"{LIST}?cached") == ["east", "west"]
    machines.kill("e1")
    machines.until(lambda: machines.members("c1")["e1"] == "failed")

    assert answers(machines, "c1") == REFUSED
    assert machines.get("c1", f"{LIST}?cached") == ["east", "west"]
    assert "No known Consul servers" in machines.gossip("c1", "catalog datacenters", status=1)
    machines.put("c1", "/v1/event/fire/local", "")
    assert [one["Name"] for one in machines.get("c1", "/v1/event/list")] == ["local"]
    problems = machines.get("c1", "/v1/agent/overview")["Problems"]
    assert "leaderless" in [one["State"] for one in problems]


def test_a_client_refuses_only_until_its_server_is_reaped(machines):
    machines.fleet.reap_timeout = 60.0
    federate(machines)
    machines.kill("e1")
    machines.until(lambda: machines.members("c1")["e1"] == "failed")
    assert answers(machines, "c1") == REFUSED

    machines.until(lambda: "e1" not in machines.members("c1"), within=300)

    machines.until(lambda: answers_alone(machines, "c1"), within=120)


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_a_newcomer_refuses_while_the_server_is_away_and_until_it_is_removed(machines, end):
    federate(machines, leave_on_terminate=True)
    getattr(machines, end)("e1")
    machines.until(lambda: machines.members("c1")["e1"] in {"left", "failed"})

    machines.start("c2", join="c1", **EAST)
    assert answers(machines, "c1") == answers(machines, "c2") == REFUSED

    machines.put("c1", "/v1/agent/force-leave/e1?prune", "")
    machines.until(lambda: answers_alone(machines, "c1") and answers_alone(machines, "c2"))


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_a_restarted_client_refuses_until_its_server_is_back(machines, end):
    federate(machines)
    machines.start("c2", join="e1", **EAST)
    machines.wait(10)
    for name in ("c1", "c2"):
        getattr(machines, end)(name)
    machines.kill("e1")

    machines.start("c1", **EAST)
    assert answers(machines, "c1") == REFUSED
    machines.start("c2", join="c1", **EAST)
    for _ in range(10):
        assert answers(machines, "c1") == answers(machines, "c2") == REFUSED
        machines.wait(10)

    machines.start("e1", join="c1", **SERVER, **EAST)
    machines.until(lambda: machines.get("c1", LIST) == ["east", "west"])


def test_a_new_client_refuses_until_a_seed_answers(machines):
    machines.start("c1", **EAST)
    machines.kill("c1")
    machines.fleet.own_settings["c2"] = machines.fleet.own_settings["c1"] | {
        "advertise_addr": machines.ip("c2"),
        "retry_join": (machines.ip("c1"), machines.ip("c2")),
    }
    machines.run(machines.fleet.start("c2"))
    assert answers(machines, "c2") == REFUSED

    machines.start("c1", join="c2", **EAST)

    machines.until(lambda: answers_alone(machines, "c2"))


def test_a_pool_without_a_server_lists_its_own_datacenter(machines):
    machines.start("c1", join="c1", **EAST)
    machines.until(lambda: answers_alone(machines, "c1"), within=2)
    machines.start("c2", join="c1", **EAST)
    machines.start("c3", join="c1", **EAST)
    machines.wait(10)
    machines.kill("c2")
    machines.kill("c3")
    machines.start("c2", join="c1", **EAST)

    for name in ("c1", "c2"):
        assert machines.get(name, LIST) == machines.get(name, f"{LIST}?cached") == ["east"]
        assert [one["Datacenter"] for one in machines.get(name, COORDINATES)] == ["east"]


# The order


def test_the_nearest_datacenter_comes_first_and_other_lists_stay_in_the_order_of_names(machines):
    place = {"home": 0.0, "client": 0.0, "austria": 0.150, "mali": 0.060, "zambia": 0.005}
    machines.fleet.loop.network.distance = lambda a, b: abs(place[a.name] - place[b.name])
    for name in ("home", "austria", "mali", "zambia"):
        machines.start(name, **SERVER, datacenter=name, retry_join_wan=(machines.ip("home"),))
    machines.start("client", join="home", datacenter="home")
    machines.wait(120)

    assert machines.gossip("client", "catalog datacenters") == "home\nzambia\nmali\naustria\n"
    assert machines.get("austria", LIST)[:2] == ["austria", "mali"]
    by_name = ["home", "austria", "mali", "zambia"]
    assert [one["Datacenter"] for one in machines.get("client", COORDINATES)] == by_name
    overview = machines.get("client", "/v1/agent/overview")
    assert [one["Name"] for one in overview["Datacenters"]] == by_name[1:]
    _, fired = machines.request("client", "PUT", "/v1/event/fire/job?dc=*")
    assert list(json.loads(fired)["Datacenters"]) == by_name


def at(milliseconds):
    return ORIGIN._replace(vec=(milliseconds / 1000, *ORIGIN.vec[1:]), error=0.2)


def order(own, servers, left=()):
    """Sort the datacenters for the server s.own, which knows these coordinates."""
    servers = {"s.own": own} | servers
    members = [
        Member(
            name,
            "10.0.0.1",
            8302,
            {"dc": name.partition(".")[2]},
            MemberStatus.LEFT if name in left else MemberStatus.ALIVE,
            *(1, 5, 2, 2, 5, 4),
        )
        for name in servers
    ]
    wan = SimpleNamespace(
        config=SimpleNamespace(name="s.own"),
        members=lambda: members,
        coordinates=lambda: {name: one for name, one in servers.items() if one},
    )
    return nearest_first({one.tags["dc"] for one in members} - {"own"}, wan)


def test_the_median_of_the_measured_servers_counts():
    servers = {"1.a": at(2), "2.a": at(90), "3.a": at(91)}
    servers |= {"1.b": at(40), "2.b": at(50), "3.b": at(900)}
    servers |= {"1.c": at(20), "2.c": None, "3.c": at(800)}
    assert order(at(1), servers, left={"3.c"}) == ["c", "b", "a"]


def test_a_coordinate_that_was_never_measured_is_no_evidence_of_nearness():
    fresh = decode_coordinate(encode_coordinate(ORIGIN))
    servers = {"s.c": None, "s.b": fresh, "s.a": None, "s.y": at(300), "s.z": at(200)}
    assert order(at(1), servers) == ["z", "y", "a", "b", "c"]
    assert order(ORIGIN, servers) == ["a", "b", "c", "y", "z"]
