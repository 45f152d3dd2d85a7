"""Stories that once broke a rule. ``python -m tests.agent.deployments -shrink`` prints new ones."""

import pytest

from tests.agent.deployments.machines import (
    Calm,
    Days,
    FailOnce,
    FillDisk,
    Join,
    Kill,
    Outage,
    Start,
    Stop,
    Truncate,
    Wait,
)
from tests.agent.deployments.people import (
    AwaitCommands,
    AwaitRun,
    Deploy,
    KillCommands,
    Maintain,
    Resume,
    Retag,
    ReuseId,
    Rotate,
    SetHandler,
)
from tests.agent.deployments.story import Story, play

pytestmark = pytest.mark.slow

TWO_APPS = "web", "web", "api"
ALL = "m0", "m1", "m2"


def deployed(version, **flags):
    return Deploy(version, **flags), AwaitCommands()


V1 = deployed("v1", to="web", retain=True)
STORIES = {
    "a slow check has not seen the new version": Story(
        deployed("v1-sick", batch=1, healthy=3), check_interval=60
    ),
    "the only batch is unhealthy": Story(deployed("v1-sick", batch=3, healthy=3)),
    "a new machine has no handler": Story([*V1, Join("m3", handler="none")]),
    "a machine is overdue": Story([Stop("m2", stays_off=True), Wait(70), *V1], expects_back=True),
    "a resume lacks the options": Story(
        [Deploy("v1", to="web", batch=1), AwaitRun("m0"), KillCommands(), Resume("m1", bare=True)],
        apps=TWO_APPS,
    ),
    "a machine was dead before its turn": Story(
        [Kill("m1", stays_off=True), Wait(40), Deploy("v1", retain=True, batch=1, max_failures=1)]
    ),
    "a member is repaired before the resume": Story(
        [FailOnce("m1"), *deployed("v1", retain=True, batch=1), *deployed("v1", to="m1"), Resume()]
    ),
    "a member is rebuilt and repaired before the resume": Story(
        [
            *(FailOnce("m1"), *deployed("v1", retain=True, batch=1, healthy=3)),
            *(Kill("m1"), Join("m1"), Calm(), *deployed("v1", to="m1"), Resume()),
        ]
    ),
    "a canary is taken back": Story([*V1, Deploy("v2", to="m1"), Calm(), Deploy("v1", to="m1")]),
    "each member has a version of its own": Story(
        [*deployed("v1", to="web", batch=1), *deployed("v2", to="m0"), *deployed("v3", to="m1")],
        apps=TWO_APPS,
    ),
    "two applications share the name": Story(
        [*V1, Deploy("v2", to="api", retain=True)], apps=TWO_APPS
    ),
    "a retagged machine keeps the other version": Story(
        [*V1, *deployed("v2", to="api", retain=True), Retag("m2", "web")], apps=TWO_APPS
    ),
    "a member is in maintenance": Story(
        [Maintain("m1"), Wait(6), Deploy("v1", batch=1, healthy=3)]
    ),
    "a machine joins during a rollout": Story(
        [Deploy("v1", to="web", batch=1, healthy=3), AwaitRun("m0"), Join("m3")]
    ),
    "a handler is removed and put back": Story(
        [*V1, *deployed("v2"), SetHandler("m1", "none"), Wait(1), SetHandler("m1", "latest")]
    ),
    "a machine restarts after a full disk": Story(
        [*V1, FillDisk("m1"), *deployed("v2"), Stop("m1"), Start("m1")]
    ),
    "a full disk loses a failure": Story(
        [*deployed("v1"), FillDisk("m1"), *deployed("v2-broken"), Stop("m1"), Start("m1")]
    ),
    "a progress file loses its end": Story(
        [*V1, Stop("m1"), Truncate("m1", "events/cursors/*", 100)]
    ),
    "no disk has stored a retained event": Story([*map(FillDisk, ALL), *V1, *map(Kill, ALL)]),
    "a rollout goes on after all agents have lost its options": Story(
        [
            *(*V1, *map(FillDisk, ALL), Deploy("v2-broken", batch=1, max_failures=1, at="m1")),
            *(Wait(0.1), Stop("m1"), Stop("m2"), Kill("m0"), Start("m1"), Start("m2")),
            AwaitCommands(),
        ]
    ),
    "a machine returns to an unhealthy version": Story(
        [Kill("m1"), Wait(40), *deployed("v1-sick", batch=2, healthy=3)]
    ),
    "no machine of an application has a handler": Story(
        [*V1, Join("m3", "api", "none"), Wait(6), Deploy("v2", to="api", batch=1)]
    ),
    "a command is killed before a slow check has run": Story(
        [Deploy("v1", batch=3, healthy=3), Wait(1), KillCommands()], check_interval=60
    ),
    "a machine moves to an application without a version": Story([*V1, Retag("m1", "api")]),
    "an event expires while a member is away": Story(
        [Stop("m2", stays_off=True), Wait(15), Deploy("v1", to="web", at="m1")],
        event_retention=15,
        seed=283,
    ),
    "the only machine that a stopped rollout reached is deployed to and retagged": Story(
        [
            *(*deployed("v1"), *deployed("v2-broken", batch=1), *deployed("v3", to="web")),
            Retag("m0", "api"),
        ],
        apps=TWO_APPS,
    ),
    "the ID of a canary is used for all": Story([*deployed("v1", to="m0", retain=True), ReuseId()]),
    "a machine misses a deployment and a rotation": Story(
        [Stop("m1"), Wait(6), *deployed("v1"), Rotate()], is_encrypted=True
    ),
    "a plain handler without a run misses an event for all, and moves": Story(
        [Join("m3", handler="user"), Calm(), Stop("m3"), Wait(6), *deployed("v1"), Rotate()],
        is_encrypted=True,
    ),
    "a plain handler without a run loses an event for all": Story(
        [
            *(Join("m3", handler="user"), Calm(), Stop("m3"), Wait(6), *deployed("v1"), Wait(60)),
            *(step for name in ALL for step in (Stop(name), Wait(6), Start(name), Wait(6))),
        ],
        event_retention=15,
    ),
    "a new machine gets the retained version, which was fired again before it came": Story(
        [*V1, *deployed("v1"), Wait(6), Join("m3")]
    ),
    "a plain handler runs two rollouts of one version, the older one last": Story(
        [
            *(Join("m4", handler="user"), Wait(6)),
            Deploy("v1", retain=True, batch=1, healthy=3, max_failures=1, at="m3"),
            Deploy("v1", to="web", batch=4, healthy=3, max_failures=1),
        ],
        apps=("web",) * 4,
        event_retention=15,
    ),
    "only a moved machine recalls an event that a new one lacks": Story(
        [
            *(*deployed("v1", to="web"), *deployed("v2", to="^m[01]$"), Days(4)),
            *(Join("m3"), Wait(10), Stop("m2"), Wait(6), Rotate()),
        ],
        is_encrypted=True,
    ),
    "a second member turns critical while the rollout waits for the first": Story(
        [
            Deploy("v1", batch=1, healthy=3, max_failures=1),
            *(AwaitRun("m1"), Outage("m0", 60), Wait(12), Outage("m1", 60), AwaitCommands()),
        ]
    ),
    "a handler ends while its agent promises to return": Story(
        [Deploy("v2", batch=1), AwaitRun("m1"), Stop("m1"), AwaitCommands()],
        expects_back=True,
        seed=51,
    ),
    "a deployment by tag leaves out a forgotten machine": Story(
        [Kill("m1"), Days(4), *deployed("v1", to="web")]
    ),
}


@pytest.mark.parametrize("story", STORIES.values(), ids=STORIES)
def test_no_rule_is_broken_when(story):
    stage = play(story)

    assert stage.violations == []
    assert all(stage.covered[type(step).__name__] for step in story.steps)


@pytest.mark.parametrize(
    ("before", "arrival"),
    [
        ((), Join("m3")),
        ((Join("m3"), Calm(), Stop("m3"), Wait(6)), Start("m3")),
        ((Stop("m1"), Wait(6), Start("m1"), Calm()), Join("m3")),
    ],
    ids=["new", "restarted", "after an earlier leave"],
)
@pytest.mark.parametrize("seconds", [3, 4])
def test_an_agent_that_joins_during_a_suspicion_selects_the_suspect(before, arrival, seconds):
    steps = Kill("m1"), Wait(seconds), arrival, Wait(0.5), *deployed("v1", to="web", at="m3")

    stage = play(Story([*before, *steps]))

    command = stage.history.commands[0]
    assert stage.violations == []
    assert any("m1" in line for line in command.lines)
    assert [run.version for run in stage.history.runs if run.machine.name == "m1"] == ["v1"]


def test_a_rollout_ends_although_a_machine_joins_in_every_turn():
    steps = [Deploy("v1", to="web", batch=3, healthy=3, retain=True)]
    for number in range(2, 7):
        steps += AwaitRun(f"m{number}"), Join(f"m{number + 1}")

    stage = play(Story(steps))

    (command,) = stage.history.commands
    assert (command.status, command.is_retained, stage.violations) == (2, True, [])
    assert any("Joined too late for a step: m7" in text for _, text in stage.fleet.record.actions)
