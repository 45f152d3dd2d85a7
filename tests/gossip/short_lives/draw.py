"""Turns a seed into a story: a pool, its faults and its jobs."""

from dataclasses import dataclass
from random import Random

from tests.gossip.short_lives.calls import CALLS

ENDINGS = ("block", "block", "leave", "close", "close", "cancelled close")
"""A block has `seeds`, so it leaves at its end. The other jobs call `join`."""
BLOCKED_PORTS = ("TCP to jobs", "TCP from jobs", "UDP to jobs", "UDP from jobs")
"""A firewall drops these. It lets a job's own connections pass until the job has joined."""


@dataclass(frozen=True)
class Job:
    name: str
    calls: tuple[str, ...]
    ending: str
    seed: int = 0
    """The number of the resident that it joins through."""
    has_files: bool = False


@dataclass(frozen=True)
class Story:
    jobs: tuple[Job, ...]
    seed: int = 0
    at_once: bool = False
    residents: int = 3
    left: int = 0
    dead: int = 0
    dead_for: float | None = None
    """Seconds from the deaths to the first job. None waits until each resident knows of them."""
    are_dead_silent: bool = False
    """Their machines are off. Otherwise those refuse connections."""
    loss: float = 0.0
    blocked: str = ""
    is_encrypted: bool = False
    disk_time: float = 0.0
    """Seconds that each write takes while jobs run."""

    @property
    def has_clear_network(self):
        return not (self.loss or self.blocked)

    @property
    def is_healthy(self):
        return self.has_clear_network and not self.dead


def draw(seed):
    dice = Random(f"short lives {seed}")
    residents = dice.choice([1, 2, 3, 3, 5])
    jobs = tuple(
        Job(
            f"job-{number}",
            calls=tuple(dice.choices(list(CALLS), k=dice.randint(1, 3))),
            ending=dice.choice(ENDINGS),
            seed=dice.randrange(residents),
            has_files=dice.random() < 0.4,
        )
        for number in range(dice.randint(1, 5))
    )
    return Story(
        jobs,
        seed,
        at_once=dice.random() < 0.4,
        residents=residents,
        left=dice.choice([0, 0, 2]),
        dead=dice.choice([0, 0, 0, 1, 2, 8]),
        dead_for=dice.choice([None, None, 0.0, 3.0]),
        are_dead_silent=dice.random() < 0.5,
        loss=dice.choice([0.0, 0.0, 0.0, 0.0, 0.05, 0.2]),
        blocked=dice.choice(BLOCKED_PORTS) if dice.random() < 0.25 else "",
        is_encrypted=dice.random() < 0.5,
        disk_time=dice.choice([0.0, 0.02, 0.1]),
    )
