"""The rounds that need no real signal, as stories in virtual time.

They are stories of `tests.agent.deployments`.
"""

from dataclasses import replace
from random import Random

from tests.agent.deployments.machines import Start, Stop, Wait
from tests.agent.deployments.people import AwaitRun, Deploy, KillCommands, Resume
from tests.agent.deployments.story import Step, Story
from tests.agent.deployments.versions import BROKEN
from tests.agent.restarts.rollouts.record import Kind

__all__ = ["story_of"]


def story_of(kind: Kind, seed: int) -> Story:
    """Return a round of a kind that is not `ON_PROCESSES`."""
    rng = Random(seed)
    batch, max_failures = rng.choice(((1, 0), (1, 1), (2, 0)))
    rollout = Deploy("v2", to="web", batch=batch, max_failures=max_failures)
    rival = Deploy("v1", to="web", batch=rng.choice((1, 4)), at="m1")
    turn = AwaitRun("m1")
    pause = Wait(rng.uniform(0, 5))
    killing = turn, KillCommands()
    steps: dict[Kind, list[Step]] = {
        Kind.AWAY: [Stop("m4"), rollout, pause, Start("m4")],
        Kind.BEFORE: [rollout, turn, Stop("m4"), pause, Start("m4")],
        Kind.OWN_AGENT: [replace(rollout, at="m1"), turn, Stop("m1"), pause, Start("m1")],
        Kind.ROLLBACK: [rollout, turn, rival],
        Kind.RACE: [rollout, rival],
        Kind.KILLED_REBOOT: [rollout, *killing, Stop("m1"), Resume("m3"), pause, Start("m1")],
        Kind.KILLED_FAILURE: [
            replace(rollout, version=f"v2{BROKEN}"),
            *killing,
            pause,
            Resume("m3"),
        ],
    }
    return Story(steps[kind], apps=("db", "web", "web", "web", "web"), seed=seed)
