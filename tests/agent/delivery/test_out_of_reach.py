"""An agent that has not reached its pool, or has lost it."""

import asyncio
import json

import pytest

from tests.support.web_servers import ID

pytestmark = pytest.mark.slow

SELECTORS = ["where=app=web", "member=web-1", "member-tag=app=^web$", "member=web-1&member=web-2"]
WEB = {"tags": {"app": "web"}, "event_handlers": ("user:deploy=true",)}
RETAINED = "/v1/event/retained"


def start_out_of_reach(servers, name="web-2"):
    """Start an agent while its seed ``web-1`` does not answer."""
    machines = servers.machines
    machines.pause("web-1")
    machines.fleet.own_settings[name] = WEB | {
        "bind_addr": "0.0.0.0",
        "advertise_addr": machines.ip(name),
        "retry_join": (machines.ip("web-1"),),
    }
    machines.run(machines.fleet.start(name))


def reach(servers):
    servers.machines.resume("web-1")
    servers.machines.until(
        lambda: servers.machines.request("web-2", "GET", "/v1/agent/ready")[0] == 200, within=60
    )


@pytest.mark.parametrize("before", ["new", "restarted", "restarted beside a dead member"])
def test_an_agent_without_peers_selects_nobody_and_its_advice_works(servers, before):
    servers.start("web-1", kind="user")
    if before != "new":
        servers.start("web-2", "web-3", kind="user")
        if "dead" in before:
            servers.machines.kill("web-3")
            servers.machines.until(lambda: servers.machines.members("web-2")["web-3"] == "failed")
        servers.machines.stop("web-2")
    start_out_of_reach(servers)

    for query in SELECTORS:
        status, text = servers.fire(query, at="web-2")
        assert (status, "when /v1/agent/ready answers 200" in text) == (503, True), text
    assert "nothing was fired" in servers.gossip(
        "event -where=app=web deploy v1", status=1, at="web-2"
    )

    reach(servers)
    assert servers.fire("where=app=web", "v2", at="web-2")[0] == 200
    assert (servers.has_run("v1"), "web-1" in servers.has_run("v2")) == (set(), True)


def test_the_request_waits_for_a_join_that_comes_in_time(servers):
    servers.start("web-1", kind="user")
    start_out_of_reach(servers)
    servers.machines.fleet.loop.call_later(1, servers.machines.resume, "web-1")

    assert servers.fire("where=app=web", at="web-2")[0] == 200
    assert servers.has_run("v1") == {"web-1", "web-2"}


@pytest.mark.parametrize("seconds", [0, 120], ids=["awaited", "presumed failed"])
@pytest.mark.parametrize("stop", ["kill", "stop"])
def test_an_agent_that_remembers_its_peers_fires(servers, stop, seconds):
    servers.machines.fleet.settings["expect_back"] = 600.0 if stop == "stop" else 0.0
    servers.start("web-1", "web-2", kind="user")
    getattr(servers.machines, stop)("web-2")
    start_out_of_reach(servers)
    servers.machines.wait(seconds)

    assert servers.fire("where=app=web", at="web-2")[0] == 200

    reach(servers)
    servers.machines.until(lambda: servers.ran["web-1"], within=120)


def test_an_event_for_the_agent_itself_or_for_all_needs_no_peers(servers):
    servers.start("web-1", kind="user")
    start_out_of_reach(servers)

    assert [servers.fire(query, at="web-2")[0] for query in ("member=web-2", "", "node=web")] == [
        200
    ] * 3
    reach(servers)


def test_the_first_agent_fires_just_after_its_restart(servers):
    servers.start("web-1", "web-2", kind="user")
    for name in ("web-2", "web-1"):
        servers.machines.stop(name)
    servers.machines.start("web-1", **WEB)

    assert servers.fire(f"where=app=web&id={ID}")[0] == 200


# An agent that is cut off


@pytest.fixture
def flagged(servers):
    servers.start("web-1", "web-2", "web-3")
    servers.fire("retain", "on")
    servers.machines.wait(5)
    return servers


def cut_off(servers):
    """Silence the peers of ``web-3``, and wait until it says so."""
    for name in ("web-1", "web-2"):
        servers.machines.pause(name)
    overview = lambda: servers.machines.get("web-3", "/v1/agent/overview")  # noqa: E731
    servers.machines.until(lambda: overview()["State"] == "isolated", within=120)


def reconnect(servers):
    for name in ("web-1", "web-2"):
        servers.machines.resume(name)


def test_it_serves_its_events_as_incomplete_until_a_peer_is_back(flagged):
    machines = flagged.machines
    cut_off(flagged)

    answer = machines.get("web-3", f"{RETAINED}?local")
    assert (len(answer["Events"]), answer["Complete"]) == (1, False)
    assert "lost contact" in answer["Reason"]
    assert machines.get("web-3", f"{RETAINED}?local&name=other")["Events"] == []
    assert "out of date" in flagged.gossip("events -retained", status=2, at="web-3")

    reconnect(flagged)
    machines.until(lambda: machines.get("web-3", RETAINED)["Complete"], within=120)


def test_a_blocking_reader_wakes_for_that(flagged):
    fleet = flagged.machines.fleet

    async def read_twice():
        index = (await fleet.answer("web-3", "GET", f"{RETAINED}?local")).headers["X-Consul-Index"]
        for name in ("web-1", "web-2"):
            fleet.loop.machines[name].pause()
        async with asyncio.timeout(120):
            return await fleet.request("web-3", "GET", f"{RETAINED}?local&index={index}&wait=10m")

    _, body = flagged.machines.run(read_twice())

    assert json.loads(body)["Complete"] is False
    reconnect(flagged)


@pytest.mark.parametrize(
    "command", ["-retain deploy off", "-retain -batch=1 -member=web-3 deploy off", "-forget deploy"]
)
def test_a_change_there_gets_a_warning(flagged, command):
    cut_off(flagged)

    assert "one of theirs may replace it" in flagged.gossip(f"event {command}", at="web-3")
    reconnect(flagged)


def test_an_agent_with_one_peer_left_is_not_cut_off(flagged):
    flagged.start("web-4")
    for name in ("web-1", "web-2"):
        flagged.machines.pause(name)

    for _ in range(30):
        flagged.machines.wait(3)
        assert flagged.machines.get("web-3", RETAINED)["Complete"]

    assert "Warning" not in flagged.fire("retain", "off", at="web-3")[1]
    reconnect(flagged)


def test_an_agent_whose_peers_have_all_left_is_not_cut_off(flagged):
    for name in ("web-1", "web-2"):
        flagged.machines.stop(name)
    flagged.machines.wait(120)

    assert flagged.machines.get("web-3", RETAINED)["Complete"]
    assert "Warning" not in flagged.fire("retain", "off", at="web-3")[1]
