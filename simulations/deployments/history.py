"""What people, machines, handlers and checks really did. Pure. Times are virtual seconds."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field, replace
from math import inf
from typing import Any, Literal

from simulations.incidents.record import Status

__all__ = [
    "ANCHOR", "BROKEN", "EVENT", "NEWS_TIME", "SICK", "Command", "Deployment", "Flags", "Handler",
    "History", "Machine", "Run",
]  # fmt: skip

EVENT = "deploy"
BROKEN = "-broken"
"""The suffix of a version whose handler fails."""
SICK = "-sick"
"""The suffix of a version whose handler succeeds, but whose check fails."""
ANCHOR = "m0"
"""It keeps its files and runs in each calm, because events survive only as long as one disk does."""
NEWS_TIME = 5.0
"""Seconds in which a whole network spreads a join, a leave or a tag."""

Handler = Literal["latest", "user", "none"]


@dataclass(frozen=True, slots=True)
class Machine:
    """The state of a machine, from `since` until its next change.

    Attributes:
        app: the value of its tag ``app``.
        check_interval: seconds between two runs of its check.
        born_at: when it got its empty disk.
        stays_off: a calm does not start it.
    """

    name: str
    app: str = "web"
    handler: Handler = "latest"
    check_interval: float = 2.0
    status: Status = Status.LEFT
    in_maintenance: bool = False
    stays_off: bool = False
    born_at: float = 0.0
    since: float = 0.0

    def matches(self, selector: str) -> bool:
        """Whether a selector chooses it. A selector is an app, a member's name, or empty for all."""
        return selector in {"", self.app, self.name}


@dataclass(frozen=True, slots=True)
class Flags:
    """The arguments of ``gossip event``. `to` is the selector. Without `batch`, it is no rollout."""

    version: str
    to: str = ""
    retain: bool = False
    batch: int = 0
    healthy: int = 0
    max_failures: int = 0


@dataclass(eq=False, slots=True)
class Deployment:
    """One event or rollout, with the flags of the command that began it.

    Attributes:
        ltime: the Lamport time that its agent gave it, or 0 if nothing was fired.
        addressed: the members whose events a rollout has asked for.
        is_finished: a rollout has announced its end.
        is_in_doubt: a step got no response, so the last two may say too much.
    """

    id: str
    flags: Flags
    agent: str
    began_at: float
    ltime: int = 0
    addressed: set[str] = field(default_factory=set)
    is_finished: bool = False
    is_in_doubt: bool = False

    @property
    def rank(self) -> tuple[int, str]:
        """A greater one is newer."""
        return self.ltime, self.id

    @property
    def is_unfinished(self) -> bool:
        """Whether it is a rollout that has stopped, or still runs."""
        return bool(self.flags.batch) and not self.is_finished

    def __str__(self) -> str:
        return f"{self.flags.version} ({self.id[:4]})"


@dataclass(eq=False, slots=True)
class Command:
    """One ``gossip event``. `status` is None until it exits, and if it was killed.

    `is_retained` is its own claim.
    """

    deployment: Deployment
    flags: Flags
    agent: str
    began_at: float
    ended_at: float = inf
    status: int | None = None
    is_retained: bool = False


@dataclass(slots=True)
class Run:
    """One run of a handler. `machine` is the state at its start, and `missed` what it was told."""

    machine: Machine
    deployment: Deployment
    version: str
    began_at: float
    ended_at: float = inf
    has_succeeded: bool = False
    missed: int = 0


class History:
    """The truth of one story. Each list is in the order of time.

    Attributes:
        states: all that each machine has had.
        critical: the machines whose check failed at its last run.
        damaged: for each machine, the times at which its disk turned out to lack something.
        calms: when all running agents had been in contact for a while.
        cuts: when news stopped spreading, as in a partition. Each counts until the next calm.
    """

    def __init__(self) -> None:
        self.states: dict[str, list[Machine]] = defaultdict(list)
        self.deployments: list[Deployment] = []
        self.commands: list[Command] = []
        self.runs: list[Run] = []
        self.critical: set[str] = set()
        self.damaged: dict[str, list[float]] = defaultdict(list)
        self.calms: list[float] = []
        self.cuts: list[float] = []

    @property
    def machines(self) -> dict[str, Machine]:
        """The current states, by name."""
        return {name: states[-1] for name, states in self.states.items()}

    def change(self, name: str, now: float, **changes: Any) -> None:
        """Record that fields of a `Machine` have changed."""
        self.states[name].append(replace(self.states[name][-1], since=now, **changes))

    def during(self, name: str, start: float, end: float = inf) -> list[Machine]:
        """Return the states that a machine had at any time from `start` to `end`."""
        before = [one for one in self.states[name] if one.since <= start]
        return before[-1:] + [one for one in self.states[name] if start < one.since <= end]

    def steady(self, start: float, end: float = inf) -> list[Machine]:
        """Return the machines that existed at `start`, and did not change until `end`."""
        last = (one for name in self.states for one in self.during(name, end, end))
        return [one for one in last if one.since <= start]

    def horizon(self, at: float) -> float:
        """Return the time up to which every running agent must have heard all news by `at`."""
        calm = max((one for one in self.calms if one <= at), default=0.0)
        return calm if self.is_cut(at) else max(calm, at - NEWS_TIME)

    def is_cut(self, at: float) -> bool:
        """Whether agents may have been out of contact at some time since the calm before `at`."""
        calm = max((one for one in self.calms if one <= at), default=0.0)
        return any(calm <= cut <= at for cut in self.cuts)

    def runs_on(self, machine: Machine) -> list[Run]:
        """Return the runs of a machine with this disk."""
        own = (run for run in self.runs if run.machine.name == machine.name)
        return [run for run in own if run.machine.born_at == machine.born_at]

    def last_run(self, machine: Machine) -> Run | None:
        """Return the last of `runs_on`."""
        return next(reversed(self.runs_on(machine)), None)

    def runs_of(self, deployment: Deployment) -> list[Run]:
        """Return the runs of a deployment on all machines."""
        return [run for run in self.runs if run.deployment is deployment]

    def commands_of(self, deployment: Deployment) -> list[Command]:
        """Return the command that began a deployment, and those that used its ID again."""
        return [one for one in self.commands if one.deployment is deployment]
