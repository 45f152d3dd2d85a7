"""The work of a plan that starts joined grows with its packets and steps. Work is counted, never timed."""

import sys
from collections import Counter
from random import Random

import pytest

from gossip.swim.members import NodeInfo
from simulations.campaign.faults import Faults
from simulations.cluster.results.cases import cases_of
from simulations.cluster.results.record import Record
from simulations.cluster.results.report import step_table
from simulations.cluster.results.story import lanes
from simulations.cluster.results.story import steps as timed_steps
from simulations.cluster.virtual import run_virtual
from simulations.local.agent import FAILED
from simulations.plans.plan import Plan
from simulations.world.roster import SharedRows
from simulations.world.world import World

pytestmark = pytest.mark.slow

NODES = 120
FIRE = {"at": 0, "do": "fire", "nodes": "first:1", "name": "deploy"}
KILL = {"at": 0, "do": "kill", "nodes": "last:1"}
EXPECT = {"at": 0, "do": "expect", "nodes": "all", "within": 1}


def lines_run(action, file):
    """Count the lines that `action` executes in the files whose names end with `file`."""
    lines = 0

    def count(frame, event, _argument):
        nonlocal lines
        lines += event == "line"
        return count if frame.f_code.co_filename.endswith(file) else None

    former = sys.gettrace()
    sys.settrace(count)
    try:
        action()
    finally:
        sys.settrace(former)
    return lines


def start(nodes):
    Faults(World(1), Plan(nodes=nodes, joined=True), Random(1)).start_nodes()


@pytest.mark.parametrize(
    "fields",
    [
        {"steps": [FIRE]},
        {"steps": [FIRE], "plain": 1},
        {"steps": [FIRE, {**EXPECT, "event": "deploy"}]},
        {"steps": [{**EXPECT, "alive": "first:1"}]},
        {"steps": [], "settings": {"push_pull_interval": 0.5}},
        {"steps": [KILL], "seconds": 4, "settings": {"reap_interval": 1}},
    ],
    ids=["neighbors", "a plain node", "expect an event", "expect a status", "push/pull", "reaping"],
)
def test_the_nodes_do_not_each_read_all_members(fields, monkeypatch):
    counts, values = Counter(), SharedRows.values

    def counted(self):
        for row in values(self):
            counts["rows"] += 1
            yield row

    monkeypatch.setattr(SharedRows, "values", counted)

    record = run_virtual(Plan.parse({"nodes": NODES, "joined": True, "seconds": 1, **fields}), 1)

    assert record.problems == []
    assert counts["rows"] < NODES**2 / 4


def test_a_node_finds_its_seeds_without_listing_all_hosts():
    def work(nodes):
        return lines_run(lambda: start(nodes), ("seeds.py", "world.py"))

    assert work(NODES) < 2.1 * work(NODES // 2)


def test_a_node_finds_itself_in_the_roster_without_a_search(monkeypatch):
    comparisons, equal = [], NodeInfo.__eq__
    monkeypatch.setattr(NodeInfo, "__eq__", lambda *two: comparisons.append(1) or equal(*two))

    start(NODES)

    assert len(comparisons) < 5 * NODES


def long_plan(rounds):
    """Return a plan in which each second has an event, its expectation, a pause and a heal."""
    steps = []
    for at in range(rounds):
        steps += [
            {**FIRE, "at": at, "name": f"deploy-{at}"},
            {**EXPECT, "at": at, "event": f"deploy-{at}"},
            {"at": at + 0.5, "do": "pause", "nodes": "last:1", "seconds": 0.01},
            {"at": at + 0.7, "do": "heal"},
        ]
    return Plan.parse({"nodes": 2, "joined": True, "seconds": rounds + 1, "steps": steps})


def test_a_step_costs_no_more_in_a_longer_plan():
    files = ("agreement.py", "record.py", "report.py", "cases.py", "story.py", "virtual_claims.py")

    def work_per_step(rounds):
        plan = long_plan(rounds)

        def run_and_report():
            record = run_virtual(plan, 1)
            step_table(record, plan)
            cases_of(plan, record)
            timed_steps(record)

        return lines_run(run_and_report, files) / len(plan.steps)

    assert work_per_step(60) < 1.03 * work_per_step(15)


def test_the_timeline_costs_no_more_per_change_in_a_larger_pool():
    def work_per_change(nodes):
        plan, record = Plan(nodes=nodes), Record("simulator")
        record.begin(plan.names)
        record.length = 10.0
        killed, others = plan.names[: nodes // 4], plan.names[nodes // 4 :]
        for name in killed:
            record.ended(name, 1.0, "kill")
            for by in others:
                record.saw(by, name, FAILED, 2.0)
        return lines_run(lambda: lanes(record, ""), "story.py") / len(record.changes)

    assert work_per_change(80) < 1.1 * work_per_change(40)


@pytest.mark.parametrize(
    ("fields", "then"),
    [
        (
            {"joined": True},
            ["joining node 1 of 2", "joining node 2 of 2", "waiting for 2 nodes to join"],
        ),
        ({}, ["waiting for 2 nodes to join"]),
        (
            {"protocol": "swim"},
            ["waiting for 2 nodes to join", "waiting for the gossip of the joins to end"],
        ),
    ],
)
def test_progress_is_reported_while_the_nodes_start(fields, then):
    steps = [{"at": 0, "do": "join", "nodes": "new"}]
    plan, messages = Plan.parse({"nodes": 2, "seconds": 1, "steps": steps, **fields}), []

    run_virtual(plan, 1, on_progress=messages.append)

    assert list(dict.fromkeys(messages)) == [
        "starting node 1 of 2",
        "starting node 2 of 2",
        *then,
        "measuring second 0 of 1",
        "waiting for calm",
    ]
