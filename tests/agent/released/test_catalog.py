"""Load balancers that find their backends in the catalog."""

import pytest

from tests.agent.released.machines import GRACE, SERVER

pytestmark = pytest.mark.slow


def backends(machines):
    passing = machines.get("server", "/v1/health/service/shop?passing")
    return {one["Node"]["Node"] for one in passing}


def test_clients_that_stopped_while_the_server_was_down_get_no_grace(machines):
    """A pool tolerates ten minutes of silence. Two clients are stopped while its server is down.

    One of them is also pruned. Neither is merely silent, so their services stop passing within
    seconds of the server's start, and not after the grace.
    """
    clients = ["running", "stopped", "pruned"]
    machines.start("server", **SERVER, **GRACE)
    for name in clients:
        machines.start(name, join="server", **GRACE)
        machines.put(name, "/v1/agent/service/register", {"Name": "shop"})
    machines.until(lambda: backends(machines) == set(clients))
    machines.stop("server")
    machines.stop("stopped")
    machines.stop("pruned")
    machines.gossip("running", "force-leave -prune pruned")
    machines.wait(10)

    machines.start("server", join="running", **SERVER, **GRACE)

    machines.until(lambda: backends(machines) == {"running"}, within=25)


def test_a_service_that_was_registered_for_a_client_with_a_role_stays(machines):
    """In a pool without a key, a client with its own role could not register its service.

    So its operator has put the service into the catalog, under the client's name. When the client
    starts, as after an upgrade, no sync may delete that service.
    """
    machines.start("server", **SERVER)
    entry = {"Node": "web-1", "Address": machines.ip("web-1"), "Service": {"Service": "shop"}}
    machines.put("server", "/v1/catalog/register", entry)

    machines.start("web-1", join="server", role="web")

    machines.wait(130)  # the first sync, and a periodic one
    assert backends(machines) == {"web-1"}
