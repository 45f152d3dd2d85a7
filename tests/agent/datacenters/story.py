"""A story of two or three sites, and how a seed draws one."""

from dataclasses import dataclass, replace
from random import Random
from typing import Any
lazy from collections.abc import Collection, Sequence

__all__ = ["FEATURES", "Step", "Story", "draw"]

Step = tuple[Any, ...]
"""The name of a method of `Stage`, and its arguments."""
EPISODES = 8
FEATURES = ("graces",)
"""What a seed has only if it is wanted. Its steps stay the same."""
LAN_GRACES = (10.0, 30.0, 90.0)
WAN_GRACES = (45.0, 90.0, 180.0)
"""Some end before the longest wait of an episode, and some after it."""


@dataclass(frozen=True)
class Story:
    """Its `repr` can be pasted into a test.

    Attributes:
        one_seed: ``retry_join_wan`` names only the first site's server, instead of all.
        leaves: the servers have ``leave_on_terminate``.
        lan_grace, wan_grace: the ``silence_grace`` of all agents in each pool.
    """

    steps: Sequence[Step] = ()
    sites: str = "ew"
    one_seed: bool = False
    leaves: bool = False
    seed: int = 1
    lan_grace: float = 0.0
    wan_grace: float = 0.0

    @property
    def names(self) -> tuple[str, ...]:
        """All machines."""
        return tuple(site + number for site in self.sites for number in "01")


def draw(seed: int, wanted: Collection[str] = ()) -> Story:
    """Return the story of a seed, with the `wanted` `FEATURES`."""
    rng = Random(seed)
    sites = rng.choice(["ew", "ewn"])
    steps = [step for _ in range(EPISODES) for step in _episode(rng, sites)]
    if rng.random() < 0.3:
        one, other = rng.sample(sites, 2)
        steps.append(rng.choice([("lose_site", one), ("lose_link", one, other)]))
    story = Story(steps, sites, one_seed=rng.random() < 0.5, leaves=rng.random() < 0.25, seed=seed)
    if "graces" in wanted:
        return replace(story, lan_grace=rng.choice(LAN_GRACES), wan_grace=rng.choice(WAN_GRACES))
    return story


def _episode(rng: Random, sites: str) -> list[Step]:
    """Return a few steps that belong together, and that chance alone would rarely line up."""
    here, there = rng.sample(sites, 2)
    at = here + rng.choice("01")
    victim = there + rng.choice("0001")
    options = rng.choice(["receipts=handled", "receipts=handled", "wait=15s"])
    fire = ("fire", at, rng.choice(["job", "deploy"]), options)
    deploy = ("fire", at, "deploy", options)
    wait = ("wait", rng.choice([0.1, 1, 5, 20, 70]))
    moment = ("wait", rng.choice([0, 1, 5]))
    down = ("down", victim, rng.choice(["stop", "kill", "power", "wipe"]))
    start = ("start", victim)
    cut = ("cut", here, there)
    heal = ("heal",)
    soon = ("soon", round(rng.uniform(0, 0.3), 3))
    at_victim = rng.choice([("rotate", there), ("fire", there + rng.choice("01"), "job")])
    episodes: list[list[Step]] = [
        [fire],
        [wait],
        [down],
        [start],
        [cut],
        [heal],
        [("rotate", here)],
        [("days", rng.choice([1, 2, 4, 365])), fire],
        [("retry", at, rng.choice([0, 0, 1, 2]))],
        [down, wait, start, moment, fire],
        [fire, (*soon, *cut), fire, heal, fire],
        [(*soon, *down), fire, wait, start, moment, ("retry", at)],
        [cut, deploy, heal, deploy, ("retry", at, 1)],
        [cut, down, start, moment, at_victim, heal],
        [down, ("wait", 70), ("retire", here, there, rng.choice(["", "prune"]))],
    ]
    return rng.choice(episodes)
