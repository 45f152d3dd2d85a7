"""An identical retry is never refused, although the members have changed since the first request."""

import pytest

from agent.delivery.retries import Retries
from tests.agent.released.machines import new_machines

pytestmark = pytest.mark.slow

TARGET = "/v1/event/fire/deploy?id=7c9e6679-7425-40de-944b-e07fc1f90ae7"
AGENTS = "web-2", "runner"
"""One has logged the first event, and the other has joined since."""
MANY = "&".join(f"member=other-{number}" for number in range(12))


@pytest.fixture(params=["this release", "0.9.9"])
def machines(request, monkeypatch):
    """The witnesses answer as this release does, or with only the fields that 0.9.9 has."""
    report = Retries.report

    def report_less(self, question, given):
        whole = report(self, question._replace(wants_ids=False), given)
        in_log = whole.in_log and whole.in_log._replace(selector=None)
        return whole._replace(in_log=in_log)

    if request.param == "0.9.9":
        monkeypatch.setattr(Retries, "report", report_less)
    with new_machines() as made:
        start(made, "web-2", "web-10")
        yield made


def start(machines, *names, app="web"):
    for name in names:
        join = None if name == "web-2" else "web-2"
        machines.start(name, join=join, tags={"app": app}, event_handlers=("user:deploy=true",))


def fire(machines, at, query, payload=b"v1"):
    status, answer = machines.request(at, "PUT", f"{TARGET}&{query}", payload)
    assert status == 200 or b"has another payload or selector" in answer, answer
    return status


def add_newcomers(machines, *names):
    machines.wait(5)
    start(machines, *names, "runner", app="late")
    machines.wait(5)


@pytest.mark.parametrize(
    ("query", "running"),
    [
        ("member=web-2&member=web-10&member=new", ["web-2", "web-10", "new"]),
        ("member=new", ["new"]),
        ("member=web-2&member=new&member=never", ["web-2", "new"]),
        ("member=web-2&member=new&node=e", ["web-2", "new"]),
        (f"member=web-2&member=new&{MANY}", ["web-2", "new"]),
    ],
)
def test_a_named_member_has_joined_since(machines, query, running):
    assert fire(machines, "web-2", query) == 200
    add_newcomers(machines, "new")

    assert [fire(machines, at, query) for at in AGENTS] == [200, 200]

    machines.wait(5)
    assert machines.ran == {name: ["v1"] for name in running}


@pytest.mark.parametrize(
    ("first", "other", "payload"),
    [
        ("member=web-2", "member=web-10", b"v1"),
        ("member=web-2", "member=never", b"v1"),
        ("member=never", "member=never", b"v2"),
        ("member=web-2&member=web-10", "member=web-2", b"v1"),
        ("member=web-2", "where=app=web", b"v1"),
        ("node=web-2", "member=web-2", b"v1"),
        (f"member=web-2&member=new&{MANY}", f"member=web-2&member=new&{MANY}", b"v2"),
    ],
)
def test_another_request_is_still_refused(machines, first, other, payload):
    assert fire(machines, "web-2", first) == 200
    add_newcomers(machines, "new")

    assert [fire(machines, at, other, payload) for at in AGENTS] == [409, 409]


@pytest.mark.parametrize("machines", ["this release"], indirect=True)
@pytest.mark.parametrize(
    ("first", "other", "payload"),
    [
        (f"member=web-2&{MANY}", f"member=web-10&{MANY}", b"v1"),
        ("where=app=web&member=web-2", "where=app=web&member=web-10", b"v1"),
        ("member=web-2", "where=app=web", bytes(300)),
        ("where=app=web", "where=app=db", bytes(300)),
    ],
    ids=["many names", "names beside tags", "little room", "little room for other tags"],
)
def test_a_witness_that_reports_the_selector_leaves_nothing_to_guess(
    machines, first, other, payload
):
    assert fire(machines, "web-2", first, payload) == 200
    add_newcomers(machines)

    assert [fire(machines, at, other, payload) for at in AGENTS] == [409, 409]


def test_a_long_name_had_left_no_room_for_the_tags(machines):
    name, payload = "w" * 60, b"x" * 322
    start(machines, name)
    status, answer = machines.request("web-2", "PUT", f"{TARGET}&where=app=web", payload)
    assert (status, b"no room for the selected tags" in answer) == (200, True), answer
    machines.wait(5)
    machines.gossip(name, "tags -set app=db")
    add_newcomers(machines)

    assert [fire(machines, at, "where=app=web", payload) for at in AGENTS] == [200, 200]
