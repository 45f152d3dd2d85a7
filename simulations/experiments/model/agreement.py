"""Compare the model with the exact simulator over many seeds."""

from dataclasses import dataclass
from math import inf, isinf, sqrt
from statistics import median
lazy from collections.abc import Callable, Sequence

import numpy as np

from simulations.experiments.model.detection import detect
from simulations.experiments.model.exact import exact_detection, exact_spread
from simulations.experiments.model.spread import quantile, spread
lazy from simulations.experiments.model.spread import Floats, Pool

__all__ = ["SHARES", "Agreement", "compare_detection", "compare_spread", "event"]

SHARES = (0.5, 0.99, 1.0)
"""The shares of the members whose times are compared."""
ERRORS = 4.0
"""The two medians may differ by this many standard errors, plus `SLACK`."""
SLACK = 0.05
"""The allowance for the model's simplifications, as a fraction of the exact median."""
MOST = 0.4
"""The cap on the total tolerance, as a fraction of the exact median."""
MEDIAN_ERROR = 1.2533
"""The ratio of a median's standard error to a mean's."""
MAD_TO_DEVIATION = 1.4826
"""The ratio of standard deviation to median absolute deviation in a normal distribution."""
MODEL_SEEDS = 4
"""Model runs per simulator run.

Each pool size uses different seeds. Shared randomness, such as the first tick's phase, would look
like a bias.
"""


@dataclass(frozen=True, slots=True)
class Agreement:
    """The median seconds until `share` of the members knew, in the simulator and the model.

    Medians are used because in one pool out of thirty, a member misses all eager copies and waits
    for a tick. The deviations are standard deviations over seeds. `allowed` is the tolerance for
    the difference between the medians.
    """

    what: str
    members: int
    share: float
    exact: float
    exact_deviation: float
    model: float
    model_deviation: float
    allowed: float

    @property
    def holds(self) -> bool:
        """Whether the medians agree within the tolerance."""
        if isinf(self.exact) or isinf(self.model):  # a member was never reached
            return self.model == self.exact
        return abs(self.model - self.exact) <= self.allowed


def compare(
    what: str, members: int, exact: Sequence[Floats], model: Sequence[Floats]
) -> list[Agreement]:
    """Compare the runs of both, one array of times per seed, at each of `SHARES`.

    Raises:
        ValueError: there are fewer than two seeds of one kind, which have no scatter.
    """
    if min(len(exact), len(model)) < 2:
        raise ValueError(f"{len(exact)} and {len(model)} seeds are not at least 2 each")
    rows = []
    for share in SHARES:
        true, modelled = ([quantile(times, share) for times in runs] for runs in (exact, model))
        middles = median(true), median(modelled)
        deviations = _deviation(true), _deviation(modelled)
        # Use the larger deviation: both should be equal, and few seeds may underestimate it.
        error = MEDIAN_ERROR * max(deviations) * sqrt(1 / len(true) + 1 / len(modelled))
        allowed = min(ERRORS * error + SLACK * middles[0], MOST * middles[0])
        rows.append(
            Agreement(
                what, members, share, middles[0], deviations[0], middles[1], deviations[1], allowed
            )
        )
    return rows


def _deviation(values: Sequence[float]) -> float:
    """Estimate the standard deviation robustly from the median absolute deviation."""
    middle = median(values)
    if isinf(middle):
        return 0.0
    return MAD_TO_DEVIATION * median([abs(value - middle) for value in values])


def event(pool: Pool) -> Floats:
    """Return the `sources` array for an event that member 0 fires at time 0."""
    sources = np.full(pool.members, inf)
    sources[0] = 0.0
    return sources


def compare_spread(
    what: str, pool: Pool, seeds: int, *, on_progress: Callable[[str], object] = lambda _step: None
) -> list[Agreement]:
    """Compare the spread of one event over `seeds` runs.

    Times count from the first copy's arrival. The sender's random wait for its tick delays all
    members equally and would mask the differences.
    """
    exact = []
    for seed in range(seeds):
        on_progress(f"{what}, {pool.members} members, seed {seed + 1} of {seeds}")
        exact.append(_since_first_copy(exact_spread(pool, pool.members + seed)))
    model = [
        _since_first_copy(
            spread(pool, event(pool), np.random.default_rng((pool.members, seed))).known_at
        )
        for seed in range(seeds * MODEL_SEEDS)
    ]
    return compare(what, pool.members, exact, model)


def _since_first_copy(times: Floats) -> Floats:
    """Make the times relative to the first delivery to another member."""
    since: Floats = times - np.partition(times, 1)[1]
    return since


def compare_detection(
    what: str, pool: Pool, seeds: int, *, on_progress: Callable[[str], object] = lambda _step: None
) -> list[Agreement]:
    """Compare the detection of one killed process over `seeds` runs."""
    exact = []
    for seed in range(seeds):
        on_progress(f"{what}, {pool.members} members, seed {seed + 1} of {seeds}")
        exact.append(exact_detection(pool, pool.members + seed))
    model = [
        detect(pool, np.random.default_rng((pool.members, seed))).failed_at
        for seed in range(seeds * MODEL_SEEDS)
    ]
    return compare(what, pool.members, exact, model)
