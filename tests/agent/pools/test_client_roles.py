"""A client with a role of its own, at another address than its server, in a pool without a key."""

import pytest

from tests.agent.released.machines import SERVER, new_machines

pytestmark = pytest.mark.slow

FOLLOWER = SERVER | {"bootstrap": False}
OTHER_ID = "40e4a748-2192-161a-0510-9bf59fe950b5"


@pytest.fixture
def machines():
    with new_machines() as made:
        made.start("server", **SERVER)
        yield made


def checks(machines):
    found = machines.get("server", "/v1/health/node/web-1")
    return {check["CheckID"]: check["Status"] for check in found}


def test_a_client_that_sets_its_role_keeps_its_server(machines):
    machines.start("web-1", join="server")
    machines.until(lambda: checks(machines))

    machines.gossip("web-1", "tags -set role=web")
    machines.wait(5)

    machines.gossip("web-1", "kv put a 1")
    machines.gossip("web-1", "maint -enable")
    machines.until(lambda: checks(machines).get("_node_maintenance") == "critical")


def test_a_client_that_starts_with_a_role_enters_the_catalog_and_fails_there(machines):
    machines.start("follower", join="server", **FOLLOWER)
    machines.start("web-1", join="server", role="web")
    machines.until(lambda: checks(machines) == {"serfHealth": "passing"})
    for _ in range(10):  # it chooses among the servers at random
        machines.gossip("web-1", "kv put a 1")
        machines.get("web-1", "/v1/kv/a?stale")

    machines.kill("web-1")

    machines.until(lambda: checks(machines) == {"serfHealth": "critical"}, within=60)


@pytest.mark.parametrize("node_id", ["", OTHER_ID])
def test_no_server_admits_the_client_until_a_node_registered_by_hand_is_removed(machines, node_id):
    machines.start("follower", join="server", **FOLLOWER)
    node = {"Node": "web-1", "ID": node_id, "Address": machines.ip("web-1")}
    machines.put("server", "/v1/catalog/register", node | {"Service": {"Service": "shop"}})

    machines.start("web-1", join="server", role="web")
    machines.wait(130)  # the first sync, and a periodic one
    assert len(machines.get("server", "/v1/catalog/service/shop")) == 1
    refusal = machines.gossip("web-1", "kv put a 1", status=1)
    assert ("deregister the node" in refusal, "gossip key" in refusal) == (True, False), refusal

    machines.put("server", "/v1/catalog/deregister", {"Node": "web-1"})
    machines.until(lambda: checks(machines) == {"serfHealth": "passing"}, within=130)


@pytest.mark.parametrize("when", ["before its first start", "between two starts"])
def test_a_service_registered_by_hand_stays_on_a_node_with_the_clients_id(machines, when):
    settings = {"role": "web", "node_id": OTHER_ID}
    if when == "between two starts":
        machines.start("web-1", join="server", **settings)
        machines.until(lambda: checks(machines) == {"serfHealth": "passing"})
        machines.kill("web-1")
    node = {"Node": "web-1", "ID": OTHER_ID, "Address": machines.ip("web-1")}
    machines.put("server", "/v1/catalog/register", node | {"Service": {"Service": "shop"}})

    machines.start("web-1", join="server", **settings)

    machines.wait(130)  # the first sync, and a periodic one
    assert len(machines.get("server", "/v1/catalog/service/shop")) == 1
    machines.put("server", "/v1/catalog/deregister", {"Node": "web-1"})
    machines.wait(130)
    machines.gossip("web-1", "kv put a 1")


def test_a_client_with_a_role_and_its_own_service_keeps_its_server_after_a_restart(machines):
    machines.start("web-1", join="server", role="web")
    machines.put("web-1", "/v1/agent/service/register", {"Name": "shop"})
    machines.until(lambda: machines.get("server", "/v1/catalog/service/shop"))
    machines.kill("web-1")

    machines.start("web-1", join="server", role="web")

    machines.gossip("web-1", "maint -enable")
    machines.until(lambda: checks(machines).get("_node_maintenance") == "critical")


@pytest.mark.parametrize("seconds", [0, 0.3, 1, 3, 10])
def test_a_new_client_may_register_a_service_and_set_its_role_at_once(machines, seconds):
    """The leader creates its node, without tagged addresses. That must not look like a manual one."""
    machines.start("web-1", join="server")
    machines.put("web-1", "/v1/agent/service/register", {"Name": "shop"})
    machines.wait(seconds)

    machines.gossip("web-1", "tags -set role=web")

    machines.wait(5)
    machines.gossip("web-1", "maint -enable")
    machines.until(lambda: checks(machines).get("_node_maintenance") == "critical")
