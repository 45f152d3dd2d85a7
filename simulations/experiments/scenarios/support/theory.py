"""Theoretical predictions to plot next to the measurements.

Sources: SWIM (Das, Gupta, Motivala; DSN 2002), Pittel, "On spreading a rumor" (SIAM J. Appl. Math.
47, 1987), and memberlist's formulas. Times are in the caller's unit, usually periods.
"""

from math import ceil, e, log, log2

__all__ = [
    "FIRST_DETECTION_PERIODS",
    "earliest_of",
    "first_ping_periods",
    "probe_failure",
    "push_pull_bytes",
    "rumor_rounds",
]

FIRST_DETECTION_PERIODS = e / (e - 1)
"""SWIM, section 3.1: expected periods until some member detects a crash.

It counts whole periods that all members share, from a crash just before one begins to the end of the
first with a failed probe. A crash just after the pings of a period costs one more, so the scenarios
take this plus 1 as their upper bound. docs/reference/papers.md derives the mean of our members.
"""


def first_ping_periods(nodes: int) -> float:
    """Return `FIRST_DETECTION_PERIODS` for a pool of this size, with random targets."""
    others = nodes - 1
    return 1 / (1 - (1 - 1 / others) ** others) if others > 1 else 1.0


def rumor_rounds(nodes: int, fanout: int) -> float:
    """Return the rounds to reach all nodes if each informed node sends `fanout` copies per round.

    The first term is growth by a factor of fanout + 1. The second covers the last nodes, missed by
    chance. A fanout of one gives Pittel's log2 n + ln n.
    """
    return log(nodes) / log(fanout + 1) + log(nodes) / fanout


def probe_failure(loss: float, helpers: int, *, tcp: bool = False) -> float:
    """Return the probability that a probe of a healthy member fails under independent loss.

    A direct probe needs two packets, and a probe through each of the `helpers` needs four. A TCP
    ping is assumed to succeed, because TCP retransmits.
    """
    passes = 1 - loss
    return 0.0 if tcp else (1 - passes**2) * (1 - passes**4) ** helpers


def earliest_of(many: int, interval: float) -> float:
    """Expected wait for the first of many timers with one interval and independent phases."""
    return interval / (many + 1)


def push_pull_bytes(nodes: int, state_bytes: float, interval: float) -> float:
    """Bytes per second that full state exchanges cost one member.

    Per `interval`, a member starts one exchange and answers one, sending `state_bytes` per member
    in each. Above 32 members, memberlist stretches the interval.
    """
    stretch = ceil(log2(nodes) - log2(32)) + 1 if nodes > 32 else 1
    return 2 * nodes * state_bytes / (interval * stretch)
