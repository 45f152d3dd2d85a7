"""Turns a seed into a story: a pool, its outage, and what a survivor does afterwards."""

from dataclasses import dataclass
from random import Random

from tests.gossip.outages.operations import OPERATIONS

SIZES = {6: 8, 12: 4, 30: 10, 200: 1}
"""The pool's size, and how often it is drawn."""
RESTARTS = ("", "", "before", "after")
"""When a bystander restarts: before the operation, or after its news has arrived."""


@dataclass(frozen=True)
class Story:
    size: int
    dead: int
    operation: str
    delay: float = 0.0
    """Seconds from the outage to the operation."""
    seed: int = 0
    age: float = 15.0
    """Seconds from the pool's start to the outage."""
    has_power: bool = False
    """Only the processes die, so their machines refuse connections."""
    serf: int = 0
    """Members that handle events as Serf does. They can be among the dead."""
    restart: str = ""
    has_files: bool = False
    """The restarted member keeps its disk."""
    joins_after: float = 0.0
    """Seconds from its start to its join."""


def draw(seed):
    dice = Random(f"outages {seed}")
    (size,) = dice.choices(list(SIZES), list(SIZES.values()))
    dead = min(round(size * dice.uniform(1 / 3, 0.9)), size - 2)
    latest = 60 if size <= 30 else 10
    return Story(
        size,
        dead,
        dice.choice(list(OPERATIONS)),
        delay=dice.choice([0.0, dice.uniform(0, 3), dice.uniform(0, latest)]),
        seed=seed,
        age=dice.choice([3.0, 15.0]) if size <= 30 else 1.0,
        has_power=dice.random() < 0.15,
        serf=dice.choice([0, 0, size // 3]),
        restart=dice.choice(RESTARTS) if size - dead > 2 else "",
        has_files=dice.random() < 0.5,
        joins_after=dice.choice([0.0, 3.0]),
    )
