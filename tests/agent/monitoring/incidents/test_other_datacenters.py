"""The incidents of a datacenter that is unreachable or lost, at servers, clients and receivers."""

import json
from dataclasses import replace

import pytest

from agent.config.blocks import WAN_TUNING
from agent.forward.messages import Answer
from agent.forward.post import Poster
from tests.agent.released.machines import SERVER, new_machines

pytestmark = pytest.mark.slow

UNREACHABLE = "Datacenter west is unreachable on port 8300"


@pytest.fixture
def machines():
    with new_machines() as machines:
        # Few packets, because these tests wait for minutes.
        machines.fleet.tuning |= {"probe_interval": 5.0, "gossip_interval": 1.0}
        yield machines


def start_east(machines, **more):
    seeds = (machines.ip("w"),)
    machines.start("e", datacenter="east", retry_join_wan=seeds, **SERVER, **more)


def start_sites(machines, **more):
    machines.start("w", datacenter="west", **SERVER, **more)
    start_east(machines, **more)
    machines.until(lambda: machines.fleet.monitor("e").links.answering == {"west"})


@pytest.fixture
def closed(monkeypatch):
    """The names of the datacenters whose server port takes no connection."""
    names, post = set(), Poster.post

    async def filtered(self, address, envelope, tls, datacenter, **options):
        if datacenter in names:
            address = address[0], 1  # nothing listens there on the virtual machine
        return await post(self, address, envelope, tls, datacenter, **options)

    monkeypatch.setattr(Poster, "post", filtered)
    return names


def messages(machines):
    """Return the state, the ending and the text of each message about the west."""
    found = (one for one in machines.fleet.inbox if one.kind == "datacenter" and one.sender != "w")
    return [(one.state, one.ending, one.text) for one in found]


def states(machines):
    return [(state, ending) for state, ending, _ in messages(machines)]


def entries(machines, name):
    found = machines.get(name, "/v1/agent/history")["Entries"]
    return [one for one in found if one["Kind"] == "datacenter"]


def test_a_closed_port_notifies_once_across_a_restart_and_ends_with_an_answer(machines, closed):
    start_sites(machines)
    machines.start("second", join="e", datacenter="east", **SERVER | {"bootstrap": False})
    machines.start("client", join="e", datacenter="east")
    closed.add("west")
    machines.wait(175)
    assert not entries(machines, "e")

    machines.until(lambda: messages(machines) and entries(machines, "e"), within=90)
    assert UNREACHABLE in messages(machines)[0][2]
    assert machines.get("e", "/v1/agent/overview")["Headline"] == UNREACHABLE
    assert entries(machines, "client") == entries(machines, "e")
    machines.kill("e")
    start_east(machines)
    machines.wait(90)
    assert [one["End"] for one in entries(machines, "e")] == [None]

    closed.clear()
    machines.wait(80)
    assert states(machines) == [("open", None), ("resolved", "returned")]
    assert entries(machines, "second")[0]["Ending"] == "returned"


def test_another_server_ends_the_alarm_of_a_leader_that_is_gone(machines, closed):
    start_sites(machines)
    machines.start("second", join="e", datacenter="east", **SERVER | {"bootstrap": False})
    closed.add("west")
    machines.until(lambda: messages(machines) and entries(machines, "second"), within=270)
    machines.kill("e")
    closed.clear()
    machines.until(lambda: states(machines)[1:] == [("resolved", "returned")], within=90)


def test_a_return_of_its_server_does_not_end_the_incident_but_a_removal_does(machines, closed):
    start_sites(machines)
    closed.add("west")
    machines.until(lambda: messages(machines), within=270)
    machines.kill("w")
    machines.until(lambda: len(entries(machines, "e")) == 2, within=120)
    machines.start("w", datacenter="west", **SERVER)
    machines.until(lambda: entries(machines, "e")[1]["End"], within=90)
    assert entries(machines, "e")[0]["End"] is None

    machines.run(machines.fleet.stop("w", for_good=True))
    machines.until(lambda: states(machines)[-1] == ("resolved", "removed"), within=90)
    assert not machines.fleet.monitor("e").open_incidents()


def test_a_maintenance_window_holds_the_message_until_it_ends(machines, closed):
    start_sites(machines)
    machines.run(machines.fleet.announce_maintenance("w", 330))
    closed.add("west")
    machines.wait(300)
    assert (len(entries(machines, "e")), messages(machines)) == (1, [])
    machines.until(lambda: messages(machines), within=150)


def test_a_silence_within_the_grace_of_the_wan_pool_notifies_nobody(machines):
    start_sites(machines, gossip_wan=replace(WAN_TUNING, silence_grace=600.0))
    machines.pause("w")
    machines.wait(300)
    assert machines.fleet.monitor("e").links.failures["west"].lasted > 180
    machines.resume("w")
    machines.wait(60)
    assert (entries(machines, "e"), messages(machines)) == ([], [])


def test_the_servers_of_consul_cause_no_incident(machines, closed, monkeypatch):
    closed.add("west")
    monkeypatch.setattr("agent.pools.servers.FORWARD_VERSION", 1000)  # so that none is ours
    machines.start("w", datacenter="west", **SERVER)
    start_east(machines)
    machines.start("client", join="e", datacenter="east")
    machines.wait(270)
    assert (machines.fleet.monitor("e").links.failures, entries(machines, "e")) == ({}, [])
    assert "Warning" not in machines.get("client", "/v1/agent/history")


def test_a_client_lists_the_loss_of_a_datacenter_from_before_its_own_start(machines):
    start_sites(machines)
    machines.kill("w")
    machines.until(lambda: messages(machines), within=120)
    machines.start("client", join="e", datacenter="east")

    assert machines.get("client", "/v1/agent/overview")["Headline"] == "Datacenter west is lost"
    assert "Datacenter west is lost" in machines.gossip("client", "history")
    assert entries(machines, "client") == entries(machines, "e")
    unnamed = machines.get("e", "/v1/internal/history/datacenters")
    assert (len(unnamed), "w.west" in json.dumps(unnamed)) == (1, False)

    machines.kill("e")
    assert "other datacenters may be missing" in machines.gossip("client", "history")


@pytest.mark.parametrize(
    ("status", "body", "reason"),
    [
        (404, b"", "older release"),
        (403, b"Permission denied", "Permission denied"),
        (200, b'[{"Kind": "datacenter", "Start": "soon"}]', "malformed"),
        (200, b"[1]", "not a list of objects"),
    ],
)
def test_a_client_warns_if_its_server_gives_no_incidents(
    machines, monkeypatch, status, body, reason
):
    async def request(*_, **__):
        return Answer(status, body=body)

    machines.start("e", datacenter="east", **SERVER)
    machines.start("client", join="e", datacenter="east")
    assert "Warning" not in machines.get("client", "/v1/agent/history")
    monkeypatch.setattr(machines.fleet.monitor("client").agent.forwarder, "request", request)
    assert reason in machines.get("client", "/v1/agent/history")["Warning"]
