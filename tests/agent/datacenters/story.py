"""A story of two or three sites, and how a seed draws one."""

from dataclasses import dataclass, replace
from random import Random
from typing import Any
lazy from collections.abc import Collection, Sequence

__all__ = ["FEATURES", "Step", "Story", "draw"]

Step = tuple[Any, ...]
"""The name of a method of `Stage`, and its arguments."""
EPISODES = 8
FEATURES = ("graces", "late", "tokens")
"""What a seed has only if it is wanted. It keeps its other steps, except with ``tokens``."""
LATE_EPISODES = 4
CLOCK_ERRORS = (0.0, -600.0, 600.0, 7200.0)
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
        clock_errors: for each site in turn, the seconds by which its clocks are ahead.
        has_acls: each site has ACLs of its own.
    """

    steps: Sequence[Step] = ()
    sites: str = "ew"
    one_seed: bool = False
    leaves: bool = False
    seed: int = 1
    lan_grace: float = 0.0
    wan_grace: float = 0.0
    clock_errors: Sequence[float] = ()
    has_acls: bool = False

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
        story = replace(story, lan_grace=rng.choice(LAN_GRACES), wan_grace=rng.choice(WAN_GRACES))
    if "late" in wanted:
        story = _with_late_events(story, Random(f"late {seed}"))
    if "tokens" in wanted:
        story = _with_tokens(story, Random(f"tokens {seed}"))
    return story


def _with_late_events(story: Story, rng: Random) -> Story:
    """Begin with deployments that miss a site, and set the sites' clocks wrong."""
    steps = [step for _ in range(LATE_EPISODES) for step in _late_episode(rng, story.sites)]
    errors = tuple(rng.choice(CLOCK_ERRORS) for _ in story.sites)
    return replace(story, steps=[*steps, *story.steps], clock_errors=errors)


def _late_episode(rng: Random, sites: str) -> list[Step]:
    here, there = rng.sample(sites, 2)
    at = here + rng.choice("01")
    obstacle = rng.choice([
        ("cut", here, there),
        ("cut", here, there),
        ("down", f"{there}0", rng.choice(["stop", "kill", "power"])),
        ("down", f"{here}0", "kill"),
    ])  # fmt: skip
    hang_up = [("soon", rng.choice([0.01, 1, 4]), "hang_up")] if rng.random() < 0.3 else []
    deploy = ("fire", at, "deploy", rng.choice(["receipts=handled", "wait=3s"]))
    meanwhile: list[Step] = [
        ("hotfix", there + rng.choice("01"), rng.choice(["retain", "retain=false"])),
        ("hotfix", there + rng.choice("01"), "member=" + there + rng.choice("01")),
        ("hotfix", here + rng.choice("01"), rng.choice(["retain", "retain=false"])),
        ("fire", there + rng.choice("01"), "deploy"),
        deploy,
        ("down", rng.choice([at, f"{here}0", f"{there}0"]), rng.choice(["kill", "power", "wipe"])),
        ("wait", rng.choice([5, 70])),
        ("days", rng.choice([1, 7])),
    ]
    repair = [("heal",), ("start", f"{here}0"), ("start", f"{there}0")]
    retry: list[Step] = [("wait", rng.choice([0, 3, 60])), ("retry", at, rng.choice([0, 0, 1]))]
    endings: list[list[Step]] = [[("calm",)], [*retry, ("calm",)], retry]
    ending = rng.choice(endings)
    return [obstacle, *hang_up, deploy, *rng.sample(meanwhile, rng.randrange(3)), *repair, *ending]


def _with_tokens(story: Story, rng: Random) -> Story:
    """Replace the steps, since ACLs refuse most of them while a server is down."""
    fates = rng.choices(["kept", "revoked", "sender restarts", "sender dies"], k=3)
    steps = [("owe_with_token", *rng.sample(story.sites, 2), fate) for fate in fates]
    return replace(story, steps=steps, has_acls=True)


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
