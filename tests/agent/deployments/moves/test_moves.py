"""Copies, renames and moves keep their promises, and each rule finds its planted bug."""

import pytest

from simulations.selftest.planted.hunt import hunt, planted
from tests.agent.deployments.moves.__main__ import main
from tests.agent.deployments.moves.draw import BACKLOG, CHANGES, changes_of, draw
from tests.agent.deployments.moves.planted import MOVE_BUGS
from tests.agent.deployments.moves.rules import judge_pool
from tests.agent.deployments.moves.steps import (
    Add,
    Adopt,
    Calm,
    ChangeKey,
    Copy,
    Deploy,
    Discard,
    Fire,
    Isolate,
    Move,
    NewId,
    PowerCut,
    Rename,
    RenameDatacenter,
    Start,
    Stop,
    Wipe,
)
from tests.agent.deployments.moves.story import Story, play
from tests.agent.deployments.moves.truth import View

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("change", ["clone", "leak"])
def test_no_rule_is_broken_in_a_random_story(change):
    assert play(draw(1, [change])).violations == []


def test_a_copy_that_first_meets_a_rebuilt_seed_repeats_no_event():
    copy = Fire("p0", "job", 3), Deploy("p0", "v1"), Copy("p0", "new", "prod")
    rebuild = Wipe("p0"), Isolate(("p0", "new")), Start("p0"), Start("new")

    assert play(Story([*copy, *rebuild], has_one_seed=True)).violations == []


def test_an_adopted_event_that_loses_to_an_unretained_one_gives_status_2():
    own = Deploy("s0", "v1"), Fire("s0", "job", 9), Deploy("s0", "v2", retain=False)
    brought = Deploy("p0", "v3"), Copy("p0", "new", "staging"), Start("new"), Calm()

    site = play(Story([*own, *brought, Adopt("staging")]))

    assert site.violations == []
    host = site.hosts["s0"]
    assert (host.installed.version, host.disk.retained.version) == ("v2", "v3")
    silent = View(host, host.disk.retained, aside=[], objection="")
    assert "D9 s0 last ran v2 instead of the retained v3" in judge_pool(host.pool, [silent])


@pytest.mark.timeout(300)
def test_a_short_search_exercises_every_situation(capsys):
    status = main([f"-seeds={len(CHANGES)}"])

    report = capsys.readouterr().out
    assert status == 0, report
    assert "never" not in report


def test_the_seeds_that_the_manual_names_have_every_change_and_every_pair():
    assert len({changes_of(seed) for seed in range(1, 183)}) == len(CHANGES) + len(CHANGES) ** 2


@pytest.mark.parametrize("bug", MOVE_BUGS, ids=lambda bug: bug.name)
def test_a_story_breaks_its_rule_only_with_the_planted_bug(bug):
    seeds, _ = hunt(bug, seeds=1)

    assert seeds == 1
    assert bug.run(1) == []


def test_every_rule_has_a_planted_bug():
    assert [bug.caught_by for bug in MOVE_BUGS] == ["D6", "D7", "D8", "D9", "D10", "D11"]


def test_a_failure_is_shrunk_to_a_story_that_can_be_pasted(monkeypatch, capsys):
    needed = [Deploy("s0", "v1"), Move("s2")]
    story = Story([Stop("s1"), *needed])
    monkeypatch.setattr("tests.agent.deployments.moves.__main__.draw", lambda *_: story)

    with planted(MOVE_BUGS[0]):
        status = main(["-seed=1", "-shrink"])

    assert status == 1
    assert capsys.readouterr().out.endswith(f"{Story(needed)}\n")


def test_a_seed_repeats_exactly():
    first, second = (play(draw(5)).fleet.record.actions for _ in range(2))

    assert first == second


def test_d6_a_moved_machine_that_starts_twice_bridges_no_pools():
    steps = [
        Fire("s0", "job1", 3), Deploy("s0", "v2"), Fire("p0", "job3", 1),
        Deploy("p0", "v4", retain=False), Add("n5", "prod"), Start("n5"), Add("n6", "prod"),
        Start("n6"), PowerCut("p0"), PowerCut("p1"), Move("p0"), Move("p1"), Start("p1", 1),
        PowerCut("p1"), Start("p1", 1), Start("p0", 0), Calm(),
        Stop("s1"), Wipe("s1"), Isolate(("s1",)), Start("s1"), Deploy("s1", "v7", batch=2), Calm(),
        Discard("prod"), Discard("staging"), Deploy("s2", "v8", batch=2), Stop("p0"),
        Add("n9", "staging"),
    ]  # fmt: skip

    assert play(Story(steps, "datacenter", has_one_seed=True, seed=199)).violations == []


def test_d10_a_rename_during_a_power_cut_leaves_no_failed_member():
    steps = [
        Fire("s0", "job1", 1), Deploy("s0", "v2"), Fire("p0", "job3", 9),
        Deploy("p0", "v4", retain=False), PowerCut("s1"), PowerCut("s0"), Rename("s1"),
        Rename("s0"), PowerCut("s2"), Add("n5", "staging"), Start("s0", 6), Start("s2", 1),
        PowerCut("s2"), Start("s2", 1), Start("n5", 0), Start("s1", 1), PowerCut("s1"),
        Start("s1", 1), Calm(),
        Adopt("staging"), Discard("prod"), Discard("staging"), Deploy("n5", "v6", batch=2),
        PowerCut("n5"), Add("n7", "staging"),
    ]  # fmt: skip

    assert play(Story(steps, has_one_seed=True, seed=286)).violations == []


LOSSES = {
    "a backlog meets a new key": [Fire("p0", "job", BACKLOG), ChangeKey("prod")],
    "it is away until a new key": [Stop("p1"), Deploy("p0", "v1", retain=False), ChangeKey("prod")],
    "it returns last with a new key": [ChangeKey("prod"), Start("p0"), Fire("p0", "job")],
    "a backlog meets a new datacenter": [Fire("p0", "job", BACKLOG), RenameDatacenter("prod")],
    "it is away until its move": [Stop("s2"), Fire("s0", "job"), Move("s2")],
}


@pytest.mark.parametrize("steps", LOSSES.values(), ids=LOSSES)
def test_d11_a_member_is_told_of_its_loss_when(steps):
    site = play(Story(steps))

    assert site.violations == []
    assert site.covered["owed, but not run"]


def test_d11_a_copy_is_not_owed_the_backlog_of_its_original():
    backlog = Fire("s0", "job", BACKLOG), PowerCut("s2"), Deploy("s0", "v1", retain=False)

    site = play(Story([*backlog, Copy("s2", "new", "staging")]))

    disk = site.hosts["new"].disk
    assert (site.violations, disk.runs, disk.told_at) == ([], [], {})


def test_a_new_node_id_alone_repeats_and_loses_no_event():
    site = play(Story([Deploy("p0", "v1"), NewId("p1"), Fire("p0", "job")]))

    assert site.violations == []
    assert [event.version for event in site.hosts["p1"].disk.runs] == ["v1", "job.0"]
