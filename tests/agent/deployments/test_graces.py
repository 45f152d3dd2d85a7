"""The searches with ``-with=graces``, and the bugs about unlisted members that their seeds find."""

from dataclasses import replace

import pytest

from tests.agent.datacenters import story as datacenters
from tests.agent.datacenters.__main__ import main as search_datacenters
from tests.agent.deployments.draw import draw
from tests.agent.deployments.machines import Calm, Join, Stop, Wait
from tests.agent.deployments.mutants import Mutant
from tests.agent.deployments.people import AwaitCommands, Deploy
from tests.agent.deployments.situations import GRACE_SITUATIONS, situations_of
from tests.agent.deployments.story import Story, play
from tests.agent.deployments.unlisted import Expect, Pause, SetTags, Wake
from tests.support.seeds import SHIFT, shifted

pytestmark = pytest.mark.slow

ROLLOUT_AT_A_NEWCOMER = 5
EVENT_AT_A_NEWCOMER = 9
EXPECT_AT_A_NEWCOMER = 1
REPLACED_POOL = 12
SEEDS = ROLLOUT_AT_A_NEWCOMER, EXPECT_AT_A_NEWCOMER, EVENT_AT_A_NEWCOMER, REPLACED_POOL

ROSTER = "gossip.roster.roster"
ROLL_CALL = "gossip.roster.roll_call"
UNCOUNTED = f"{ROLL_CALL}:SuspectRollCall.take", "if self._answer(one.name).counts", "if False"
MUTANTS = [
    (
        Mutant("a rollout leaves out a suspect", *UNCOUNTED, ROLLOUT_AT_A_NEWCOMER),
        "D1 the command for silent",
    ),
    (
        Mutant("an event leaves out a suspect", *UNCOUNTED, EVENT_AT_A_NEWCOMER),
        "D1 the command for silent",
    ),
    (
        Mutant("-expect leaves out a suspect", *UNCOUNTED, EXPECT_AT_A_NEWCOMER),
        "D1 -expect silent",
    ),
    (
        Mutant(
            "a deployment ignores an awaited peer",
            f"{ROSTER}:Roster.not_back",
            "self.awaited()",
            "()",
            REPLACED_POOL,
        ),
        "D16 the command for replaced",
    ),
    (
        Mutant(
            "-expect ignores an awaited peer",
            "agent.deploy.survey:Survey.answers",
            "self._roster.not_back(selector.selects)",
            "[]",
            REPLACED_POOL,
        ),
        "D16 -expect replaced",
    ),
]


def test_deployments_break_no_rule_in_any_situation():
    stages = {seed: play(draw(seed, ["graces"])) for seed in map(shifted, SEEDS)}

    assert {seed: one.violations for seed, one in stages.items() if one.violations} == {}
    met = {name for one in stages.values() for name in +situations_of(one)}
    assert SHIFT or set(GRACE_SITUATIONS) <= met  # the seeds were chosen for that


@pytest.mark.parametrize(("mutant", "violation"), MUTANTS, ids=[one.name for one, _ in MUTANTS])
def test_a_seed_of_ci_catches_a_mutant(mutant, violation):
    with mutant.planted():
        violations = play(draw(mutant.seed, ["graces"])).violations

    assert violations[0].startswith(violation)


def test_a_suspect_that_has_once_restarted_is_not_taken_for_retired():
    restart = Stop("m2"), Calm()
    newcomer = Pause("m2"), Wait(15), Join("m10")
    deployment = Deploy("v1", at="m10"), AwaitCommands(), Expect("m10")

    stage = play(Story([*restart, *newcomer, *deployment], grace=120))

    assert stage.covered["command at an agent that does not list a paused member"]
    assert stage.violations == []


@pytest.mark.parametrize("further_pause", [0, 45])
def test_a_paused_agent_still_knows_that_a_member_left_before_an_event(further_pause):
    leave = Stop("m3", stays_off=True), Calm()
    newcomer = Pause("m0"), Join("m10"), Wait(2)
    deployment = Deploy("silent", to="web", retain=True, at="m10"), Wait(further_pause)
    steps = [*leave, *newcomer, *deployment]
    apps, checks = ("api", "web", "web", "web"), ("none", "script", "script", "none")

    stage = play(Story(steps, apps=apps, checks=checks, seed=20270104054, grace=60))

    assert stage.violations == []


def test_a_member_is_deployed_to_by_a_tag_that_was_set_before_its_restart():
    steps = [SetTags("m1", "api"), Stop("m1"), Calm(), Deploy("v1", to="api"), AwaitCommands()]

    stage = play(Story(steps))

    assert stage.history.machines["m1"].app == "api"
    assert stage.violations == []


def test_a_failure_within_the_grace_is_a_violation():
    mutant = Mutant(
        "the grace is ignored",
        "gossip.swim.suspicion:suspicion_bounds",
        "if config.silence_grace:",
        "if False:",
        seed=1,
    )
    story = Story([Pause("m1"), Wait(40), Wake()], grace=60)

    with mutant.planted():
        assert play(story).violations[0] == "D17 m0 lists m1 as failed"
    assert play(story).violations == []


@pytest.mark.search(seed=[1, 3])
@pytest.mark.any_seed
@pytest.mark.parametrize("seed", range(1, 4))
def test_datacenters_break_no_rule(seed):
    assert search_datacenters(["-with=graces", f"-seed={seed}"]) == 0


@pytest.mark.parametrize("seed", range(1, 9))
def test_graces_leave_the_rest_of_a_story_of_datacenters_alone(seed):
    story = datacenters.draw(seed, ["graces"])

    assert min(story.lan_grace, story.wan_grace) > 0
    assert replace(story, lan_grace=0, wan_grace=0) == datacenters.draw(seed)


def test_no_deployment_has_a_grace_without_the_option():
    assert {draw(seed, ["days", "retry"]).grace for seed in range(1, 13)} == {0}
