"""What a run of rollouts did and saw. Times are ticks of the handlers' journal."""

import math
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any

lazy from tests.agent.restarts.history import Fault, Run

__all__ = ["ON_PROCESSES", "Command", "Kind", "Record", "Round", "Survey"]


class Kind(StrEnum):
    """What disturbs a round. See "Rollouts" in ``tests/RULES.md``."""

    AWAY = "away"
    BEFORE = "stop-before"
    DURING = "stop-during"
    REBOOT = "reboot"
    OWN_AGENT = "own-agent"
    BAD_UPGRADE = "bad-upgrade"
    ROLLBACK = "rollback"
    RACE = "race"
    KILLED = "killed"
    KILLED_REBOOT = "killed-reboot"
    KILLED_FAILURE = "killed-failure"


ON_PROCESSES = (Kind.DURING, Kind.REBOOT, Kind.BAD_UPGRADE, Kind.KILLED)
"""The kinds in which a signal matters. The others are `stories`."""


@dataclass
class Command:
    """One ``gossip event -batch``. Commands with the same `version` have the same rollout ID."""

    version: str
    agent: str
    batch: int
    max_failures: int
    start: int
    end: float = math.inf
    status: int | None = None
    output: str = ""

    def __str__(self) -> str:
        flags = f"-batch={self.batch} -max-failures={self.max_failures}"
        return f"{self.version} ({flags} at {self.agent})"


@dataclass
class Survey:
    """The exit status and the ``Members`` of ``gossip receipts``, while no handler was at work."""

    agent: str
    at: int
    status: int
    members: dict[str, Any]


@dataclass
class Round:
    """One disturbance. `survey` is taken when all agents are back."""

    kind: Kind
    commands: list[Command] = field(default_factory=list)
    survey: Survey | None = None


@dataclass
class Record:
    """All observations, each kind in the order of its start.

    Attributes:
        runs: each has one event, which is its version.
        stops: from the SIGTERM until the agent is started again.
    """

    selected: tuple[str, ...]
    runs: list[Run] = field(default_factory=list)
    stops: list[Fault] = field(default_factory=list)
    rounds: list[Round] = field(default_factory=list)

    @property
    def commands(self) -> list[Command]:
        """The commands of all rounds."""
        return [command for one in self.rounds for command in one.commands]

    def runs_of(self, version: str) -> list[Run]:
        """Return the runs of one rollout."""
        return [run for run in self.runs if run.events == [version]]

    def stops_in(self, run: Run) -> list[Fault]:
        """Return the stops of a member that began while its handler was at work."""
        stops = (stop for stop in self.stops if stop.member == run.member)
        return [stop for stop in stops if run.start < stop.start < run.end]
