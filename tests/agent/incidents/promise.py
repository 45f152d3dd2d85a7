"""Which violations break the promise of docs/reference/incidents.md, and which have a budget. Pure.

No sender can post exactly once, and each agent groups and dates an outage by its own view. So a
random search only counts repeats and wrong details. Written plans keep every rule.
"""

from math import comb, exp, log
from typing import NamedTuple
lazy from collections.abc import Iterable

from tests.agent.incidents.rules import judge_episode
lazy from tests.agent.incidents.record import Record

__all__ = ["COUNTED", "Tally", "budget", "tally"]

REPEATS = frozenset({"once", "merged", "ended-once", "app-once", "app-ended-once"})
DETAILS = frozenset({"view", "id", "duration", "app-together", "app-check"})
COUNTED = REPEATS | DETAILS
"""One violation of any other rule breaks the promise."""
RATE = 0.01
"""The share of faults that may get a repeat or a wrong detail."""
CHANCE = 0.001
"""How often a search may fail by bad luck, if the true share is `RATE`."""


class Tally(NamedTuple):
    """The number of all faults, and of those with a repeat, with a wrong detail, and with either."""

    faults: int
    repeats: int
    details: int
    either: int

    @property
    def is_over_budget(self) -> bool:
        """Whether chance cannot explain so many."""
        return self.either > budget(self.faults)


def tally(records: Iterable[Record]) -> Tally:
    """Count faults rather than messages, because the messages of one fault go wrong together."""
    broken = [
        {one.rule for one in judge_episode(record.plan, episode)}
        for record in records
        for episode in record.episodes
    ]

    def count(rules: frozenset[str]) -> int:
        return sum(bool(one & rules) for one in broken)

    return Tally(len(broken), count(REPEATS), count(DETAILS), count(COUNTED))


def budget(faults: int) -> int:
    """Return how many faults may get a repeat or a wrong detail: a quantile of the binomial."""
    chance_of_more = 1.0
    for count in range(faults):
        ways = log(comb(faults, count))  # the number itself can overflow a float
        chance_of_more -= exp(ways + count * log(RATE) + (faults - count) * log(1 - RATE))
        if chance_of_more < CHANCE:
            return count
    return faults
