"""Deployment scripts in pools whose machines come and go."""

from unittest.mock import patch

from tests.agent.released.machines import GRACE, WEB


def test_a_runner_with_a_cached_data_directory_deploys_to_replaced_pods(machines):
    """A CI runner keeps its data directory between jobs, and all pods are replaced meanwhile.

    Only the runner's disk remembers the old pod. It may be a machine that is still off, so the next
    job fails until it is removed, and must not report success for an event that names it.
    """
    machines.start("old-pod", **WEB)
    machines.start("runner", join="old-pod")
    machines.gossip("runner", "event -where=app=web -handled deploy v1")
    machines.wait(5)
    machines.kill("runner")
    machines.stop("old-pod")
    machines.start("new-pod", **WEB)

    machines.start("runner", join="new-pod")

    assert "old-pod" in machines.gossip("runner", "event -where=app=web -wait=3s other", status=2)
    machines.put("runner", "/v1/agent/force-leave/old-pod", None)
    machines.gossip("runner", "event -where=app=web -handled deploy v2")
    machines.gossip("runner", "event -where=app=web -batch=1 deploy v3")
    machines.gossip("runner", "event -member=old-pod deploy v4", status=2)
    assert machines.ran == {"old-pod": ["v1"], "new-pod": ["v2", "v3"]}


def test_a_replacement_verifies_a_deployment_after_a_hung_machine_was_forced_out(machines):
    """A machine hangs in a pool with a long grace. The operator forces it out, and adds another.

    The new machine deploys and checks the result. It must not count the removed one as away.
    """
    machines.start("web-1", **WEB, **GRACE)
    machines.start("hung", join="web-1", **WEB, **GRACE)
    machines.pause("hung")
    machines.wait(10)
    machines.gossip("web-1", "force-leave hung")
    machines.wait(20)

    machines.start("web-2", join="web-1", **WEB, **GRACE)

    machines.gossip("web-2", "event -where=app=web -retain -handled deploy v1")
    machines.gossip("web-2", "receipts -where=app=web -expect=v1 deploy")
    assert machines.ran == {"web-1": ["v1"], "web-2": ["v1"]}


def test_an_event_for_a_canary_is_retained_for_all_under_the_same_id(machines):
    """A pipeline has one ID for each version. It tries the version on a canary first.

    A later stage, at an agent that has joined since, retains that ID and payload for all machines.
    The request is accepted, and each machine runs the version once.
    """
    event = "event -id=7c9e6679-7425-40de-944b-e07fc1f90ae7 -handled"
    machines.start("canary", **WEB)
    machines.gossip("canary", f"{event} -member=canary deploy v1")
    machines.wait(5)
    machines.start("web-1", join="canary", **WEB)

    machines.gossip("web-1", f"{event} -retain -where=app=web deploy v1")

    machines.wait(10)
    assert machines.ran == {"canary": ["v1"], "web-1": ["v1"]}


def test_the_id_that_a_canary_has_passed_is_retained_while_it_tries_the_next(machines):
    """Every member that ran the ID has moved on, but the others still need that version."""
    event = "event -id=7c9e6679-7425-40de-944b-e07fc1f90ae7 -handled"
    machines.start("canary", **WEB | {"tags": {"app": "canary"}})
    machines.gossip("canary", f"{event} -member=canary deploy v1")
    machines.gossip("canary", "event -handled -member=canary deploy v2")
    machines.wait(5)
    machines.start("web-1", join="canary", **WEB)

    machines.gossip("web-1", f"{event} -retain -where=app=web deploy v1")

    machines.wait(10)
    assert machines.ran == {"canary": ["v1", "v2"], "web-1": ["v1"]}


def test_the_running_version_is_retained_after_the_next_one_failed_everywhere(machines):
    """The members' last run is of v2, but they still serve v1, and new machines must get that."""
    event = "event -id=7c9e6679-7425-40de-944b-e07fc1f90ae7 -handled -where=app=web"
    machines.start("web-1", **WEB)
    machines.gossip("web-1", f"{event} deploy v1")
    with patch("agent.watches.script.run_program", return_value=3):
        output = machines.gossip("web-1", "event -handled -where=app=web deploy v2", status=2)
    assert "failed" in output
    machines.wait(5)
    machines.start("ci", join="web-1")

    machines.gossip("ci", f"{event} -retain deploy v1")

    machines.start("web-2", join="ci", **WEB)
    machines.until(lambda: machines.ran["web-2"] == ["v1"])
