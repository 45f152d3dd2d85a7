"""The model of ``gossip receipts`` accepts the documented answers, and rejects those nearby."""

import pytest

from agent.deploy import last_runs
from agent.deploy.verdict import Verdict
from tests.agent.deployments.draw import draw
from tests.agent.deployments.machines import Join, Kill, Start, Wait
from tests.agent.deployments.people import AwaitCommands, Deploy
from tests.agent.deployments.story import Story, play

pytestmark = pytest.mark.slow


def deployed(version, **flags):
    return Deploy(version, **flags), AwaitCommands(), Wait(6)


def rules_broken(story):
    return {violation.split()[0] for violation in play(story).violations}


def test_d1_seed_1500009_a_member_that_missed_its_step_may_be_unhealthy():
    assert play(draw(1500009)).violations == []


def test_d1_seed_1500054_a_rollout_still_needs_a_handler_after_a_single_event():
    assert play(draw(1500054)).violations == []


# The health gate, after a rollout that went through with status 2


def missed_step(version):
    """``m2`` is down during a rollout with ``-healthy``, and runs the version on its return.

    ``m0`` has no check, because the version would fail there before ``m1`` has passed the gate.
    """
    rollout = deployed(version, batch=3, healthy=3, max_failures=1)
    return Story([Kill("m2"), Wait(40), *rollout, Start("m2")], checks=["none"])


def test_d1_the_gate_outlasts_the_rollout_for_a_member_that_missed_its_step():
    assert rules_broken(missed_step("v1-later")) == set()


@pytest.mark.parametrize(
    ("version", "name"),
    [("v1", "m2"), ("v1-later", "m1")],
    ids=["its check passes", "it has passed the gate"],
)
def test_d1_a_member_must_not_be_called_unhealthy_if(version, name, monkeypatch):
    monkeypatch.setattr(last_runs, "judge", lambda *_: Verdict("unhealthy", is_right=False))

    violations = play(missed_step(version)).violations

    assert any(one.startswith(f"D1 receipts -member={name} ") for one in violations)


# A member without a handler, which a newer single event selects too

NO_HANDLER = Join("m3", handler="none"), Wait(6)
ROLLOUT = deployed("v1", to="web", batch=4)
CURRENT = Story([*NO_HANDLER, *ROLLOUT, *deployed("v2", to="m3")])
REPLACED = Story([*NO_HANDLER, *ROLLOUT, *deployed("v2", to="web")])
FINISHED = Story([*ROLLOUT, *NO_HANDLER, *deployed("v2", to="m3")])
ALONE = Story([*NO_HANDLER, *deployed("v1", to="m3", batch=4), *deployed("v2", to="web")])


@pytest.mark.parametrize(
    "story", [CURRENT, REPLACED, FINISHED, ALONE], ids=["current", "replaced", "finished", "alone"]
)
def test_no_rule_is_broken_if_the_rollout_is(story):
    assert rules_broken(story) == set()


@pytest.mark.parametrize(
    ("story", "is_right", "rules"),
    [(CURRENT, True, {"D1", "D4"}), (REPLACED, False, {"D1"})],
    ids=["a current rollout needs no handler", "a replaced rollout needs one"],
)
def test_the_model_catches_the_bug_that(story, is_right, rules, monkeypatch):
    wrong = last_runs.LastRun(Verdict("no handler", is_right=is_right))
    monkeypatch.setattr(last_runs, "_judge_without_handler", lambda *_: wrong)

    assert rules_broken(story) == rules
