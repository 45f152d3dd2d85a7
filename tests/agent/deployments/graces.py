"""Draws the rounds of ``-with=graces``.

    first    the seed's own first round, now under a grace, with tags by command and often a pause
    second   a member is paused, and somebody deploys, mostly at an agent that has just joined
    third    in every third story, all members but ``m0`` are replaced while that one is off

The seed's later rounds are left out, so that a story takes no longer than one without the option.
"""

from itertools import takewhile
lazy from collections.abc import Iterator, Sequence
lazy from random import Random

from tests.agent.deployments import machines, people, unlisted
from tests.agent.deployments.history import VERDICT_TIME
from tests.agent.deployments.troubles import HEALTHY
lazy from tests.agent.deployments.story import Step

__all__ = ["GRACES", "with_graces"]

GRACES = (30.0, 60.0, 120.0)
"""A pause within the shortest ends during a command. One within the longest outlasts a rollout."""
SUSPICION_TIME = 15
"""Seconds after which a paused member is nearly always suspected by all."""
_NEWCOMER = "m10"
_REPLACEMENTS = "m11", "m12"
"""No other round uses these names."""
_ROLES = "", "web", "db"


def with_graces(rng: Random, steps: Sequence[Step], size: int, grace: float) -> list[Step]:
    """Return the steps for a seed that has `steps` without the option, and begins with `size`."""
    names = [f"m{number}" for number in range(size)]
    result = [*_first_round(rng, steps, names, grace), machines.Calm(), *_silent_round(rng, names)]
    if rng.random() < 1 / 3:
        result += (*map(machines.Start, names), machines.Calm(), _replacement(rng))
    return result


def _first_round(rng: Random, steps: Sequence[Step], names: list[str], grace: float) -> list[Step]:
    result: list[Step] = []
    for step in takewhile(lambda one: not isinstance(one, machines.Calm), steps):
        if isinstance(step, people.Retag):
            result.append(unlisted.SetTags(step.name, step.app, rng.choice(_ROLES)))
        elif isinstance(step, machines.Wait) and step.seconds > VERDICT_TIME:
            result.append(machines.Wait(step.seconds + grace))  # it waits for a failure
        elif not isinstance(step, machines.Incident):  # the rules of incidents know no grace
            result.append(step)
    pause = unlisted.Pause(rng.choice(names), rng.choice((2, 8, 20)))
    for step in (pause, _set_tags(rng, names)):
        if rng.random() < 0.5:
            result.insert(rng.randrange(len(result)), step)
    return result


def _silent_round(rng: Random, names: list[str]) -> Iterator[Step]:
    victim, at = rng.sample(names, 2)
    if rng.random() < 0.4:
        yield from (_set_tags(rng, [victim, at]), machines.Wait(6))
    yield unlisted.Pause(victim)
    yield machines.Wait(rng.choice((1, SUSPICION_TIME, SUSPICION_TIME, SUSPICION_TIME)))
    if rng.random() < 0.8:
        at = _NEWCOMER
        yield from (machines.Join(at), machines.Wait(rng.choice((0.1, 2, 6, 6))))
    if rng.random() < 0.2:
        yield _set_tags(rng, [*names, at])
    batch = rng.choice((0, 0, 1, 2))
    yield people.Deploy(
        "silent",
        rng.choice(("", "web", "web", "web", "^m", victim)),
        retain=rng.random() < 0.3,
        batch=batch,
        healthy=rng.choice((0, 0, HEALTHY)) if batch else 0,
        max_failures=rng.choice((0, 0, 1)) if batch else 0,
        at=at,
    )
    yield from (people.AwaitCommands(), unlisted.Expect(at), unlisted.Wake())
    if batch and rng.random() < 0.5:
        yield from (machines.Wait(6), people.Resume(at), people.AwaitCommands())


def _set_tags(rng: Random, names: list[str]) -> Step:
    return unlisted.SetTags(rng.choice(names), rng.choice(("web", "api")), rng.choice(_ROLES))


def _replacement(rng: Random) -> Step:
    return unlisted.ReplaceAll(
        _REPLACEMENTS,
        "replaced",
        batch=rng.choice((0, 1, 2)),
        retain=rng.random() < 0.3,
        power=rng.random() < 0.5,
    )
