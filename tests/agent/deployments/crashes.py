"""Draws a last round, in which a version crashes in a loop and a good one replaces it."""

from dataclasses import replace
lazy from collections.abc import Iterator
lazy from random import Random

from tests.agent.deployments import machines, people
from tests.agent.deployments.troubles import HEALTHY, Trouble
from tests.agent.deployments.versions import CRASHES, LIMPS, QUITS
lazy from tests.agent.deployments.story import Step

__all__ = ["crash_round"]

LONG_HEALTHY = 20
"""Seconds of a ``-healthy`` that outlasts the first life of every version."""
_RELEASES = (
    (CRASHES, HEALTHY),
    (LIMPS, LONG_HEALTHY),
    (LIMPS, HEALTHY),  # its first crash comes too late for its own gate
    (QUITS, HEALTHY),
    (CRASHES, LONG_HEALTHY),
)
"""Each version with its ``-healthy``."""
_TROUBLES = Trouble.reboot_in_turn, Trouble.crash_in_turn, Trouble.interrupt


def crash_round(rng: Random, number: int, names: list[str]) -> Iterator[Step]:
    """Yield the steps for some machines. The releases take turns by `number`, so a few seeds have all."""
    suffix, healthy = _RELEASES[number % len(_RELEASES)]
    bad = people.Deploy(
        f"next{suffix}",
        retain=rng.random() < 0.6,
        batch=rng.choice((1, 1, 2)),
        healthy=healthy,
        max_failures=rng.choice((0, 0, 1)),
    )
    trouble = Trouble(rng, bad, names)
    if rng.random() < 0.3:
        rng.choice(_TROUBLES)(trouble)
    yield from (machines.Calm(), people.CheckUnits(), machines.Wait(6), *trouble.steps())
    # Only a command that has the fleet to itself must succeed, so even a quick repair waits a little.
    yield machines.Calm() if rng.random() < 0.4 else machines.Wait(6)
    yield replace(bad, version="fixed", healthy=HEALTHY)
