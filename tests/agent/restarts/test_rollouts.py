"""Rollouts on real agents, judged by what their handlers wrote."""

from base64 import b64encode
from dataclasses import replace

import pytest

from tests.agent.deployments.story import play
from tests.agent.restarts.history import Fault, Run
from tests.agent.restarts.rollouts.record import (
    ON_PROCESSES,
    Command,
    Kind,
    Record,
    Round,
    Survey,
)
from tests.agent.restarts.rollouts.rounds import disturb_rollouts
from tests.agent.restarts.rollouts.rules import judge
from tests.agent.restarts.rollouts.stories import story_of

pytestmark = pytest.mark.slow


async def test_rollouts_are_safe_under_signals(tmp_path):
    _, wrong = await disturb_rollouts(len(ON_PROCESSES), tmp_path, seed=1)

    assert wrong == []


@pytest.mark.parametrize("kind", [kind for kind in Kind if kind not in ON_PROCESSES])
def test_the_other_kinds_take_all_their_steps_in_virtual_time(kind):
    story = story_of(kind, 1)

    stage = play(story)

    assert stage.violations == []
    assert all(stage.covered[type(step).__name__] for step in story.steps)


@pytest.fixture
def record():
    """Two calm rollouts. That of vN starts at tick 100 * N; a runs from +10 to +20, b from +30 to +40."""
    record = Record(("a", "b"))
    for version, at in (("v1", 100), ("v2", 200)):
        record.runs.append(Run("a", "latest", [version], at + 10, end=at + 20, status=0))
        record.runs.append(Run("b", "latest", [version], at + 30, end=at + 40, status=0))
        command = Command(version, "a", 1, 0, at, end=at + 50, status=0)
        survey = Survey("a", at + 90, 0, {name: said("handled", version) for name in "ab"})
        record.rounds.append(Round(Kind.DURING, [command], survey))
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
    "undone": (lambda r: change(r.runs[1], start=242, end=244), {"success", "receipts"}),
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


@pytest.mark.parametrize(
    ("command", "receipts", "broken"), [(2, 2, set()), (1, 2, {"gave up"}), (2, 0, {"receipts"})]
)
def test_an_allowed_failure_requires_status_2(record, command, receipts, broken):
    change(record.runs[2], status=3)
    change(record.commands[1], max_failures=1, status=command)
    change(record.rounds[1].survey, status=receipts)
    record.rounds[1].survey.members["a"] = said("failed", "v2")
    assert rules(record) == broken


@pytest.mark.parametrize("kind", ON_PROCESSES)
def test_a_round_that_disturbed_nothing_fails(record, kind):
    record.rounds[1].kind = kind
    assert judge(record, [kind]) == [f"evidence: no round of the kind {kind} met a rollout"]


def test_an_empty_history_fails():
    assert judge(Record(("a",)), []) == ["evidence: no handler ran"]
