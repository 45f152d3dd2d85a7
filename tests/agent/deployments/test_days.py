"""The searches in which days pass, and the old faults that their seeds find."""

from dataclasses import replace

import pytest

from agent.commands.rollout.batches import Batches
from agent.deploy.rollouts.records import RolloutRecords
from gossip.serf.event_log.absence import Absence
from gossip.serf.event_log.old_series import OldSeries
from gossip.serf.status.awaited import Awaited
from gossip.serf.user_events.user_events import UserEvents
from tests.agent.deployments.draw import draw
from tests.agent.deployments.machines import Days, Kill, Stop, Wait
from tests.agent.deployments.people import AwaitCommands, Deploy, Resume
from tests.agent.deployments.story import Story, play
from tests.agent.incidents import faults, plan
from tests.agent.incidents.rules import judge

pytestmark = pytest.mark.slow

RETIRED_IN_A_ROLLOUT = 5
STAYS_OFF_AFTER_A_SHUTDOWN = 10
ABSENT_IN_MAINTENANCE = 1_200_012
REAPED_BEFORE_A_RESUME = 1_700_005


def broken_in_deployments(seed):
    return play(draw(seed, ["days"])).violations


def broken_in_incidents(seed, kinds=tuple(plan.Kind)):
    return judge(faults.run(plan.with_days(plan.draw(seed, kinds, count=1, size=5))))


@pytest.mark.parametrize("seed", range(1, 9))
def test_days_leave_the_other_steps_of_a_seed_alone(seed):
    story = draw(seed, ["days"])
    others = [step for step in story.steps if not isinstance(step, Days)]

    assert len(others) == len(story.steps) - 2
    assert replace(story, steps=others) == draw(seed)


@pytest.mark.search(seed=[3])
@pytest.mark.any_seed
@pytest.mark.parametrize("seed", range(3, 8))
def test_deployments_break_no_rule(seed):
    assert broken_in_deployments(seed) == []


def test_maintenance_may_count_against_a_member_that_was_absent_in_its_turn():
    assert broken_in_deployments(ABSENT_IN_MAINTENANCE) == []


def test_a_rollout_owes_nothing_to_a_member_that_was_reaped():
    assert broken_in_deployments(REAPED_BEFORE_A_RESUME) == []


@pytest.mark.parametrize(
    ("absence", "days"),
    [(Stop("m1"), 0.9), (Kill("m1"), 2.9)],
    ids=["away", "dead"],
)
def test_a_rollout_owes_its_event_to_a_member_until_it_is_reaped(monkeypatch, absence, days):
    rollout = Deploy("v1", batch=1), AwaitCommands(), Resume(), AwaitCommands()  # a death stops it
    story = Story([Wait(15), absence, Days(days), *rollout])
    assert play(story).violations == []

    monkeypatch.setattr(Batches, "_address_away", lambda _: iter(()))

    assert play(story).violations[0].startswith("D13")


@pytest.mark.search(seed=[1])
@pytest.mark.any_seed
@pytest.mark.parametrize("seed", range(1, 4))
def test_incidents_break_no_rule(seed):
    assert broken_in_incidents(seed) == []


def test_a_seed_finds_a_force_leave_that_wears_off(monkeypatch):
    monkeypatch.setattr(RolloutRecords, "revise", lambda *_, **__: None)

    assert "exited with 2 for no reason" in broken_in_deployments(RETIRED_IN_A_ROLLOUT)[0]


def test_a_seed_finds_a_promise_that_expires_while_the_pool_is_off(monkeypatch):
    search = STAYS_OFF_AFTER_A_SHUTDOWN, [plan.Kind.SHUTDOWN]
    assert broken_in_incidents(*search) == []

    monkeypatch.setattr(Awaited, "renew", lambda *_: False)

    assert [one.rule for one in broken_in_incidents(*search)] == ["told", *["history-kept"] * 4]


def test_an_old_event_that_runs_without_its_date_breaks_a_rule(monkeypatch):
    story = Story([Stop("m2"), Deploy("v1"), Days(4)])
    assert play(story).violations == []

    monkeypatch.setattr(UserEvents, "ring_stamps", lambda *_: ({}, {}))
    monkeypatch.setattr(Absence, "note_state", lambda *_: None)  # or a pull would bring the date
    monkeypatch.setattr(OldSeries, "see_checksum", lambda *_: None)  # likewise

    assert any("without its date" in one for one in play(story).violations)
