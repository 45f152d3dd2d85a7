"""A plan owes the events of a node that has left, unless that node has reported their loss."""

import pytest

from gossip.serf.user_events.handover import Handover
from simulations.campaign.campaign import run_plan
from simulations.cluster import experiment, mechanism
from simulations.cluster.logs import LogMark
from simulations.cluster.results.reach import undelivered
from simulations.cluster.results.record import Record
from simulations.cluster.virtual import run_virtual
from simulations.local.agent import LEFT
from simulations.local.program import earlier_log
from simulations.plans.plan import Plan
from tests.support.prerequisites import require_own_sockets

pytestmark = pytest.mark.slow


def cut_off(name, *steps, seconds=8, end="leave", **fields):
    """Return a plan in which a node fires and ends in a partition that lasts for `seconds`."""
    first = [
        {"at": 1, "do": "partition", "nodes": name, "seconds": seconds},
        {"at": 1.2, "do": "fire", "nodes": name, "name": "result"},
        {"at": 1.4, "do": end, "nodes": name},
    ]
    return Plan.parse({"seconds": 10, "steps": [*first, *steps], **fields})


def core(*steps, **fields):
    return cut_off("node-002", *steps, nodes=3, **fields)


def agents(**fields):
    return cut_off("east-002", datacenters={"east": 3, "west": 1}, **fields)


def only_event(record):
    (event,) = record.events.values()
    return event, record.lives[event.by][0]


ENGINES = pytest.mark.parametrize("plan", [core, agents])


@ENGINES
def test_an_event_arrives_if_the_partition_ends_during_the_hand_over(plan):
    record = run_virtual(plan(seconds=3), 1)

    event, life = only_event(record)
    assert (len(event.arrived), life.has_reported_loss, record.problems) == (3, False, [])


@ENGINES
def test_a_reported_loss_passes(plan):
    record = run_virtual(plan(), 1)

    _, life = only_event(record)
    assert life.exited - life.ended == pytest.approx(4.9, abs=0.05)
    assert (life.has_reported_loss, undelivered(record), record.problems) == (True, 0, [])


@ENGINES
def test_a_silent_loss_is_owed(plan, monkeypatch):
    monkeypatch.setattr(Handover, "report", lambda _self: None)

    assert undelivered(run_virtual(plan(), 1)) == 2


@ENGINES
def test_a_kill_hands_nothing_over_and_passes(plan, monkeypatch):
    begun = []
    monkeypatch.setattr(Handover, "begin", lambda _self, now: begun.append(now))

    record = run_virtual(plan(end="kill"), 1)

    _, life = only_event(record)
    assert (begun, life.exited, undelivered(record), record.problems) == ([], None, 0, [])


def test_a_loss_that_a_real_agent_logs_passes(monkeypatch):
    require_own_sockets()
    # A namespace would take pytest's own process with it.
    monkeypatch.setattr(mechanism, "namespace_error", lambda: OSError("refused"))

    record = experiment.run_processes(core(seconds=7), lambda _row: None)

    _, life = only_event(record)
    assert (life.has_reported_loss, undelivered(record), record.problems) == (True, 0, [])


@pytest.mark.parametrize(
    "step",
    [
        {"do": "restart", "nodes": "dead:1"},
        {"do": "join", "nodes": "node-002"},
        {"do": "fire", "nodes": "all"},
    ],
    ids=lambda step: step["do"],
)
def test_to_a_step_a_node_that_hands_over_has_stopped(step):
    plan = core({"at": 5.5, **step})

    record = run_virtual(plan, 1)

    assert record.problems == []
    assert [life.how for life in record.lives["node-002"]] in (["leave"], ["leave", ""])
    assert len(record.deeds[-1].whom) == (2 if step["do"] == "fire" else 1)
    assert run_plan(plan, 1).violations == []


@pytest.fixture
def record():
    """The node a has fired and left, and no other node has shown the event."""
    record = Record("processes")
    record.begin("abc")
    record.fired("1", "result", "a", 5.0, 0)
    record.ended("a", 6.0, "leave")
    record.lives["a"][0].exited = 7.0
    assert undelivered(record) == 2
    return record


@pytest.mark.parametrize(("killed", "owed"), [(4.0, 1), (6.5, 0), (20.0, 1)])
def test_a_peer_that_stops_meanwhile_may_have_taken_the_event(record, killed, owed):
    record.ended("b", killed, "kill")

    assert undelivered(record) == owed


def test_a_node_that_lists_no_peer_owes_no_report(record):
    record.saw("a", "b", LEFT, 3.0)
    assert undelivered(record) == 2
    record.saw("a", "c", 0, 3.0)
    assert undelivered(record) == 0


def test_only_the_process_that_fired_is_judged(record):
    record.lives["a"][0].exited = None
    record.began("a", 8.0)
    record.ended("a", 9.0, "leave")
    record.lives["a"][1].exited = 10.0

    assert undelivered(record) == 0


def test_a_mark_ignores_earlier_lines_and_survives_a_rotation(tmp_path):
    log = tmp_path / "log"
    log.write_bytes(b"old\n")
    mark = LogMark(log)
    earlier_log(log).write_bytes(b"old\nnew\n")
    assert not mark.is_followed_by(b"old")

    log.write_bytes(b"(earlier output)\n")

    assert (mark.is_followed_by(b"old"), mark.is_followed_by(b"new")) == (False, True)
