"""The pool and the faults that follow from a seed. Pure."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum
from random import Random
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Sequence

__all__ = ["CUTS", "MIN_SIZE", "Ending", "Fault", "Kind", "Plan", "Twist", "draw"]

MIN_SIZE = 5
MAX_SIZE = 9
_LENGTHS = (1, 12), (12, 40), (45, 90), (45, 90)
"""Ranges of seconds: hardly noticed, over while it is being told, and lasting."""


class Kind(StrEnum):
    """A fault. tests/RULES.md describes each."""

    KILL = "kill"
    POWER = "power"
    PAUSE = "pause"
    RACK = "rack"
    CRASH_LOOP = "crash-loop"
    CABLE = "cable"
    FIREWALL = "firewall"
    SPLIT = "split"
    SWITCH = "switch"
    LINK = "link"
    LOSS = "loss"
    ROLLING = "rolling"
    STOP = "stop"
    MAINTENANCE = "maintenance"
    BLACKOUT = "blackout"
    SHUTDOWN = "shutdown"
    LONE_START = "lone-start"


class Ending(StrEnum):
    """How a fault ends, in the words of a message: by repair, force-leave or reaping."""

    RETURNED = "returned"
    REMOVED = "removed"
    GIVEN_UP = "given up"


class Twist(StrEnum):
    """What else happens during a fault."""

    NONE = "none"
    RESTART = "observer restarts"
    CLOCK = "one clock is set"
    CLOCKS = "all clocks are set"


CUTS = frozenset({Kind.CABLE, Kind.FIREWALL, Kind.SPLIT, Kind.SWITCH, Kind.LONE_START})
_REAPED = frozenset({Kind.KILL, Kind.POWER, Kind.RACK, Kind.BLACKOUT, Kind.CRASH_LOOP})
_REMOVED = _REAPED | {Kind.STOP, Kind.SHUTDOWN}


@dataclass(frozen=True, slots=True)
class Fault:
    """One fault.

    Attributes:
        members: the victims. Of a cut, the smaller side; after a restart of all, who stays off.
        seconds: its length, unless it ends by reaping.
        is_muted: the members cannot reach the receiver while they are cut off.
    """

    kind: Kind
    members: tuple[str, ...]
    seconds: float
    ending: Ending = Ending.RETURNED
    twist: Twist = Twist.NONE
    is_muted: bool = False


@dataclass(frozen=True, slots=True)
class Plan:
    """One run. With `expects_back`, every agent has the setting ``expect_back``."""

    seed: int
    names: tuple[str, ...]
    faults: tuple[Fault, ...]
    server: str | None = None
    expects_back: bool = False


def draw(seed: int, kinds: Sequence[Kind], count: int, size: int | None = None) -> Plan:
    """Return a plan with `count` faults. A smaller count gives the first faults of a larger one."""
    rng = Random(f"plan {seed}")
    drawn_size = rng.randint(MIN_SIZE, MAX_SIZE)
    names = tuple(sorted(f"m{number}" for number in range(size or drawn_size)))
    server = rng.choice(names) if rng.random() < 0.3 else None
    expects_back = rng.random() < 0.5
    faults = tuple(_fault(rng, rng.choice(kinds), names) for _ in range(count))
    return Plan(seed, names, faults, server, expects_back)


def _fault(rng: Random, kind: Kind, names: tuple[str, ...]) -> Fault:
    members = tuple(sorted(_victims(rng, kind, names)))
    endings = [Ending.RETURNED] * 4
    if members and kind in _REMOVED:
        endings += [Ending.REMOVED] * 2
    if members and kind in _REAPED:
        endings.append(Ending.GIVEN_UP)
    ending = rng.choice(endings)
    # An operator removes a member only after the pool has noticed that it is gone.
    seconds = rng.uniform(*rng.choice(_LENGTHS if ending is Ending.RETURNED else _LENGTHS[2:]))
    if kind in {Kind.STOP, Kind.MAINTENANCE, Kind.BLACKOUT, Kind.SHUTDOWN, Kind.LONE_START}:
        seconds *= 1.8  # these are told only after a grace period
    twists = [Twist.NONE] * 5 + [Twist.CLOCK, Twist.CLOCKS]
    # A leave that nobody hears is a failure, and the observer would no longer be untouched.
    if kind not in {Kind.SWITCH, Kind.LOSS, Kind.ROLLING}:
        twists += [Twist.RESTART] * 2
    may_be_muted = kind in {Kind.SPLIT, Kind.LONE_START}
    is_muted = kind in {Kind.CABLE, Kind.SWITCH} or (may_be_muted and rng.random() < 0.5)
    return Fault(kind, members, round(seconds, 1), ending, rng.choice(twists), is_muted)


def _victims(rng: Random, kind: Kind, names: tuple[str, ...]) -> Sequence[str]:
    match kind:
        case Kind.SWITCH | Kind.LOSS | Kind.ROLLING:
            return names
        case Kind.BLACKOUT | Kind.SHUTDOWN:
            return rng.sample(names, rng.choice((0, 1, 1)))
        case Kind.LINK:
            return rng.sample(names, 2)
        case Kind.RACK:
            return rng.sample(names, rng.randint(2, (len(names) - 1) // 2))
        case Kind.SPLIT:
            count = rng.randint(2, len(names) // 2)
            # Of two halves, the one without the first name counts as the smaller.
            return rng.sample(names[1:] if 2 * count == len(names) else names, count)
        case _:
            return [rng.choice(names)]
