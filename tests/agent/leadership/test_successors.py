"""Agents that register before the pool has admitted them, and the external nodes that resemble them."""

import uuid
from functools import partial

import pytest

from agent.leadership.reconcile import (
    ADMISSION_TIMEOUT,
    ALIVE,
    RECONCILE_INTERVAL,
    UNKNOWN_TIMEOUT,
    Reconciler,
)
from agent.model.entries import UNADMITTED
from gossip.swim.transitions import Transitions
from tests.agent.released.machines import SERVER, new_machines
from tests.support.agents import eventually, running
from tests.support.etcd import etcd_cluster
from tests.support.forwarding import KEY, encrypted, join, server

CRITICAL_WITHIN = RECONCILE_INTERVAL + ADMISSION_TIMEOUT + 5
REMOVED_WITHIN = 2 * RECONCILE_INTERVAL + 5
FOR_GOOD = CRITICAL_WITHIN + REMOVED_WITHIN
"""Seconds after which the leader has done all that it does to a node that is no member."""
KEYED = encrypted(KEY)
"""With a key, a server takes the writes of an agent that is no member."""
SHOP = {"Name": "shop"}
EXTERNAL = {"Node": "web", "Address": "192.0.2.1", "Service": {"Service": "external"}}
LIKE_AN_AGENT = {
    "ID": "00000001-1111-2222-3333-444444444444",
    "NodeMeta": {"consul-network-segment": ""},
    "TaggedAddresses": {"lan": "192.0.2.1", "wan": "192.0.2.1"},
}


@pytest.fixture
def machines():
    """A server and the client `side`."""
    with new_machines() as made:
        made.start("server", **SERVER, **KEYED)
        made.start("side", join="server", **KEYED)
        yield made


def start_web(machines, machine, **settings):
    """Start an agent called `web` on a machine, and wait until its service passes."""
    machines.fleet.own_settings[machine] = KEYED | settings
    machines.fleet.own_settings[machine] |= {
        "node_name": "web",
        "bind_addr": "0.0.0.0",
        "advertise_addr": machines.ip(machine),
        "retry_join": (machines.ip("server"),),
    }
    machines.run(machines.fleet.start(machine))
    machines.put(machine, "/v1/agent/service/register", SHOP)
    machines.until(lambda: passing(machines) == [machines.ip(machine)], within=5)


def replace_web(machines):
    """Let `web` crash, and start its successor on the machine `second`."""
    start_web(machines, "first")
    machines.kill("first")
    machines.until(lambda: not passing(machines))
    start_web(machines, "second")
    assert machines.members("server")["web"] == "failed"


def restart_server(machines):
    machines.kill("server")
    machines.start("server", join="side", **SERVER, **KEYED)


def passing(machines, service="shop"):
    found = machines.get("server", f"/v1/health/service/{service}?passing")
    return [one["Node"]["Address"] for one in found]


def serf_health(machines):
    checks = machines.get("server", "/v1/health/node/web")
    return [(one["Status"], one["Output"]) for one in checks if one["CheckID"] == "serfHealth"]


def is_listed(machines):
    return machines.get("server", "/v1/catalog/node/web") is not None


def assert_keeps_passing(machines, machine, seconds=FOR_GOOD):
    for _ in range(round(seconds)):
        assert passing(machines) == [machines.ip(machine)]
        machines.wait(1)


def assert_fails_and_goes(machines):
    machines.until(lambda: not passing(machines), within=CRITICAL_WITHIN)
    assert [status for status, _ in serf_health(machines)] == ["critical"]
    machines.until(lambda: not is_listed(machines), within=REMOVED_WITHIN)


def test_a_successor_that_dies_before_its_admission_fails_and_is_removed(machines):
    replace_web(machines)

    machines.kill("second")

    assert_fails_and_goes(machines)


def test_a_restarted_server_removes_a_dead_successor(machines):
    replace_web(machines)
    machines.kill("second")

    restart_server(machines)

    assert_fails_and_goes(machines)


def test_a_pruned_member_that_registers_and_dies_is_removed(machines):
    start_web(machines, "first")
    machines.pause("first")
    machines.until(lambda: machines.members("server")["web"] == "failed")
    machines.gossip("server", "force-leave -prune web")
    machines.until(lambda: not is_listed(machines))
    with pytest.MonkeyPatch.context() as patch:  # no member hears that it runs
        patch.setattr(Transitions, "handle_alive", lambda *_, **__: None)
        machines.resume("first")
        machines.put("first", "/v1/agent/service/register", SHOP | {"Port": 80})
        machines.until(lambda: passing(machines))
        machines.kill("first")
    assert "web" not in machines.members("server")

    assert_fails_and_goes(machines)


@pytest.mark.parametrize("restarts", [False, True])
def test_a_living_successor_passes_at_once_and_keeps_passing(machines, restarts):
    replace_web(machines)
    assert serf_health(machines) == [("passing", UNADMITTED)]
    if restarts:
        restart_server(machines)

    assert_keeps_passing(machines, "second")

    assert serf_health(machines) == [("passing", ALIVE)]


def test_the_successor_of_a_dead_successor_passes_at_once_and_keeps_passing(machines):
    replace_web(machines)
    machines.kill("second")

    start_web(machines, "third")

    assert_keeps_passing(machines, "third")


@pytest.mark.parametrize("settings", [{}, {"role": "shop"}])
def test_a_newcomer_passes_at_once_and_keeps_passing(machines, settings):
    start_web(machines, "first", **settings)

    assert serf_health(machines) == [("passing", ALIVE)]
    machines.put("first", "/v1/session/create", {})
    assert_keeps_passing(machines, "first")


def test_a_successor_gets_no_session_before_its_admission(machines):
    replace_web(machines)

    status, body = machines.request("second", "PUT", "/v1/session/create")

    assert status == 500
    assert b"Missing check 'serfHealth' registration" in body
    machines.until(lambda: serf_health(machines) == [("passing", ALIVE)], within=60)
    machines.put("second", "/v1/session/create", {})


def test_a_restarted_server_keeps_the_check_and_session_of_a_member_that_it_does_not_know(machines):
    start_web(machines, "first")
    machines.put("first", "/v1/session/create", {})
    machines.kill("server")
    with pytest.MonkeyPatch.context() as patch:
        handle_alive = Transitions.handle_alive

        def unless_of_web(self, alive, *rest, **options):
            return None if alive.node == "web" else handle_alive(self, alive, *rest, **options)

        patch.setattr(Transitions, "handle_alive", unless_of_web)
        machines.start("server", join="side", **SERVER, **KEYED)
        machines.put("first", "/v1/agent/service/register", {"Name": "other"})
        machines.until(lambda: passing(machines, "other"), within=UNKNOWN_TIMEOUT / 2)

        assert "web" not in machines.members("server")
        assert serf_health(machines) == [("passing", ALIVE)]
        assert machines.get("server", "/v1/session/node/web")


@pytest.mark.parametrize("through", ["server", "side"])
@pytest.mark.parametrize("details", [{}, LIKE_AN_AGENT], ids=["plain", "like an agent"])
def test_an_external_node_gets_no_serf_health_and_stays(machines, details, through):
    machines.put(through, "/v1/catalog/register", EXTERNAL | details)

    machines.wait(FOR_GOOD)

    assert passing(machines, "external") == ["192.0.2.1"]
    assert serf_health(machines) == []


@pytest.mark.parametrize("details", [{}, LIKE_AN_AGENT], ids=["plain", "like an agent"])
def test_an_external_node_takes_a_dead_successors_name_without_its_services(machines, details):
    replace_web(machines)
    machines.kill("second")
    machines.wait(RECONCILE_INTERVAL + 1)  # the leader has found the successor

    machines.put("side", "/v1/catalog/register", EXTERNAL | details)

    machines.wait(FOR_GOOD)
    assert passing(machines, "external") == ["192.0.2.1"]
    assert serf_health(machines) == []
    assert passing(machines) == []


def test_a_service_that_a_user_adds_to_a_successors_node_does_not_make_it_external(machines):
    replace_web(machines)
    machines.kill("second")

    machines.put("side", "/v1/catalog/register", EXTERNAL | {"Address": machines.ip("second")})

    assert passing(machines) == [machines.ip("second")]
    assert_fails_and_goes(machines)


@pytest.mark.system
@pytest.mark.parametrize("is_server", [False, True])
async def test_the_next_leader_on_etcd_removes_a_dead_successor(tmp_path, monkeypatch, is_server):
    """The successor's name stays reserved, and only the next leader has short timeouts."""
    web = {"pool": {"dead_node_reclaim_time": 3600.0}}
    async with etcd_cluster(tmp_path) as etcd:
        start_server = partial(server, dc="dc1", key=KEY, store=etcd.url(), **web)
        start_client = partial(running, **KEYED, **web)
        async with start_server("a") as a, start_server("b") as b:
            await join(b, a)
            await eventually(lambda: a.agent.leads)

            def check():
                found = b.store.catalog.check("web", "serfHealth")
                return found and (found.status, found.output)

            async with start_client("web") as first:
                await join(first, a)
                await eventually(lambda: check() == ("passing", ALIVE))
            await eventually(lambda: check()[0] == "critical", within=30)
            start = start_server if is_server else start_client
            async with start("web", node_id=str(uuid.uuid4())) as second:
                await join(second, a)
                await second.put("/v1/agent/service/register", b'{"Name": "shop"}')
                await eventually(lambda: b.store.catalog.instances("shop"), within=30)
            assert check() == ("passing", UNADMITTED)

            monkeypatch.setattr("agent.leadership.reconcile.ADMISSION_TIMEOUT", 0.0)
            monkeypatch.setattr(
                "agent.leadership.shared.Reconciler", partial(Reconciler, interval=1)
            )
            await a.agent.stop()

            await eventually(lambda: b.agent.leads, within=30)
            await eventually(lambda: not b.store.catalog.node("web"), within=30)
            assert (await b.get("/v1/health/service/shop?passing")).json == []


@pytest.mark.system
async def test_the_first_check_of_a_new_server_on_etcd_carries_a_session(tmp_path):
    """Scripts take the serfHealth of a new server without services for the sign that it is ready."""
    async with etcd_cluster(tmp_path) as etcd, server("a", "dc1", store=etcd.url()) as a:
        await eventually(lambda: a.agent.leads)
        async with server("b", "dc1", store=etcd.url()) as b:
            await eventually(lambda: b.store.catalog.node("b"))
            assert b.store.catalog.check("b", "serfHealth") is None

            await join(b, a)

            await eventually(lambda: b.store.catalog.check("b", "serfHealth"))
            assert (await b.put("/v1/session/create", b"{}")).status == 200


@pytest.mark.system
@pytest.mark.parametrize("joins", [False, True])
async def test_the_service_of_a_server_on_etcd_passes_for_good_only_if_it_joins(
    tmp_path, monkeypatch, joins
):
    monkeypatch.setattr("agent.leadership.shared.Reconciler", partial(Reconciler, interval=1))
    async with etcd_cluster(tmp_path) as etcd, server("a", "dc1", store=etcd.url()) as a:
        await eventually(lambda: a.agent.leads)
        async with server("b", "dc1", store=etcd.url()) as b:
            catalog = b.store.catalog
            await b.put("/v1/agent/service/register", b'{"Name": "shop"}')
            await eventually(lambda: catalog.instances("shop"))
            assert catalog.check("b", "serfHealth").output == UNADMITTED
            if joins:
                await join(b, a)
                await eventually(lambda: catalog.check("b", "serfHealth").output != UNADMITTED)
                assert (await b.put("/v1/session/create", b"{}")).status == 200
                return
        monkeypatch.setattr("agent.leadership.reconcile.ADMISSION_TIMEOUT", 0)

        async def is_out():
            return (await a.get("/v1/health/service/shop?passing")).json == []

        await eventually(is_out, within=30)


@pytest.mark.system
async def test_a_server_on_etcd_that_lost_its_node_registers_with_a_check(tmp_path, monkeypatch):
    async with etcd_cluster(tmp_path) as etcd, server("a", "dc1", store=etcd.url()) as a:
        await eventually(lambda: a.agent.leads)
        async with server("b", "dc1", store=etcd.url()) as b:
            catalog = b.store.catalog
            await join(b, a)
            await eventually(lambda: b.agent.shared.has_had_check)
            monkeypatch.setattr(Reconciler, "_wanted", lambda *_member: None)  # as after a prune
            await a.put("/v1/catalog/deregister", b'{"Node": "b"}')

            await b.put("/v1/agent/service/register", b'{"Name": "shop"}')

            await eventually(lambda: catalog.instances("shop"))
            assert catalog.check("b", "serfHealth").output == UNADMITTED


@pytest.mark.system
async def test_a_server_on_etcd_that_is_wiped_before_its_first_join_is_still_new(tmp_path):
    async with etcd_cluster(tmp_path) as etcd, server("a", "dc1", store=etcd.url()) as a:
        await eventually(lambda: a.agent.leads)
        catalog = a.store.catalog
        async with server("b", "dc1", store=etcd.url()):
            await eventually(lambda: catalog.node("b"))

        node_id = str(uuid.uuid4())
        async with server("b", "dc1", store=etcd.url(), node_id=node_id):
            await eventually(lambda: catalog.node_entry("b").id == node_id)
            assert catalog.check("b", "serfHealth") is None
