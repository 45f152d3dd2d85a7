"""A report says what a run did not check, deliver or measure."""

import json
from math import inf

import pytest

from simulations.__main__ import main
from simulations.cluster.results.comparison import Comparison
from simulations.cluster.results.datacenters import Crossing, DatacentersRecord
from simulations.cluster.results.distortions import report_distortions
from simulations.cluster.results.live import comparison_lines
from simulations.cluster.results.reach import kill_reaches, undelivered
from simulations.cluster.results.record import Record
from simulations.cluster.results.report import comparison_document, excused_deliveries, step_table
from simulations.cluster.results.samples import measure
from simulations.cluster.virtual import run_virtual
from simulations.local.agent import ALIVE, LEFT
from simulations.plans.plan import Plan
from simulations.sweep.caveats import caveats

pytestmark = pytest.mark.slow

SITES = {"east": 2, "west": 2}


def step(at, do, nodes="", **fields):
    return {"at": at, "do": do, **({"nodes": nodes} if nodes else {}), **fields}


def unconfirmed_crossing():
    record = DatacentersRecord(SITES, [])
    record.begin(["east-000", "east-001", "west-000", "west-001"])
    record.length = 20
    record.crossed(Crossing("key", "deploy", "east-001", "west", 0, 1.0, 11.0, "no path"))
    return record


def test_an_event_that_never_crosses_is_missing_but_not_awaited():
    record = unconfirmed_crossing()

    figures = measure(record)

    assert (figures["deliveries_missing"], figures["event_all_s"]) == (2, inf)
    assert undelivered(record) == 0
    assert excused_deliveries(record) == ""


def test_an_event_that_lost_only_its_confirmation_is_not_missing():
    record = unconfirmed_crossing()
    record.arrived("key", "west-000", 2)
    record.arrived("key", "west-001", 3)

    figures = measure(record)

    assert (figures["deliveries_missing"], figures["event_all_s"]) == (0, 2)


def test_an_event_for_a_dead_datacenter_does_not_read_as_delivered():
    record = unconfirmed_crossing()
    record.ended("west-000", 0.5, "kill")
    record.ended("west-001", 0.5, "kill")
    steps = [step(1, "fire", "east-001", datacenter="west")]

    _, (row,) = step_table(record, Plan.parse({"datacenters": SITES, "steps": steps}))

    assert row[-1].startswith("reached no node")


def test_compare_gives_the_time_of_the_api_only_if_it_was_measured():
    record = unconfirmed_crossing()
    record.arrived("key", "west-000", 2)
    comparison = Comparison(Plan.parse({"datacenters": SITES}), record, [record])
    assert " ms" not in " ".join(comparison.reasons())

    record.fired("local", "deploy", "east-000", 1)
    record.arrived("local", "east-000", 1.004)

    assert "shows it itself after 4.0 ms" in comparison.reasons()[0]


def test_an_expectation_names_the_starting_node_that_it_skips(tmp_path, capsys):
    def expect(label, nodes, alive, at=1, **fields):
        return step(at, "expect", nodes, alive=alive, label=label, within=9, **fields)

    skipping = [
        expect("both-all", "all", "all"),
        expect("on-dc", "dc:west", "west-000"),
        expect("about-dc", "west-000", "dc:west"),
        expect("about-all", "west-000", "all"),
    ]
    complete = [
        expect("elsewhere", "dc:east", "all"),
        expect("servers", "all", "all", pool="wan"),
        expect("named", "west-001", "west-000,west-001"),
        expect("later", "all", "all", at=3),
    ]
    steps = [step(0, "kill", "east-001"), step(1, "restart", "west-001"), *skipping, *complete]
    plan = tmp_path / "plan.json"
    plan.write_text(json.dumps({"datacenters": SITES, "seconds": 4, "steps": steps}))

    assert main(["run", str(plan), "--out", str(tmp_path / "out")]) == 0

    for text in (capsys.readouterr().out, (tmp_path / "out/report.md").read_text()):
        warnings = [line for line in text.splitlines() if "still starting" in line]
        for one, warning in zip(skipping, warnings, strict=True):
            assert one["label"] in warning
            assert "skipped west-001, which" in warning


def test_compare_repeats_the_warnings_of_the_real_run():
    record = unconfirmed_crossing()
    record.warnings.append("a node was skipped")
    comparison = Comparison(Plan.parse({"datacenters": SITES}), record, [record])

    for lines in (comparison_lines(comparison), comparison_document(comparison, "again").lines):
        assert "on processes: a node was skipped" in " ".join(lines)


KILL = step(1, "kill", "node-002")
RETURN = step(15, "restart", "node-002", with_memory=True)


@pytest.mark.parametrize(
    ("steps", "warns"),
    [
        ([KILL, RETURN], True),
        ([RETURN | {"at": 3}], True),
        ([step(1, "partition", "node-002")], True),
        ([step(1, "pause", "node-002", seconds=14)], True),
        ([step(1, "loss", "all", to="node-002", rate=1, seconds=5)], True),
        ([KILL], False),
        ([RETURN], False),
        ([KILL, step(14, "restart", "node-002"), RETURN], False),
        ([step(1, "partition", "node-002"), step(2, "heal")], False),
        ([step(1, "loss", rate=0.05)], False),
    ],
)
def test_a_rotation_warns_if_an_agent_could_miss_the_key(steps, warns):
    steps = [step(3, "rotate_key"), *steps]
    plan = Plan.parse({"nodes": 3, "seconds": 16, "encrypted": True, "steps": steps})

    record = run_virtual(plan, 1)

    for warnings in (report_distortions(plan, record), caveats(plan, record)):
        assert ("rotate_key" in " ".join(warnings)) == warns


def test_a_failed_step_has_a_row_and_one_that_never_began_has_none():
    plan = Plan.parse({"encrypted": True, "steps": [step(1, "rotate_key"), step(2, "heal")]})
    record = Record("processes")
    record.begin(plan.names)
    record.step_failed(0, plan.steps[0], "no answer")

    assert step_table(record, plan)[1] == [
        ("1.0", "rotate_key", "the whole network", "DID NOT WORK")
    ]


@pytest.mark.parametrize("has_left", [False, True])
@pytest.mark.parametrize(("seen_at", "missed"), [(None, []), (5.1, [["a"]]), (5.3, [["a"]])])
def test_a_kill_during_a_start_counts_only_where_the_node_was_seen(has_left, seen_at, missed):
    record = Record("processes")
    record.begin(["a", "b"] if has_left else ["a"])
    if has_left:
        record.ended("b", 1, "leave")
        record.saw("a", "b", LEFT, 2)
    record.began("b", 5)
    record.ended("b", 5.2, "kill")
    if seen_at:
        record.saw("a", "b", ALIVE, seen_at)

    assert [reach.missed for reach in kill_reaches(record).values()] == missed
