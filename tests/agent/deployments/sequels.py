"""Draws last rounds, in which what counts is the step after a deployment or a change of tags.

To add one, write a function that yields its steps, and list it in `SEQUELS`.
"""

from dataclasses import replace
lazy from collections.abc import Callable, Iterator
lazy from random import Random

from tests.agent.deployments import machines, people, unlisted
from tests.agent.deployments.history import ANCHOR, VERDICT_TIME
from tests.agent.deployments.troubles import HEALTHY
from tests.agent.deployments.versions import BROKEN, GONE, REAPED, SICK
lazy from tests.agent.deployments.story import Step

__all__ = ["SEQUELS"]

type _Steps = Iterator[Step]

_SETTLE = people.AwaitCommands(), machines.Wait(6)
"""Only a command that has the fleet to itself must succeed."""


def _rollout(rng: Random, version: str) -> people.Deploy:
    return people.Deploy(
        version,
        retain=rng.random() < 0.7,
        batch=rng.choice((1, 1, 2)),
        max_failures=rng.choice((0, 0, 0, 1)),
    )


def _victim(rng: Random, names: list[str]) -> str:
    """Prefer an early member, so that a stop spares the members after it."""
    return min(rng.choices([one for one in names if one != ANCHOR], k=2))


def _restart(rng: Random, name: str) -> _Steps:
    yield rng.choice((machines.Stop(name), machines.Kill(name), machines.Kill(name, power=True)))
    yield from (machines.Wait(1), machines.Start(name), machines.Wait(6))


def _vanish(rng: Random, names: list[str]) -> _Steps:
    """An application is gone after its handler. Its agent may restart before the job is repeated."""
    suffix = rng.choice((GONE, GONE, GONE, REAPED))
    rollout = replace(_rollout(rng, f"vanishing{suffix}"), healthy=HEALTHY)
    yield from (rollout, *_SETTLE)
    if rng.random() < 0.7:
        yield from _restart(rng, ANCHOR)
    yield rollout if rng.random() < 0.5 else people.Repeat(rollout.version, rng.choice(names))


def _repeat_job(rng: Random, names: list[str]) -> _Steps:
    """A CI system repeats a rollout that has stopped. Then somebody may use the printed command."""
    rollout = _rollout(rng, "job")
    cause = rng.choice(("version", "version", "member", "check", "death"))
    if cause == "version":
        rollout = replace(rollout, version=f"job{BROKEN}")
    elif cause == "check":
        rollout = replace(rollout, version=f"job{SICK}", healthy=HEALTHY)
    elif cause == "member":
        yield machines.FailOnce(_victim(rng, names))
    else:
        yield from (machines.Kill(_victim(rng, names), power=True), machines.Wait(VERDICT_TIME + 6))
    yield from (rollout, *_SETTLE)
    for _ in range(rng.randint(1, 2)):
        yield from (people.Repeat(rollout.version, rng.choice((ANCHOR, *names))), *_SETTLE)
    if rng.random() < 0.5:
        yield people.Resume()


def _restart_after_tags(rng: Random, names: list[str]) -> _Steps:
    """``gossip tags`` moves two members to a new application, and one of them restarts."""
    first, second = rng.sample(names, 2)
    yield from (unlisted.SetTags(first, "jobs"), unlisted.SetTags(second, "jobs"))
    yield from (machines.Wait(rng.choice((0.01, 6))), *_restart(rng, second))
    yield people.Deploy("tagged", rng.choice(("jobs", "jobs", "web")), batch=rng.choice((0, 1)))


def _retry_failed(rng: Random, names: list[str]) -> _Steps:
    """A handler fails or is interrupted. It may fail again, or a newer event may come first."""
    name = _victim(rng, names)
    event = replace(_rollout(rng, "again"), healthy=rng.choice((0, 0, HEALTHY)))
    if rng.random() < 0.25:
        event = people.Deploy(event.version, retain=event.retain)
    if rng.random() < 0.7:
        yield from (machines.FailOnce(name), event)
    else:
        yield from (event, people.AwaitRun(name), *_restart(rng, name))
    yield from _SETTLE
    retry = people.Repeat(event.version, rng.choice((ANCHOR, *names)), retries_failed=True)
    fate = rng.random()
    if fate < 0.3:
        yield from (machines.FailOnce(name), retry, *_SETTLE)
    elif fate < 0.55:
        yield from (
            people.Deploy("newer", rng.choice(("", name))),
            machines.Wait(rng.choice((0.01, 6))),
        )
    yield from (retry, *_SETTLE, retry)


def _roll_back(rng: Random, _names: list[str]) -> _Steps:
    """Somebody returns to an earlier version, first by its old ID and then without ``-retain``."""
    good = people.Deploy("good", rng.choice(("", "web")), retain=rng.random() < 0.6)
    yield from (good, people.AwaitCommands())
    yield from (replace(good, version="bad", retain=True), people.AwaitCommands())
    if not good.retain:
        yield from (people.Repeat(good.version), people.AwaitCommands())
    yield replace(good, retain=False, batch=rng.choice((0, 2)))


SEQUELS: dict[str, Callable[[Random, list[str]], _Steps]] = {
    "vanishing": _vanish,
    "repeated-job": _repeat_job,
    "tags-restart": _restart_after_tags,
    "retry-failed": _retry_failed,
    "old-version": _roll_back,
}
"""Each takes the names of the machines, and expects a calm before it."""
