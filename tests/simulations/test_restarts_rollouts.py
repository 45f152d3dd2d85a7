"""Rollouts on real agents, judged by what their handlers wrote."""

from __future__ import annotations

from base64 import b64encode
from dataclasses import replace

import pytest

from simulations.restarts.history import Fault, Run
from simulations.restarts.rollouts.record import Command, Kind, Record, Round, Survey
from simulations.restarts.rollouts.rounds import disturb_rollouts
from simulations.restarts.rollouts.rules import judge


@pytest.mark.slow
async def test_rollouts_are_safe_through_stops_a_rollback_and_a_killed_command(tmp_path):
    kinds = (
        Kind.AWAY,
        Kind.DURING,
        Kind.OWN_AGENT,
        Kind.BAD_UPGRADE,
        Kind.ROLLBACK,
        Kind.KILLED,
        Kind.KILLED_FAILURE,
    )

    _, wrong = await disturb_rollouts(len(kinds), tmp_path, seed=1, kinds=kinds)

    assert wrong == []


@pytest.fixture
def record():
    """Two calm rollouts. That of vN starts at tick 100 * N; a runs from +10 to +20, b from +30 to +40."""
    record = Record(("a", "b"))
    for version, at in (("v1", 100), ("v2", 200)):
        record.runs.append(Run("a", "latest", [version], at + 10, end=at + 20, status=0))
        record.runs.append(Run("b", "latest", [version], at + 30, end=at + 40, status=0))
        command = Command(version, "a", 1, 0, at, end=at + 50, status=0)
        survey = Survey("a", at + 90, 0, {name: said("handled", version) for name in "ab"})
        record.rounds.append(Round(Kind.AWAY, [command], survey))
        record.joins.append(at + 80)
    return record


def said(state, version):
    return {"State": state, "Payload": b64encode(version.encode()).decode()}


def rules(record):
    record.runs.sort(key=lambda run: run.start)
    return {line.partition(":")[0] for line in judge(record, [])}


def change(subject, **fields):
    vars(subject).update(fields)


DAMAGE = {
    "none": (lambda _: None, set()),
    "left out": (lambda r: r.runs.pop(), {"success", "receipts"}),
    "unfinished": (lambda r: change(r.runs[3], end=260), {"success"}),
    "late": (lambda r: change(r.runs[3], start=260, end=270), {"success"}),
    "last failed": (lambda r: change(r.runs[3], status=3), {"success", "receipts"}),
    "last down": (lambda r: r.stops.append(Fault("reboot", "b", 235, 260)), {"success"}),
    "repeated": (lambda r: r.runs.append(replace(r.runs[3], start=242, end=244)), {"twice"}),
    "unselected": (
        lambda r: r.runs.append(replace(r.runs[3], member="c", start=242, end=244)),
        {"invented"},
    ),
    "unfired": (lambda r: r.runs.append(replace(r.runs[0], events=["v0"], start=1)), {"invented"}),
    "undone": (lambda r: change(r.runs[1], start=242, end=244), {"back", "success", "receipts"}),
    "overlap": (lambda r: change(r.runs[2], end=235), {"batch"}),
    "first down": (lambda r: r.stops.append(Fault("reboot", "a", 215, 235)), {"batch"}),
    "first back": (lambda r: r.stops.append(Fault("reboot", "a", 215, 225)), set()),
    "first failed": (lambda r: change(r.runs[2], status=3), {"batch", "success", "receipts"}),
    "needless stop": (lambda r: change(r.commands[1], status=2), {"gave up"}),
    "stale": (lambda r: r.rounds[1].survey.members.update(a=said("handled", "v1")), {"receipts"}),
    "blamed": (lambda r: r.rounds[1].survey.members.update(a=said("failed", "v2")), {"receipts"}),
    "unlisted": (lambda r: r.rounds[1].survey.members.pop("a"), {"receipts"}),
    "incomplete": (lambda r: change(r.rounds[1].survey, status=2), {"receipts"}),
    "unasked": (lambda r: change(r.rounds[1], survey=None), {"evidence"}),
}


@pytest.mark.parametrize(("damage", "broken"), DAMAGE.values(), ids=DAMAGE)
def test_a_broken_history_is_caught(record, damage, broken):
    damage(record)
    assert rules(record) == broken


@pytest.mark.parametrize(("joined", "broken"), [(255, set()), (225, {"success"})])
def test_a_member_may_run_late_only_if_it_was_still_away(record, joined, broken):
    record.stops.append(Fault("stop", "b", 195, joined - 1))
    record.joins.append(joined)
    change(record.runs[3], start=260, end=270)
    assert rules(record) == broken


@pytest.mark.parametrize(
    ("command", "receipts", "broken"), [(2, 2, set()), (1, 2, {"gave up"}), (2, 0, {"receipts"})]
)
def test_an_allowed_failure_requires_status_2(record, command, receipts, broken):
    change(record.runs[2], status=3)
    change(record.commands[1], max_failures=1, status=command)
    change(record.rounds[1].survey, status=receipts)
    record.rounds[1].survey.members["a"] = said("failed", "v2")
    assert rules(record) == broken


@pytest.mark.parametrize(("swapped", "goes_back"), [("a", True), ("ab", False)])
def test_rollouts_that_began_together_need_the_same_order_everywhere(record, swapped, goes_back):
    change(record.commands[1], start=101)
    for run in record.runs:
        if run.member in swapped:
            run.events = ["v2" if run.events == ["v1"] else "v1"]
    assert ("back" in rules(record)) == goes_back


@pytest.mark.parametrize("kind", Kind)
def test_a_round_that_disturbed_nothing_fails(record, kind):
    record.rounds[1].kind = kind
    assert judge(record, [kind]) == [f"evidence: no round of the kind {kind} met a rollout"]


def test_an_empty_history_fails():
    assert judge(Record(("a",)), []) == ["evidence: no handler ran"]
