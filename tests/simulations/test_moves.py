"""Copies, renames and moves keep the five promises, and each rule finds its planted bug."""

import pytest

from simulations.campaign.planted.hunt import hunt, planted
from simulations.deployments.moves.__main__ import main
from simulations.deployments.moves.draw import CHANGES, changes_of, draw
from simulations.deployments.moves.planted import MOVE_BUGS
from simulations.deployments.moves.steps import Copy, Deploy, Fire, Isolate, Move, Start, Stop, Wipe
from simulations.deployments.moves.story import Story, play


@pytest.mark.slow
@pytest.mark.parametrize("change", ["clone", "leak"])
def test_no_rule_is_broken_in_a_random_story(change):
    assert play(draw(1, [change])).violations == []


@pytest.mark.slow
def test_a_copy_that_first_meets_a_rebuilt_seed_repeats_no_event():
    copy = Fire("p0", "job", 3), Deploy("p0", "v1"), Copy("p0", "new", "prod")
    rebuild = Wipe("p0"), Isolate(("p0", "new")), Start("p0"), Start("new")

    assert play(Story([*copy, *rebuild], has_one_seed=True)).violations == []


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_a_short_search_exercises_every_situation(capsys):
    status = main([f"-seeds={len(CHANGES)}"])

    report = capsys.readouterr().out
    assert status == 0, report
    assert "never" not in report


def test_the_seeds_that_the_manual_names_have_every_change_and_every_pair():
    assert len({changes_of(seed) for seed in range(1, 157)}) == len(CHANGES) + len(CHANGES) ** 2


@pytest.mark.slow
@pytest.mark.parametrize("bug", MOVE_BUGS, ids=lambda bug: bug.name)
def test_a_story_breaks_its_rule_only_with_the_planted_bug(bug):
    seeds, _ = hunt(bug, seeds=1)

    assert seeds == 1
    assert bug.run(1) == []


def test_every_rule_has_a_planted_bug():
    assert [bug.caught_by for bug in MOVE_BUGS] == ["D6", "D7", "D8", "D9", "D10"]


@pytest.mark.slow
def test_a_failure_is_shrunk_to_a_story_that_can_be_pasted(monkeypatch, capsys):
    needed = [Deploy("s0", "v1"), Move("s2")]
    story = Story([Stop("s1"), *needed])
    monkeypatch.setattr("simulations.deployments.moves.__main__.draw", lambda *_: story)

    with planted(MOVE_BUGS[0]):
        status = main(["-seed=1", "-shrink"])

    assert status == 1
    assert capsys.readouterr().out.endswith(f"{Story(needed)}\n")


@pytest.mark.slow
def test_a_seed_repeats_exactly():
    first, second = (play(draw(5)).fleet.record.actions for _ in range(2))

    assert first == second


@pytest.mark.slow
def test_d6_a_moved_machine_that_starts_twice_bridges_no_pools():
    assert play(draw(199)).violations == []


@pytest.mark.slow
def test_d10_a_rename_during_a_power_cut_leaves_no_failed_member():
    assert play(draw(286)).violations == []
