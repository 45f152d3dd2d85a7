"""With ``coalesce_period``, only S17's comparison of events and table is skipped."""

from dataclasses import replace

import pytest

from gossip.events import MemberFailed, MemberLeft, MemberReaped
from simulations.__main__ import main
from simulations.campaign.campaign import plan_of, run_plan
from simulations.campaign.checkers.telling import EventsMatchTable, LeaveIsFinal
from simulations.plans.plan import Plan, Step
from simulations.world.watch import Watch
from simulations.world.world import World

pytestmark = pytest.mark.slow

SERF = {"coalesce_period": 3, "quiescent_period": 1}


def test_a_plan_without_faults_passes(tmp_path, capsys):
    path = tmp_path / "plan.toml"
    path.write_text("seconds = 5\nsettings = { coalesce_period = 3, quiescent_period = 1 }\n")

    assert main(["run", str(path)]) == 0
    assert "not checked" not in capsys.readouterr().out


def test_the_calm_phase_still_runs():
    result = run_plan(Plan(nodes=3, seconds=5, settings=SERF), 1)

    assert (result.violations, result.skipped_invariants) == ([], [])
    assert {"L1", "L4", "L5", "L9"} <= result.times.keys()


def test_s18_a_return_and_a_failure_in_one_burst_are_no_failure_after_a_leave():
    steps = (
        Step(at=1, do="leave", nodes="node-002"),
        Step(at=40, do="restart", nodes="node-002"),
        Step(at=43, do="kill", nodes="node-002"),
    )
    settings = {"coalesce_period": 30, "quiescent_period": 30}

    assert run_plan(Plan(nodes=3, seconds=80, steps=steps, settings=settings), 1).violations == []


@pytest.mark.parametrize(
    ("invariant", "kinds"),
    [("S17", (MemberReaped, MemberReaped)), ("S18", (MemberLeft, MemberFailed))],
)
def test_an_impossible_sequence_of_events_is_still_caught(invariant, kinds):
    watch = Watch([EventsMatchTable, LeaveIsFinal])
    world = World(1, watch=watch)
    host = world.add("a", **SERF)
    world.run(5)
    member = host.node.members.view(host.node.members.get("a"))

    for kind in kinds:
        watch.told(host, kind(member))

    assert [found.invariant for found in watch.violations] == [invariant]


def test_l4_allows_for_a_long_period():
    settings = {"coalesce_period": 100, "quiescent_period": 100}

    assert run_plan(Plan(nodes=4, seconds=5, settings=settings), 1).violations == []


def test_l2_allows_for_the_late_failure_of_a_moved_members_old_address():
    settings = SERF | {"tags": {"id": "1"}}

    assert run_plan(Plan(nodes=4, seconds=5, settings=settings), 2).violations == []


def test_l2_seed_34_a_member_moves_just_before_the_calm_phase():
    plan, _ = plan_of(34, 2)
    settings = plan.settings | {"coalesce_period": 10, "quiescent_period": 10}

    assert run_plan(replace(plan, settings=settings), 34).violations == []
