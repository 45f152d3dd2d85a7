"""What the runs of one combination say about one figure.

The interval of the median comes from ranks, so it assumes no distribution. A time that was never
reached ranks above all others. Leaving it out would make a worse pool look faster.

``run`` takes the median of all kills that some node noticed instead, so its "at least" can be
lower.
"""

from dataclasses import dataclass, replace
from functools import cache
from math import fsum, inf, sqrt
from statistics import NormalDist, fmean, median, stdev
lazy from collections.abc import Sequence

__all__ = ["LEAST_RUNS", "Summary", "rank", "summarise", "summarise_share"]

LEAST_RUNS = 6
"""With fewer, even the least and the greatest value miss the median in more than 5 % of sweeps."""


@dataclass(frozen=True)
class Summary:
    """The fields are the columns of ``summary.csv``. Each interval has 95 %, or is None."""

    runs: int
    never: int
    median: float
    low: float | None
    high: float | None
    median_at_least: float
    """The median if each "never" had happened just as its run stopped waiting."""
    mean: float
    mean_low: float | None
    mean_high: float | None
    busy: int


def summarise(values: Sequence[float], at_least: Sequence[float], busy: int) -> Summary:
    """Summarise one or more runs. `at_least` is `values` with the time waited for each infinity."""
    most, least = sorted(values), sorted(at_least)
    low = high = mean_low = mean_high = None
    if k := rank(len(most)):
        # A run that stopped waiting early might have ended among the fastest.
        low, high = least[k - 1] if most[k - 1] < inf else inf, most[-k]
    mean = fmean(most)
    if k and mean < inf:
        error = _student(len(most) - 1) * stdev(most) / sqrt(len(most))
        mean_low, mean_high = max(mean - error, 0.0), mean + error  # no figure is negative
    return Summary(
        runs=len(most),
        never=most.count(inf),
        median=median(most),
        low=low,
        high=high,
        median_at_least=median(least),
        mean=mean,
        mean_low=mean_low,
        mean_high=mean_high,
        busy=busy,
    )


def summarise_share(passed: int, runs: int, busy: int) -> Summary:
    """Summarise runs that count as 1 if they passed, and else as 0. The mean is then their share.

    Its interval is Wilson's. With Student's, ten passes in ten runs would claim certainty.
    """
    values = [1.0] * passed + [0.0] * (runs - passed)
    summary = summarise(values, values, busy)
    if runs < LEAST_RUNS:
        return summary
    z = NormalDist().inv_cdf(0.975)
    centre = (passed + z**2 / 2) / (runs + z**2)
    error = z * sqrt(passed * (runs - passed) / runs + z**2 / 4) / (runs + z**2)
    low = centre - error if passed else 0.0
    high = centre + error if passed < runs else 1.0
    return replace(summary, mean_low=low, mean_high=high)


@cache
def rank(runs: int) -> int:
    """Return the largest k for which the kth values from both ends enclose the median with 95 %.

    The number of runs below the true median is binomial. Return 0 if no k will do.
    """
    k, ways, below = 0, 1, 1
    while 40 * below <= 2**runs:  # 2.5 % on each side
        k += 1
        ways = ways * (runs - k + 1) // k
        below += ways
    return k


def _student(degrees: int) -> float:
    """Return the 97.5 % quantile of Student's t, by its series. From 5 degrees on, it is within 0.2 %."""
    z = NormalDist().inv_cdf(0.975)
    terms = (
        z,
        (z**3 + z) / 4,
        (5 * z**5 + 16 * z**3 + 3 * z) / 96,
        (3 * z**7 + 19 * z**5 + 17 * z**3 - 15 * z) / 384,
    )
    return fsum(term / degrees**power for power, term in enumerate(terms))
