"""Deployments tell the truth in random stories, and each rule finds a bug that is planted for it."""

import os
import subprocess
import sys
from collections import Counter

import pytest

from gossip.retained.retained_events import RetainedEvents
from simulations.selftest.planted.hunt import hunt, planted
from tests import ROOT
from tests.agent.deployments.__main__ import main
from tests.agent.deployments.draw import SEARCH_SEEDS, draw
from tests.agent.deployments.machines import Join
from tests.agent.deployments.mutants import MUTANTS
from tests.agent.deployments.people import CheckUnits, Deploy, Maintain
from tests.agent.deployments.planted import BUGS
from tests.agent.deployments.situations import SITUATIONS, situations_of
from tests.agent.deployments.story import Story, play
from tests.agent.deployments.units import is_critical, unit_of
from tests.support.shared import once

pytestmark = pytest.mark.slow

SEEDS = range(1, SEARCH_SEEDS + 1)


@pytest.fixture
def outcome_of(tmp_path_factory):
    """Play a seed, unless any worker has done that. Return its violations and its situations."""

    def played(seed):
        stage = play(draw(seed))
        return stage.violations, situations_of(stage)

    return lambda seed: once(tmp_path_factory, f"deployments-{seed}", lambda: played(seed))


@pytest.mark.search(seed={8, 16, 22, 37, 40, 44, 50, *(mutant.seed for mutant in MUTANTS)})
@pytest.mark.any_seed
@pytest.mark.parametrize("seed", SEEDS)
def test_no_rule_is_broken_in_a_random_story(seed, outcome_of):
    violations, _ = outcome_of(seed)

    assert violations == []


@pytest.mark.search
@pytest.mark.gathers
@pytest.mark.timeout(600)  # alone, it plays all seeds
def test_the_stories_exercise_every_situation(outcome_of):
    # Backwards, to meet a worker that is still going through the test above.
    met = sum((outcome_of(seed)[1] for seed in reversed(SEEDS)), Counter())

    assert [situation for situation in SITUATIONS if not met[situation]] == []


def test_a_search_sums_up_its_situations(capsys):
    status = main(["-seeds=1"])

    *counts, verdict = capsys.readouterr().out.splitlines()
    assert (status, verdict) == (0, "1 of 1 seeds are right")
    assert [line.rsplit(maxsplit=1)[0] for line in counts] == list(SITUATIONS)


@pytest.mark.parametrize("bug", BUGS, ids=lambda bug: bug.name)
def test_a_story_breaks_its_rule_only_with_the_planted_bug(bug):
    seeds, _ = hunt(bug, seeds=1)

    assert seeds == 1
    assert bug.run(1) == []


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name)
def test_a_drawn_story_of_ci_catches_a_mutant(mutant):
    assert (
        1 <= mutant.seed <= SEARCH_SEEDS
    )  # so the random stories show that it passes without the bug
    assert mutant.violations(mutant.seed), "run python -m tests.agent.deployments.mutants"


@pytest.mark.parametrize(
    ("version", "age", "fails"),
    [
        ("v1", 0, False),  # the handler's restart does not count
        ("v1-limps", 13.9, False),
        ("v1-limps", 14.05, True),
        ("v1-limps", 24, True),
        ("v1-limps", 24.2, False),
        ("v1-quits", 600, True),
    ],
)
def test_a_unit_is_critical_while_it_is_down_and_just_after_a_crash(version, age, fails):
    assert is_critical(unit_of(version, age)) is fails


@pytest.mark.parametrize(("healthy", "status"), [(3, 0), (20, 2)])
def test_the_gate_stops_a_crash_loop_only_if_it_lasts_until_the_first_crash(healthy, status):
    stage = play(Story([CheckUnits(), Deploy("v1-limps", batch=3, healthy=healthy)]))

    assert stage.violations == []
    assert [command.status for command in stage.history.commands] == [status]


def test_a_crash_loop_is_only_added_to_the_end_of_a_story():
    plain, longer = draw(1).steps, draw(1, ["crash-loop"]).steps

    assert longer[: len(plain)] == plain
    assert CheckUnits() in longer[len(plain) :]


def test_every_rule_has_a_planted_bug():
    rules = {f"D{number}" for number in (*range(1, 6), *range(11, 16), *range(18, 21))}

    assert {bug.caught_by for bug in BUGS} == rules | {f"E{number}" for number in range(9, 14)}


def test_a_logged_exception_is_a_violation(monkeypatch):
    async def broken(*_):
        raise KeyError("planted")

    monkeypatch.setattr(RetainedEvents, "_offer", broken)

    violations = play(Story([Deploy("v1", retain=True), Join("m3")])).violations

    assert any(one.startswith("D5 error") and "planted" in one for one in violations)


def test_a_failure_is_shrunk_to_a_story_that_can_be_pasted(monkeypatch, capsys):
    story = Story([Maintain("m1"), Deploy("v1"), Maintain("m2")], seed=7)
    monkeypatch.setattr("tests.agent.deployments.__main__.draw", lambda *_: story)

    with planted(BUGS[1]):
        status = main(["-seed=7", "-shrink"])

    assert status == 1
    assert capsys.readouterr().out.endswith("Story([\n    Deploy(version='v1'),\n], seed=7)\n")


@pytest.mark.search(features=[()])
@pytest.mark.parametrize(
    "features",
    [(), ("-with=retain", "-with=forget", "-with=short-retention")],
    ids=["any", "retained"],
)
def test_a_seed_gives_the_same_story_in_every_process(features):
    first, second = (
        subprocess.check_output(
            [sys.executable, "-m", "tests.agent.deployments", *features, "-seed=12"],
            cwd=ROOT,
            env=os.environ | {"PYTHONHASHSEED": hash_seed},
            text=True,
        )
        for hash_seed in "12"
    )

    assert "has handled" in first
    assert first == second
