"""Capacity planning figures and plots from the model."""

from __future__ import annotations

from dataclasses import dataclass, replace
from math import ceil, inf
from statistics import fmean
from typing import TYPE_CHECKING

import numpy as np

from simulations.experiments.model.agreement import event
from simulations.experiments.model.detection import detect, probe_failure
from simulations.experiments.model.spread import quantile, spread
from simulations.reports.scenario import Curve, Lines
from simulations.reports.units import unit_of

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from simulations.experiments.model.spread import Floats, Pool

__all__ = ["OURS", "TICKS", "Expected", "plan", "plots"]

OURS, TICKS = "at once", "at memberlist's ticks"
"""The two dissemination modes: with and without `Config.eager`."""
SHARES = {
    "1 %": 0.01,
    "10 %": 0.1,
    "50 %": 0.5,
    "90 %": 0.9,
    "99 %": 0.99,
    "99.99 %": 0.9999,
    "all": 1.0,
}
"""The quantiles that are reported."""
CURVE = tuple(share / 2 for share in range(1, 201))
"""The percents of the members at which a curve has a point."""
WIDE = 100.0
"""Times that differ by more than this are shown on a logarithmic axis."""


@dataclass(frozen=True)
class Expected:
    """Predictions for each of the modes `OURS` and `TICKS`.

    Attributes:
        figures: values by name, with times in seconds.
        known_at: seconds until each percentile in `CURVE` knew of the event and of the death.
    """

    figures: dict[str, dict[str, float]]
    known_at: dict[str, dict[str, list[float]]]


def plan(
    pool: Pool, seeds: Sequence[int], *, on_progress: Callable[[str], object] = lambda _step: None
) -> Expected:
    """Run every experiment in both modes and average over `seeds`.

    The pool's own `Config.eager` is ignored. `on_progress` receives progress messages.
    """
    found = Expected({}, {})
    for rules in (OURS, TICKS):
        ruled = replace(pool, config=pool.config.replace(eager=rules == OURS))
        runs = [_one(ruled, rules, seed, on_progress) for seed in seeds]
        found.figures[rules] = {name: fmean(run[name] for run, _ in runs) for name in runs[0][0]}
        found.known_at[rules] = {
            what: [
                fmean(times) for times in zip(*(curves[what] for _, curves in runs), strict=True)
            ]
            for what in runs[0][1]
        }
    return found


def _one(
    pool: Pool, rules: str, seed: int, on_progress: Callable[[str], object]
) -> tuple[dict[str, float], dict[str, list[float]]]:
    members = pool.members
    fired = spread(
        pool,
        event(pool),
        np.random.default_rng((seed, 1)),
        to_the_last_copy=True,
        on_progress=lambda step: on_progress(f"{rules}, seed {seed}: event, {step}"),
    )
    # Use the same seed in both modes, so that the first probe happens at the same time.
    death = detect(
        pool,
        np.random.default_rng((seed, 2)),
        refused=rules == OURS,
        on_progress=lambda step: on_progress(f"{rules}, seed {seed}: {step}"),
    )
    failing = probe_failure(pool)
    probes_per_second = members / pool.config.probe_interval
    figures = {
        **_shares("event known to", fired.known_at),
        "event not told, members": float(np.isinf(fired.known_at).sum()),
        "event, packets per member": fired.packets / members,
        "event, copies per member": fired.copies / members,
        "death first suspected after, s": death.suspected_at,
        **_shares("death known to", death.failed_at),
        "death, packets per member until all knew": death.packets / members,
        "living members suspected in the pool, per hour": 3600 * failing * probes_per_second,
    }
    return figures, {"event": _curve(fired.known_at), "death": _curve(death.failed_at)}


def _curve(times: Floats) -> list[float]:
    ordered = np.sort(times)
    return [float(ordered[ceil(share / 100 * len(ordered)) - 1]) for share in CURVE]


def _shares(what: str, times: Floats) -> dict[str, float]:
    return {f"{what} {name} after, s": quantile(times, share) for name, share in SHARES.items()}


def plots(pool: Pool, expected: Expected, seeds: int) -> list[Lines]:
    """The share of the members that know of an event, and of a death, over time."""
    found = []
    for what, title in (("event", "a user event"), ("death", "the death of a member")):
        curves = {rules: expected.known_at[rules][what] for rules in expected.known_at}
        times = [time for curve in curves.values() for time in curve if 0 < time < inf]
        least, most = min(times, default=1.0), max(times, default=1.0)
        unit, factor = unit_of([most])
        unit_name = "milliseconds" if unit == "ms" else "seconds"
        start = "it was fired" if what == "event" else "it died"
        found.append(
            Lines(
                what,
                f"How soon {title} is known in a pool of {pool.members:,}",
                f"{unit_name} since {start}",
                "share of the members that know, %",
                [_steps(rules, curve, factor, most) for rules, curve in curves.items()],
                log_x=most > WIDE * least,
                note=f"n = {seeds} run{'s' * (seeds > 1)} of the model each, {pool.loss:.1%} loss",
            )
        )
    return found


def _steps(rules: str, times: Sequence[float], factor: float, most: float) -> Curve:
    """Return one mode's curve up to just past `most` seconds, with times scaled by `factor`."""
    known = [(factor * t, share) for t, share in zip(times, CURVE, strict=True) if t < inf]
    end = (1.05 * factor * most, max((share for _, share in known), default=0.0))
    return Curve(f"news leaves {rules}", [(0.0, 0.0), *known, end], marks=False, steps=True)
