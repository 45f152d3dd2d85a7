"""How long a fire with ``?id=`` waits for other members, and that a used ID is still refused."""

import uuid

import pytest

from agent.delivery.witnesses import PATIENCE
from gossip.calls.reports import MAX_ASKED, Reports
from gossip.driver.channel import Channel
from gossip.retained.retained_events import MAX_WAIT
from tests.agent.released.machines import new_machines

pytestmark = pytest.mark.slow

USED = "7c9e6679-7425-40de-944b-e07fc1f90ae7"
FAR = 0.04
"""Seconds to a distant member, in one direction."""


@pytest.fixture
def machines():
    with new_machines() as made:
        yield made


@pytest.fixture
def asked(monkeypatch):
    """The witness of each question about a log."""
    witnesses, ask = [], Reports.ask

    async def record(self, member, question):
        if question.wants_log:
            witnesses.append(member)
        return await ask(self, member, question)

    monkeypatch.setattr(Reports, "ask", record)
    return witnesses


def fire(machines, at, ident, payload=b"v2", query=""):
    return machines.request(at, "PUT", f"/v1/event/fire/deploy?id={ident}&{query}", payload)[0]


def start_pool(machines, older=("a",), newer=("new",), **settings):
    """The `older` members have logged the ID `USED`, and the `newer` ones have skipped it."""
    for name in older:
        machines.start(name, join=None if name == "a" else "a", **settings)
    assert fire(machines, "a", USED, b"v1") == 200
    machines.wait(5)
    for name in newer:
        machines.start(name, join="a", **settings)
    machines.wait(5)


def seconds_of_fires(machines, count, query=""):
    """Return the time that each of some fires with a new ID takes at "new"."""
    seconds = []
    for _ in range(count):
        began = machines.fleet.now
        assert fire(machines, "new", uuid.uuid4(), query=query) == 200
        seconds.append(machines.fleet.now - began)
    return seconds


def move_away(machines, name):
    def distance(one, other):
        return FAR if name in {one.name, other.name} else 0

    machines.fleet.loop.network.distance = distance


def cut_power(machines, name):
    machines.run(machines.fleet.kill(name, power=True))


@pytest.mark.parametrize("trouble", [pytest.param(cut_power, marks=pytest.mark.quick), move_away])
@pytest.mark.parametrize("victim", ["b", "a"])
def test_no_fire_waits_for_a_member_while_another_has_the_whole_log(machines, trouble, victim):
    start_pool(machines, older=("a", "b"))
    trouble(machines, victim)

    assert max(seconds_of_fires(machines, 3 * MAX_ASKED)) < FAR
    assert fire(machines, "new", USED) == 409


def test_a_member_that_joined_before_the_retention_has_the_whole_log(machines):
    start_pool(machines, newer=("b",), event_retention=60.0)
    machines.wait(60)
    machines.stop("b")
    machines.start("b", join="a", event_retention=60.0)
    machines.start("new", join="a", event_retention=60.0)
    cut_power(machines, "a")

    assert max(seconds_of_fires(machines, 3)) < FAR


def test_an_agent_that_joined_before_the_retention_asks_nobody_after_a_restart(machines, asked):
    start_pool(machines, event_retention=60.0)
    for _ in range(2):
        machines.wait(60)
        machines.stop("new")
        assert fire(machines, "a", ident := uuid.uuid4(), b"v1") == 200
        machines.start("new", join="a", event_retention=60.0)

        seconds_of_fires(machines, 1)

        assert fire(machines, "new", ident) == 409
    assert asked == []


def test_a_restart_soon_after_the_join_does_not_free_a_used_id(machines):
    start_pool(machines)
    machines.stop("new")
    machines.start("new", join="a")

    assert fire(machines, "new", USED) == 409


def test_a_nearer_newcomer_does_not_answer_for_the_member_that_has_the_event(machines):
    start_pool(machines, newer=("earlier",))
    assert fire(machines, "a", uuid.uuid4()) == 200
    machines.wait(5)
    machines.start("new", join="a")
    move_away(machines, "a")

    assert fire(machines, "new", USED) == 409


def test_nor_does_a_member_with_a_shorter_retention(machines):
    start_pool(machines, newer=())
    machines.start("forgetful", join="a", event_retention=5.0)
    machines.wait(10)
    machines.start("new", join="a")
    move_away(machines, "a")

    assert fire(machines, "new", USED) == 409


@pytest.mark.parametrize(("caller", "called"), [("a", "first"), ("first", "a")])
def test_nor_do_two_new_machines_that_met_each_other_first(machines, caller, called):
    start_pool(machines, newer=())
    machines.start("first")
    machines.start("second", join="first")
    machines.gossip(caller, f"join {machines.ip(called)}")
    machines.wait(10)
    machines.start("new", join="a")
    move_away(machines, "a")

    assert fire(machines, "new", USED) == 409


@pytest.mark.parametrize(("query", "usual"), [("", 0), ("retain", MAX_WAIT + FAR)])
def test_the_only_member_with_the_whole_log_delays_one_fire_when_it_dies(machines, query, usual):
    """Retaining also waits for the dead member's copy, with or without an ID."""
    start_pool(machines, newer=("b", "new"))
    cut_power(machines, "a")

    seconds = seconds_of_fires(machines, 2, query)

    assert seconds == pytest.approx([usual + PATIENCE, usual], abs=FAR)


def test_a_suspected_member_delays_no_fire(machines):
    start_pool(machines, newer=("b", "new"))
    cut_power(machines, "a")
    machines.until(lambda: machines.fleet.monitor("new").agent.cluster.internals.suspects("a"))

    assert max(seconds_of_fires(machines, 1)) < FAR


def test_a_witness_that_was_silent_counts_again_once_it_answers(machines):
    start_pool(machines)
    machines.pause("a")
    seconds_of_fires(machines, 2)
    machines.resume("a")
    machines.wait(0.1)

    assert fire(machines, "new", USED) == 409


def test_a_distant_member_is_dialed_once(machines, monkeypatch):
    start_pool(machines, older=("a", "b"))
    move_away(machines, "b")
    dialed = []

    def record(reader, writer, *arguments):
        dialed.append(writer.get_extra_info("peername")[0])
        return Channel(reader, writer, *arguments)

    monkeypatch.setattr("gossip.calls.asking.Channel", record)
    for _ in range(20):
        seconds_of_fires(machines, 2)
        machines.wait(FAR)

    assert dialed.count(machines.ip("b")) == 1
