"""Load balancers that find their backends in the catalog."""

import pytest

from tests.agent.released.machines import GRACE, SERVER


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


@pytest.mark.parametrize("verb", ["warn", "fail"])
def test_registrations_of_other_services_do_not_wake_the_watchers_of_a_failing_node(machines, verb):
    """A check of the node keeps its status, while its output changes with each run.

    That output waits for ``check_update_interval``, although each registration repeats the check.
    """

    def checks_of_db():
        (instance,) = machines.get("server", "/v1/health/service/db")
        return {one["CheckID"]: one for one in instance["Checks"]}

    def report(output):
        machines.put("client", f"/v1/agent/check/{verb}/disk?note={output}", None)

    machines.start("server", **SERVER)
    machines.start("client", join="server")
    machines.put("client", "/v1/agent/service/register", {"Name": "db"})
    disk = {"Name": "disk", "TTL": "1h", "Status": "passing"}
    machines.put("client", "/v1/agent/check/register", disk)
    report("90")
    machines.wait(30)
    before = checks_of_db()
    assert before["disk"]["Output"] == "90"

    for number in range(1, 6):
        report(f"9{number}")
        machines.put("client", "/v1/agent/service/register", {"Name": f"job-{number}"})
        machines.wait(1)

    assert "job-5" in machines.get("server", "/v1/catalog/services")
    assert checks_of_db() == before  # with each ModifyIndex, from which the answer has its index
    machines.until(lambda: checks_of_db()["disk"]["Output"] == "95", within=500)
