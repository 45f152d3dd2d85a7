"""What people, machines, handlers and checks really did. Pure. Times are virtual seconds."""

import re
from collections import defaultdict
from dataclasses import dataclass, field, replace
from enum import StrEnum
from math import inf
from typing import Any, Literal, NamedTuple

from tests.agent.deployments.versions import crashes_after
from tests.agent.incidents.record import DAY, REAPED_AFTER, Status

__all__ = [
    "ANCHOR", "EVENT", "NEWS_TIME", "SAVE_TIME", "VERDICT_TIME", "Check", "Command", "Deployment",
    "Flags", "Handler", "Health", "History", "Machine", "Reading", "Run", "Silence",
]  # fmt: skip

EVENT = "deploy"
ANCHOR = "m0"
"""It keeps its files and runs in each calm, because events survive only as long as one disk does."""
NEWS_TIME = 5.0
"""Seconds in which a whole network spreads a join, a leave or a tag."""
SAVE_TIME = 0.2
"""Seconds in which a kill may lose what an agent is storing, such as the outcome of a run."""
VERDICT_TIME = 30.0
"""Seconds in which every agent learns of a death, beyond any ``silence_grace``."""

Handler = Literal["latest", "user", "none"]
Check = Literal["script", "ttl", "none"]


class Health(StrEnum):
    """What a check has last told its agent."""

    PASSING = "passing"
    CRITICAL = "critical"
    UNKNOWN = "unknown"  # it has had no result since its start
    REMOVED = "removed"
    NO_CHECK = "no check"  # since the agent's start


class Reading(NamedTuple):
    """A change of a machine's `Health`."""

    at: float
    health: Health


@dataclass(frozen=True, slots=True)
class Machine:
    """The state of a machine, from `since` until its next change.

    Attributes:
        app: the value of its tag ``app``.
        configured_app: that of its configuration, if a command has changed the tag.
        check_interval: seconds between two runs of its check.
        born_at: when it got its empty disk.
        stays_off: a calm does not start it.
        is_retired: somebody has told the pool that it is gone for good.
    """

    name: str
    app: str = "web"
    handler: Handler = "latest"
    check_interval: float = 2.0
    check: Check = "script"
    status: Status = Status.LEFT
    in_maintenance: bool = False
    stays_off: bool = False
    is_retired: bool = False
    born_at: float = 0.0
    since: float = 0.0
    configured_app: str = ""

    def matches(self, selector: str) -> bool:
        """Whether a selector chooses it: an app, a name, a pattern with ``^``, or empty for all."""
        if selector.startswith("^"):
            return re.search(selector, self.name) is not None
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
        may_be_retained: a person has asked for that, or it may return to a retained version.
    """

    id: str
    flags: Flags
    agent: str
    began_at: float
    ltime: int = 0
    addressed: set[str] = field(default_factory=set)
    is_finished: bool = False
    is_in_doubt: bool = False
    may_be_retained: bool = False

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

    Attributes:
        is_unchanged: it repeats the first command, as a CI system does, whatever that has printed.
        retries_failed: it has ``-retry-failed``.
        advised_limit: the ``-max-failures`` of the command that it printed for a resume.
        is_retained: its own claim, like the `lines` that it printed and its result's `warnings`.
        sent_at: when it began the turn of each member that had answered.
        finished_at: when it first announced the end of its rollout.
    """

    deployment: Deployment
    flags: Flags
    agent: str
    began_at: float
    is_unchanged: bool = False
    retries_failed: bool = False
    ended_at: float = inf
    status: int | None = None
    advised_limit: int = 0
    is_retained: bool = False
    lines: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    sent_at: dict[str, float] = field(default_factory=dict)
    finished_at: float = inf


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
    has_date: bool = True


@dataclass(slots=True)
class Silence:
    """A pause of a machine, within the grace. Its `Machine` stays up, and owes what it owed."""

    name: str
    began_at: float
    ended_at: float


class History:
    """The truth of one story. Each list is in the order of time.

    Attributes:
        grace: the ``silence_grace`` of all agents, or 0.
        states: all that each machine has had.
        readings: those of each machine's check.
        outage_ends: when the last outage of a machine's application was due to end.
        damaged: for each machine, the times at which its disk turned out to lack something.
        moved_at: when a machine last got a key that its files did not know.
        calms: when all running agents had been in contact for a while.
        cuts: when news stopped spreading, as in a partition. Each counts until the next calm.
        silences: the pauses. The end of one that still lasts is in the future.
    """

    def __init__(self, grace: float = 0.0) -> None:
        self.grace = grace
        self.states: dict[str, list[Machine]] = defaultdict(list)
        self.deployments: list[Deployment] = []
        self.commands: list[Command] = []
        self.runs: list[Run] = []
        self.readings: dict[str, list[Reading]] = defaultdict(list)
        self.outage_ends: dict[str, float] = {}
        self.damaged: dict[str, list[float]] = defaultdict(list)
        self.moved_at: dict[str, float] = {}
        self.calms: list[float] = []
        self.cuts: list[float] = []
        self.silences: list[Silence] = []

    @property
    def verdict_time(self) -> float:
        """Seconds in which every agent learns of a death."""
        return VERDICT_TIME + self.grace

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

    def absent_since(self, name: str, at: float) -> float:
        """Return when a machine stopped that is not running at some time."""
        since = at
        for state in reversed(self.during(name, 0.0, at)):
            if state.status is Status.UP:
                break
            since = state.since
        return since

    def may_be_forgotten(self, machine: Machine, at: float) -> bool:
        """Whether a machine has been off for so long that the pool need not list it any more."""
        timeout = REAPED_AFTER if machine.status is Status.DEAD else DAY
        return at - self.absent_since(machine.name, at) > timeout

    def healths(self, name: str, start: float, end: float = inf) -> list[Health]:
        """Return what the check of a machine said at any time from `start` to `end`."""
        before = [health for at, health in self.readings[name] if at <= start]
        return before[-1:] + [health for at, health in self.readings[name] if start < at <= end]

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

    def paused(self, start: float, end: float) -> list[str]:
        """Return the machines that were paused at any time from `start` to `end`."""
        return [one.name for one in self.silences if one.began_at <= end and start < one.ended_at]

    def runs_on(self, machine: Machine) -> list[Run]:
        """Return the runs of a machine with this disk."""
        own = (run for run in self.runs if run.machine.name == machine.name)
        return [run for run in own if run.machine.born_at == machine.born_at]

    def last_run(self, machine: Machine) -> Run | None:
        """Return the last of `runs_on`."""
        return next(reversed(self.runs_on(machine)), None)

    def replaces_loop(self, run: Run) -> bool:
        """Whether the application was in a crash loop when a run began."""
        runs = (one for one in self.runs_on(run.machine) if one.has_succeeded)
        earlier = [one for one in runs if one.ended_at <= run.began_at]
        return any(one.ended_at + crashes_after(one.version) < run.began_at for one in earlier[-1:])

    def runs_of(self, deployment: Deployment) -> list[Run]:
        """Return the runs of a deployment on all machines."""
        return [run for run in self.runs if run.deployment is deployment]

    def limit_of(self, command: Command) -> int:
        """Return the ``-max-failures`` in force: the last one that a command of its rollout gave."""
        commands = self.commands_of(command.deployment)
        given = (one.flags.max_failures for one in commands if one.began_at <= command.began_at)
        return next(filter(None, reversed(list(given))), 0)

    def commands_of(self, deployment: Deployment) -> list[Command]:
        """Return the command that began a deployment, and those that used its ID again."""
        return [one for one in self.commands if one.deployment is deployment]
