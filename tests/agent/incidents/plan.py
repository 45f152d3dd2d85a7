"""The pool and the faults that follow from a seed. Pure."""

from dataclasses import dataclass, replace
from enum import StrEnum
from random import Random
lazy from collections.abc import Sequence

__all__ = [
    "CHECKS",
    "CHECK_INTERVAL",
    "CUTS",
    "DAYS",
    "MIN_SIZE",
    "Care",
    "Ending",
    "Failure",
    "Fault",
    "Kind",
    "Pattern",
    "Plan",
    "SlowBoot",
    "Twist",
    "draw",
    "with_applications",
    "with_days",
    "with_five_checks",
    "with_recurrence",
    "with_slow_boots",
]

MIN_SIZE = 5
MAX_SIZE = 9
_LENGTHS = (1, 12), (12, 40), (45, 90), (45, 90)
"""Ranges of seconds: hardly noticed, over while it is being told, and lasting."""
CHECKS = "web", "queue", "backup", "cache", "disk"
"""The applications that a member can have, by the names of their checks."""
CHECK_INTERVAL = 3.0
DAYS = 1, 2, 4, 4, 10, 40, 365
"""How many days pass at a time. Periods of the agent end after 1, 3, 6 and 30."""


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


class Pattern(StrEnum):
    """How an application fails. Blips are too short to be told, and too far apart to add up."""

    DEATH = "death"
    CRASH_LOOP = "crash loop"
    BLIPS = "blips"


class Care(StrEnum):
    """When the first member of a `Failure` is in maintenance."""

    NONE = "none"
    THROUGHOUT = "maintenance throughout"
    AT_FIRST = "maintenance at first"
    HOLD = "a hold midway"


CUTS = frozenset({Kind.CABLE, Kind.FIREWALL, Kind.SPLIT, Kind.SWITCH, Kind.LONE_START})
_REAPED = frozenset({Kind.KILL, Kind.POWER, Kind.RACK, Kind.BLACKOUT, Kind.CRASH_LOOP})
_REMOVED = _REAPED | {Kind.STOP, Kind.SHUTDOWN}
_WITH_GRACE = frozenset(
    {Kind.STOP, Kind.MAINTENANCE, Kind.BLACKOUT, Kind.SHUTDOWN, Kind.LONE_START}
)
"""These are told only after a grace period."""
_MAY_LAST_DAYS = frozenset({Kind.KILL, Kind.POWER, Kind.RACK, Kind.PAUSE, Kind.FIREWALL})


@dataclass(frozen=True, slots=True)
class Failure:
    """One application fails on some members, within a few seconds. Their agents are not touched.

    Attributes:
        offset: seconds from the beginning of its fault to its own. It may be negative.
    """

    pattern: Pattern
    members: tuple[str, ...]
    check: str
    offset: float
    seconds: float
    care: Care = Care.NONE


@dataclass(frozen=True, slots=True)
class SlowBoot:
    """A member's agent starts before its clock is corrected, the first time that a fault starts it.

    Attributes:
        behind: in seconds. With `None`, the clock has stood still since the fault began.
        corrected_after: seconds from the start, but at most until the end of the calm.
    """

    member: str
    behind: float | None
    corrected_after: float


@dataclass(frozen=True, slots=True)
class Fault:
    """One fault.

    Attributes:
        members: the victims. Of a cut, the smaller side; after a restart of all, who stays off.
        seconds: its length, unless it ends by reaping.
        is_muted: the members cannot reach the receiver while they are cut off.
        failures: what applications do around it. No two are about one application of one member.
        days_before: pass in the calm before it.
        days_off: pass while the whole pool is off.
        days_down: pass before the repair, while only the members are down or cut off.
    """

    kind: Kind
    members: tuple[str, ...]
    seconds: float
    ending: Ending = Ending.RETURNED
    twist: Twist = Twist.NONE
    is_muted: bool = False
    failures: tuple[Failure, ...] = ()
    days_before: float = 0
    days_off: float = 0
    days_down: float = 0
    slow_boots: tuple[SlowBoot, ...] = ()


@dataclass(frozen=True, slots=True)
class Plan:
    """One run.

    Attributes:
        expects_back: every agent has the setting ``expect_back``.
        report_delay: their ``report_checks``. Without it, the members have no applications.
        checks: the applications of each member.
    """

    seed: int
    names: tuple[str, ...]
    faults: tuple[Fault, ...]
    server: str | None = None
    expects_back: bool = False
    report_delay: float = 0.0
    checks: tuple[str, ...] = CHECKS[:2]


def draw(seed: int, kinds: Sequence[Kind], count: int, size: int | None = None) -> Plan:
    """Return a plan with `count` faults. A smaller count gives the first faults of a larger one."""
    rng = Random(f"plan {seed}")
    drawn_size = rng.randint(MIN_SIZE, MAX_SIZE)
    names = tuple(sorted(f"m{number}" for number in range(size or drawn_size)))
    server = rng.choice(names) if rng.random() < 0.3 else None
    expects_back = rng.random() < 0.5
    faults = tuple(_fault(rng, rng.choice(kinds), names) for _ in range(count))
    return Plan(seed, names, faults, server, expects_back)


def with_applications(plan: Plan) -> Plan:
    """Return the plan with the same faults, and with applications that fail around each."""
    rng = Random(f"applications {plan.seed}")
    plan = replace(plan, report_delay=rng.choice((20.0, 30.0, 30.0, 60.0)))
    faults = (replace(one, failures=_failures(rng, plan, one)) for one in plan.faults)
    return replace(plan, faults=tuple(faults))


def with_days(plan: Plan) -> Plan:
    """Return the plan with the same faults, and with days that pass before and during them."""
    rng = Random(f"days {plan.seed}")
    return replace(plan, faults=tuple(_with_days(rng, fault) for fault in plan.faults))


def with_five_checks(plan: Plan) -> Plan:
    """Return the plan with the same faults. Around each, five checks of one member fail in turn."""
    rng = Random(f"five checks {plan.seed}")
    plan = replace(plan, report_delay=rng.choice((20.0, 30.0)), checks=CHECKS)
    faults = (replace(one, failures=_deaths_in_turn(rng, plan, one)) for one in plan.faults)
    return replace(plan, faults=tuple(faults))


def with_recurrence(plan: Plan) -> Plan:
    """Return the plan with all faults of the kind of its first, so that incident IDs recur."""
    rng = Random(f"recurrence {plan.seed}")
    faults = (_recurrence(rng, plan.faults[0], plan.names) for _ in plan.faults)
    return replace(plan, faults=tuple(faults))


def with_slow_boots(plan: Plan) -> Plan:
    """Return the plan with the same faults, in which some machines boot with a slow clock."""
    rng = Random(f"slow boots {plan.seed}")
    faults = (replace(one, slow_boots=_slow_boots(rng, plan, one)) for one in plan.faults)
    return replace(plan, faults=tuple(faults))


def _recurrence(rng: Random, first: Fault, names: tuple[str, ...]) -> Fault:
    """All power cuts share an ID, whoever stays off. Other IDs recur only with their members."""
    fault = _fault(rng, first.kind, names)
    if rng.random() < 0.85:  # only a fault that must be told can lose its alarm
        fault = replace(fault, seconds=max(fault.seconds, 110 if fault.kind in _WITH_GRACE else 50))
    if first.members and first.kind is not Kind.BLACKOUT:
        return replace(fault, members=first.members)
    return fault if fault.members else replace(fault, members=(rng.choice(names),))


def _slow_boots(rng: Random, plan: Plan, fault: Fault) -> tuple[SlowBoot, ...]:
    others = rng.sample(plan.names, rng.choice((1, 1, 2, len(plan.names))))
    victims = [name for name in fault.members if rng.random() < 0.7]
    return tuple(
        SlowBoot(name, rng.choice((None, None, 300, 3600, 3600)), rng.choice((10, 60, 600)))
        for name in sorted({*others, *victims})
    )


def _deaths_in_turn(rng: Random, plan: Plan, fault: Fault) -> tuple[Failure, ...]:
    """Most are too far apart to share a message. All are down together, and recover in any order."""
    member = rng.choice(rng.choice((fault.members or plan.names, plan.names)))
    starts = [rng.randint(-300, 0)]
    for _ in CHECKS[1:]:
        starts.append(starts[-1] + rng.randint(5, 45))
    last_due = starts[-1] + plan.report_delay
    return tuple(
        Failure(Pattern.DEATH, (member,), check, start, last_due + rng.randint(30, 130) - start)
        for check, start in zip(CHECKS, starts, strict=True)
    )


def _with_days(rng: Random, fault: Fault) -> Fault:
    fault = replace(fault, days_before=rng.choice(DAYS))
    if fault.kind in {Kind.BLACKOUT, Kind.SHUTDOWN}:
        # After six days, agents no longer wait for a member that stays off.
        fault = replace(fault, days_off=rng.choice((1, 2, 4) if fault.members else DAYS))
    if fault.ending is not Ending.RETURNED:
        return replace(fault, days_down=rng.choice(DAYS))
    if fault.kind in _MAY_LAST_DAYS and fault.seconds >= _LENGTHS[-1][0]:
        return replace(fault, days_down=rng.choice((1, 2)))  # told before, and not yet reaped
    return fault


def _failures(rng: Random, plan: Plan, fault: Fault) -> tuple[Failure, ...]:
    first = _failure(rng, plan, fault, CHECKS[0], rng.choice(fault.members or plan.names))
    if rng.random() < 0.5:
        return (first,)
    second = _failure(rng, plan, fault, CHECKS[1], first.members[0])
    return first, replace(second, care=Care.NONE)  # two would end each other's maintenance


def _failure(rng: Random, plan: Plan, fault: Fault, check: str, likely: str) -> Failure:
    """Draw a failure that mostly includes the member `likely`, so that troubles meet."""
    names = rng.sample(plan.names, len(plan.names))
    if rng.random() < 0.6:
        names.remove(likely)
        names.insert(0, likely)
    members = tuple(names[: rng.choice((1, 1, 1, 2, 2, 3, len(names)))])
    pattern = rng.choice([Pattern.DEATH] * 4 + [Pattern.CRASH_LOOP] * 2 + [Pattern.BLIPS])
    # The fault begins after the message, while it is being made, or before the failure.
    offset = rng.uniform(*rng.choice(((-100, -70), (-25, 0), (-plan.report_delay, 60))))
    seconds = rng.uniform(*rng.choice(((0, 70), (70, 140), (140, 260))))
    # A hold would excuse a victim of the fault too. The fault `maintenance` does that on purpose.
    cares = [Care.NONE] if members[0] in fault.members else [Care.NONE, *Care]
    delay = plan.report_delay
    return Failure(
        pattern,
        members,
        check,
        round(offset - delay, 1),
        round(seconds + delay, 1),
        rng.choice(cares),
    )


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
    if kind in _WITH_GRACE:
        seconds *= 1.8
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
