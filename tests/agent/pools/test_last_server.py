"""No datacenter drops out of ``?dc=*`` or of a key rotation in silence.

The first letter of a machine's name is its datacenter.
"""

import json
from base64 import b64encode

import pytest

from simulations.local.agent import STATUS
from tests.agent.released.machines import SERVER, new_machines

pytestmark = pytest.mark.slow

HOUR = 3600.0
KEY = b64encode(bytes(32)).decode()
RETURNS = {"expect_back": 600.0, "leave_on_terminate": True}
NOBODY = "nobody"
"""A machine without an agent."""


@pytest.fixture
def machines():
    with new_machines() as machines:
        machines.fleet.reap_timeout = 72 * HOUR
        yield machines


def serve(machines, name, *seeds, **settings):
    wan = {"datacenter": name[0], "retry_join_wan": tuple(map(machines.ip, seeds))}
    machines.start(name, **(SERVER | wan | {"encrypt": KEY} | settings))


def federate(machines, *names, **settings):
    """Start servers, whose only WAN seed is the first one."""
    for name in names:
        elder = next(one for one in names if one[0] == name[0])
        role = {} if elder == name else {"join": elder, "bootstrap": False}
        serve(machines, name, names[0], **role, **settings)
    machines.until(lambda: all(len(wan(machines, name)) == len(names) for name in names))


def wan(machines, at):
    members = machines.get(at, "/v1/agent/members?wan=1")
    return {one["Name"].partition(".")[0]: STATUS[one["Status"]] for one in members}


def kill(machines, name, *, seen_at):
    machines.kill(name)
    machines.until(lambda: wan(machines, seen_at)[name] == "failed", within=200)


def rebuild(machines, name, *seeds):
    machines.kill(name)
    machines.fleet.disks.wipe(name)
    serve(machines, name, *seeds)
    machines.wait(20)


def pass_days(machines, days):
    machines.wait(30)
    machines.run(machines.fleet.pass_days(days))
    machines.wait(20)


def fire(machines, at):
    """Return the status of an event for all, its datacenters, and whether it has the warning."""
    status, body = machines.request(at, "PUT", "/v1/event/fire/job?dc=*&wait=2s")
    answer = json.loads(body)
    warns = "retry_join_wan" in answer.get("Warning", "")
    return status, "".join(sorted(answer["Datacenters"])), warns


# Reaping


@pytest.mark.parametrize("end", ["kill", "stop"])
def test_a_last_server_outlasts_restarts_and_rebuilds_until_its_force_leave(machines, end):
    federate(machines, "e1", "n1")
    serve(machines, "w1", "e1", **RETURNS)
    machines.wait(20)
    getattr(machines, end)("w1")
    machines.until(lambda: wan(machines, "e1")["w1"] in {"failed", "left"}, within=200)
    pass_days(machines, 30)
    assert fire(machines, "e1") == (502, "enw", False)

    for name in ("e1", "n1"):
        machines.stop(name)
    pass_days(machines, 30)
    serve(machines, "e1")
    serve(machines, "n1", "e1")
    machines.wait(20)
    assert fire(machines, "e1") == (502, "enw", False)

    rebuild(machines, "e1", "n1")
    rebuild(machines, "n1", "e1")
    pass_days(machines, 7)
    assert fire(machines, "e1") == fire(machines, "n1") == (502, "enw", False)
    assert machines.rotate("e1")[0] == 1
    shown = machines.get("e1", "/v1/agent/overview")["Datacenters"]
    assert [one["Name"] for one in shown] == ["n", "w"]

    removal = machines.run(machines.fleet.answer("e1", "PUT", "/v1/agent/force-leave/w1.w?wan"))
    assert removal.headers["X-Node-Found"] == "true"
    machines.wait(5)
    assert fire(machines, "e1") == fire(machines, "n1") == (200, "en", False)
    assert machines.rotate("n1")[0] == 0
    pass_days(machines, 2)
    assert "w1" not in wan(machines, "e1")
    assert fire(machines, "e1") == (200, "en", False)


def test_a_server_that_was_off_for_a_month_still_learns_of_a_force_leave(machines):
    federate(machines, "e1", "n1", "w1")
    kill(machines, "w1", seen_at="n1")
    kill(machines, "n1", seen_at="e1")
    machines.gossip("e1", "force-leave -wan -prune w1.w")
    pass_days(machines, 30)

    serve(machines, "n1", "e1")
    machines.wait(90)

    assert fire(machines, "e1") == fire(machines, "n1") == (200, "en", False)


def test_a_server_that_was_off_for_a_month_awaits_the_site_that_died_meanwhile(machines):
    federate(machines, "e1", "w1")
    for name in ("e1", "w1"):
        machines.kill(name)
    pass_days(machines, 30)

    serve(machines, "e1")

    assert fire(machines, "e1") == (502, "ew", False)
    machines.until(lambda: wan(machines, "e1").get("w1") == "failed", within=90)


@pytest.mark.parametrize("end", ["kill", "stop"])
def test_any_other_server_is_reaped_and_does_not_return_with_its_retired_site(machines, end):
    federate(machines, "e1", "w1", "w2", **RETURNS)
    getattr(machines, end)("w2")
    machines.until(lambda: wan(machines, "e1")["w2"] in {"failed", "left"}, within=200)
    serve(machines, "n1", "e1")  # it lists no server that has left before it came
    pass_days(machines, 4)
    assert "w2" not in wan(machines, "e1") | wan(machines, "n1")

    machines.run(machines.fleet.stop("w1", for_good=True))
    machines.kill("e1")
    serve(machines, "e1")
    machines.wait(60)

    assert fire(machines, "e1") == fire(machines, "n1") == (200, "en", False)


def test_a_timeout_that_is_set_applies_to_a_last_server_although_it_equals_the_default(machines):
    federate(machines, "e1", "w1", reconnect_timeout_wan=72 * HOUR)
    kill(machines, "w1", seen_at="e1")

    pass_days(machines, 4)

    assert fire(machines, "e1") == (200, "e", False)


@pytest.mark.parametrize(("before", "after"), [(None, 72 * HOUR), (72 * HOUR, None)])
def test_a_reload_sets_and_unsets_the_timeout(machines, before, after):
    federate(machines, "e1", "w1", reconnect_timeout_wan=before)
    kill(machines, "w1", seen_at="e1")
    machines.fleet.own_settings["e1"]["reconnect_timeout_wan"] = after

    machines.run(machines.fleet.reload("e1"))
    pass_days(machines, 4)

    assert ("w1" in wan(machines, "e1")) == (after is None)


# Seeds


def test_a_first_server_with_a_silent_seed_keeps_its_200_and_warning(machines):
    serve(machines, "e1", "e1", "w1")
    machines.wait(20)
    assert fire(machines, "e1") == (200, "e", True)

    serve(machines, "w1")

    machines.until(lambda: fire(machines, "e1") == (200, "ew", False))


def test_a_silent_seed_warns_and_stops_a_rotation_although_another_site_has_answered(machines):
    serve(machines, "w1")
    serve(machines, "e1", "e1", "w1", NOBODY)
    machines.wait(20)

    assert fire(machines, "e1") == (200, "ew", True)
    status, output = machines.rotate("e1")
    assert (status, "retry_join_wan" in output) == (1, True)
    assert machines.get("e1", "/v1/agent/overview")["Problems"] == []

    machines.fleet.own_settings["e1"]["retry_join_wan"] = (machines.ip("w1"),)
    machines.run(machines.fleet.reload("e1"))
    assert fire(machines, "e1") == (200, "ew", False)


def test_a_seed_that_has_answered_does_not_warn_after_its_server_is_pruned(machines):
    federate(machines, "w1", "n1")
    serve(machines, "e1", "w1", "n1")
    machines.wait(20)
    kill(machines, "w1", seen_at="e1")

    machines.gossip("e1", "force-leave -wan -prune w1.w")

    assert fire(machines, "e1") == (200, "en", False)


def test_a_silent_seed_does_not_warn_if_it_is_a_listed_server(machines):
    federate(machines, "n1", "w1")
    kill(machines, "w1", seen_at="n1")

    serve(machines, "e1", "n1", "w1")
    machines.wait(20)

    assert fire(machines, "e1") == (502, "enw", False)


# A force-leave in the LAN pool


def with_client(machines, **settings):
    federate(machines, "e1", "w1")
    serve(machines, "w2", join="w1", bootstrap=False, **settings)
    machines.start("w3", join="w1", datacenter="w", encrypt=KEY)
    machines.until(lambda: wan(machines, "e1").get("w2") == "alive")
    machines.wait(10)


def in_both_lists(machines, status):
    return wan(machines, "e1").get("w2") == wan(machines, "w1").get("w2") == status


@pytest.mark.parametrize("is_detected", [True, False])
@pytest.mark.parametrize(("flag", "status"), [("", "left"), ("-prune", None)])
def test_a_force_leave_at_a_client_reaches_the_wan_pool(machines, flag, status, is_detected):
    with_client(machines)
    machines.kill("w2")
    machines.until(lambda: machines.members("w3")["w2"] == "failed")
    if is_detected:
        machines.until(lambda: in_both_lists(machines, "failed"), within=200)

    assert machines.gossip("w3", f"force-leave {flag} w2") == ""

    machines.until(lambda: in_both_lists(machines, status), within=5 if is_detected else 200)
    assert machines.rotate("e1")[0] == 0


def test_a_prune_at_a_client_follows_a_plain_force_leave(machines):
    with_client(machines)
    kill(machines, "w2", seen_at="w1")
    machines.gossip("w3", "force-leave w2")
    machines.wait(30)
    assert in_both_lists(machines, "left")

    machines.gossip("w3", "force-leave -prune w2")

    machines.until(lambda: in_both_lists(machines, None), within=5)


def test_only_a_force_leave_ends_the_wait_for_a_server_that_is_expected_back(machines):
    with_client(machines, **RETURNS)
    machines.stop("w2")
    machines.wait(30)
    assert machines.rotate("e1")[0] == 1
    assert machines.fleet.monitor("e1").agent.wan.absences.returning() == ["w2.w"]

    machines.gossip("w3", "force-leave w2")
    machines.wait(10)

    assert machines.rotate("e1")[0] == 0


def test_a_server_repeats_a_force_leave_that_it_missed_while_it_was_off(machines):
    with_client(machines)
    kill(machines, "w2", seen_at="e1")
    kill(machines, "w1", seen_at="e1")
    assert "force-leave -wan -prune w2.w" in machines.gossip("w3", "force-leave -prune w2")

    serve(machines, "w1", join="w3")

    machines.until(lambda: in_both_lists(machines, None))


def test_an_old_force_leave_does_not_hide_the_next_failure(machines):
    with_client(machines)
    kill(machines, "w2", seen_at="w1")
    machines.gossip("w3", "force-leave -prune w2")
    machines.until(lambda: in_both_lists(machines, None))
    serve(machines, "w2", join="w1", bootstrap=False)
    machines.until(lambda: in_both_lists(machines, "alive"), within=90)
    machines.wait(30)

    kill(machines, "w2", seen_at="w1")
    machines.wait(60)

    assert in_both_lists(machines, "failed")
