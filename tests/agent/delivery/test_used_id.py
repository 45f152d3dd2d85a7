"""An ID that was fired without ``-retain`` is used again with it, at an agent that joined since."""

import pytest

from agent.delivery.retries import WITNESSES
from tests.agent.released.machines import WEB, new_machines

pytestmark = pytest.mark.slow

EVENT = "event -id=7c9e6679-7425-40de-944b-e07fc1f90ae7 -handled"


@pytest.fixture
def machines():
    with new_machines() as made:
        yield made


def fire_at_canary(machines, payload, *, bystanders=0):
    """Fire the ID for the canary alone. Then add "new", whose log lacks it."""
    machines.start("canary", **WEB)
    for number in range(bystanders):
        machines.start(f"db-{number}", join="canary")
    machines.gossip("canary", f"{EVENT} -member=canary deploy {payload}")
    machines.wait(5)
    machines.start("new", join="canary", **WEB)


def retained(machines):
    return machines.get("new", "/v1/event/receipts/deploy")["Retained"]


def test_another_payload_is_refused(machines):
    fire_at_canary(machines, "v1")

    machines.gossip("new", f"{EVENT} -retain -where=app=web deploy v2", status=1)

    machines.wait(10)
    assert (machines.ran, retained(machines)) == ({"canary": ["v1"]}, [])


@pytest.mark.parametrize("payload", ["v10", "v", ""])
def test_a_payload_that_begins_alike_is_refused(machines, payload):
    fire_at_canary(machines, "v1")

    machines.gossip("new", f"{EVENT} -retain -where=app=web deploy {payload}", status=1)


def test_the_member_that_ran_it_need_not_be_among_the_first_that_are_asked(machines, monkeypatch):
    bystanders = [f"db-{number}" for number in range(WITNESSES)]
    monkeypatch.setattr("agent.delivery.retries.Retries._witnesses", lambda *_: bystanders)
    fire_at_canary(machines, "v1", bystanders=WITNESSES)

    machines.gossip("new", f"{EVENT} -retain -where=app=web deploy v2", status=1)


def test_the_same_payload_is_retained_even_beside_a_silent_member(machines):
    fire_at_canary(machines, "v1", bystanders=1)
    machines.pause("db-0")

    machines.gossip("new", f"{EVENT} -retain -where=app=web deploy v1")

    machines.wait(10)
    assert machines.ran == {"canary": ["v1"], "new": ["v1"]}


def test_an_id_that_no_member_has_run_may_get_another_payload(machines):
    machines.start("server")
    machines.gossip("server", f"{EVENT} deploy v1", status=2)  # it has no handler
    machines.wait(5)
    machines.start("new", join="server", **WEB)

    machines.gossip("new", f"{EVENT} -retain -where=app=web deploy v2")

    assert machines.ran == {"new": ["v2"]}


def test_a_member_that_the_first_event_left_out_says_why_it_skips_the_second(machines):
    machines.start("canary", **WEB)
    machines.start(
        "older", join="canary", tags={"app": "web"}, event_handlers=("user:deploy=true",)
    )
    machines.gossip("canary", f"{EVENT} -member=canary deploy v1")
    machines.wait(5)
    machines.start("new", join="canary", **WEB)

    output = machines.gossip("new", f"{EVENT} -retain -where=app=web deploy v1", status=2)

    assert "its ID was first fired for other members" in output
    assert "older" not in machines.ran


@pytest.mark.parametrize(("payload", "cause"), [("v3", "another payload"), ("v1", "replaced")])
def test_the_id_need_not_be_that_of_the_last_run(machines, payload, cause):
    machines.start("canary", **WEB)
    machines.gossip("canary", f"{EVENT} -member=canary deploy v1")
    machines.gossip("canary", "event -handled deploy v2")
    machines.wait(5)
    machines.start("new", join="canary", **WEB)

    command = f"{EVENT} -retain -where=app=web deploy {payload}"
    assert cause in machines.gossip("new", command, status=1)
