"""A member that is reaped in time breaks no invariant, and the checks still catch real faults."""

from dataclasses import replace

import pytest

from gossip.events import MemberStatus
from gossip.serf.status import rules
from gossip.serf.status.members import MemberRegistry
from simulations.campaign.campaign import run_plan
from simulations.plans.plan import Plan, Step
from simulations.selftest.planted import PLANTED, hunt

pytestmark = pytest.mark.slow

STEPS = (
    Step(at=1, do="partition", nodes="first:2", seconds=20),
    Step(at=3, do="leave", nodes="node-004"),
    Step(at=15, do="force_leave", nodes="node-003", to="node-000"),
    Step(at=25, do="restart", nodes="node-004", with_memory=True),
)
SETTINGS = {
    "tombstone": {"tombstone_timeout": 2},
    "reconnect": {"reconnect_timeout": 2},
    "both at once": {"tombstone_timeout": 0, "reconnect_timeout": 0, "reap_interval": 0.1},
}


def plan_with(**settings):
    return Plan(nodes=4, seconds=5, settings=settings)


@pytest.mark.any_seed
@pytest.mark.parametrize("seed", [1, 2])
@pytest.mark.parametrize("settings", SETTINGS.values(), ids=SETTINGS)
def test_a_short_timeout_breaks_no_invariant(settings, seed):
    result = run_plan(Plan(nodes=6, seconds=30, steps=STEPS, settings=settings), seed)

    assert result.violations == []
    assert {"L1", "L5"} <= result.times.keys()


def test_l9_catches_its_planted_bug_with_a_short_tombstone_timeout():
    (bug,) = (one for one in PLANTED if one.caught_by == "L9")

    seeds, _ = hunt(replace(bug, plan=plan_with(tombstone_timeout=2)), seeds=1)

    assert seeds == 1


def test_l9_catches_a_member_that_is_reaped_before_its_timeout(monkeypatch):
    monkeypatch.setattr(
        MemberRegistry,
        "has_expired",
        lambda _self, member, *_: member.status is MemberStatus.LEFT,
    )

    violations = run_plan(plan_with(tombstone_timeout=10, reap_interval=1), 1).violations

    assert [violation.split()[0] for violation in violations] == ["L9"]


def test_l9_catches_a_member_that_fails_again_instead_of_being_reaped(monkeypatch):
    monkeypatch.setattr(
        rules, "forget", lambda held, _: setattr(held, "status", MemberStatus.FAILED)
    )

    violations = run_plan(plan_with(tombstone_timeout=2, reap_interval=1), 1).violations

    assert any(one.startswith("L9") and "not left any more" in one for one in violations)


def test_a_failure_is_still_followed_with_a_reconnect_timeout_of_minutes():
    result = run_plan(replace(plan_with(reconnect_timeout=600), nodes=5), 1)

    assert result.violations == []
    assert {"L15", "L16"} <= result.times.keys()
