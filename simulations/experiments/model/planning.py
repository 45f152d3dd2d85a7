"""Capacity planning figures and plots from the model."""

from dataclasses import dataclass, replace
from math import ceil, inf
from statistics import fmean
lazy from collections.abc import Callable, Sequence

import numpy as np

from simulations.experiments.model.agreement import event
from simulations.experiments.model.detection import detect, probe_failure
from simulations.experiments.model.spread import quantile, spread
from simulations.reports.scenario import Curve, Lines
from simulations.reports.units import unit_of
lazy from simulations.experiments.model.spread import Floats, Pool

__all__ = ["DEATH_IN_FIGURES", "KILLED", "OURS", "SILENT", "TICKS", "Expected", "plan", "plots"]

OURS, TICKS = "at once", "at memberlist's ticks"
"""The two dissemination modes: with and without `Config.eager`."""
KILLED, SILENT = "killed process", "dead machine"
"""The two kinds of death. The machine of a killed process refuses connections; a dead one is silent."""
DEATH_IN_FIGURES = {OURS: KILLED, TICKS: SILENT}
"""The kind of death in each mode's `Expected.figures`: the fastest case, and the slowest."""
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
class Outcome:
    """The result of one experiment.

    Attributes:
        figures: values by name, with times in seconds.
        known_at: seconds until each percentile in `CURVE` knew of the event or the death.
    """

    figures: dict[str, float]
    known_at: list[float]


@dataclass(frozen=True)
class Expected:
    """Predictions for each of the modes `OURS` and `TICKS`.

    Attributes:
        events: by mode.
        deaths: by kind of death, and then by mode.
        suspected_per_hour: how often loss makes a living member suspect, in the whole pool.
    """

    events: dict[str, Outcome]
    deaths: dict[str, dict[str, Outcome]]
    suspected_per_hour: float

    @property
    def figures(self) -> dict[str, dict[str, float]]:
        """All values of each mode by name, for the death that `DEATH_IN_FIGURES` names."""
        return {
            rules: {
                **self.events[rules].figures,
                **self.deaths[kind][rules].figures,
                "living members suspected in the pool, per hour": self.suspected_per_hour,
            }
            for rules, kind in DEATH_IN_FIGURES.items()
        }


def plan(
    pool: Pool, seeds: Sequence[int], *, on_progress: Callable[[str], object] = lambda _step: None
) -> Expected:
    """Run every experiment in both modes and average over `seeds`.

    The pool's own `Config.eager` is ignored. `on_progress` receives progress messages.
    """
    events: dict[str, Outcome] = {}
    deaths: dict[str, dict[str, Outcome]] = {KILLED: {}, SILENT: {}}
    for rules in (OURS, TICKS):
        ruled = replace(pool, config=pool.config.replace(eager=rules == OURS))
        events[rules] = _mean([_event(ruled, rules, seed, on_progress) for seed in seeds])
        for kind, modes in deaths.items():
            modes[rules] = _mean([_death(ruled, rules, kind, seed, on_progress) for seed in seeds])
    probes_per_second = pool.members / pool.config.probe_interval
    return Expected(events, deaths, 3600 * probe_failure(pool) * probes_per_second)


def _mean(runs: Sequence[Outcome]) -> Outcome:
    return Outcome(
        {name: fmean(run.figures[name] for run in runs) for name in runs[0].figures},
        [fmean(times) for times in zip(*(run.known_at for run in runs), strict=True)],
    )


def _event(pool: Pool, rules: str, seed: int, on_progress: Callable[[str], object]) -> Outcome:
    fired = spread(
        pool,
        event(pool),
        np.random.default_rng((seed, 1)),
        to_the_last_copy=True,
        on_progress=lambda step: on_progress(f"{rules}, seed {seed}: event, {step}"),
    )
    figures = {
        **_shares("event known to", fired.known_at),
        "event not told, members": float(np.isinf(fired.known_at).sum()),
        "event, packets per member": fired.packets / pool.members,
        "event, copies per member": fired.copies / pool.members,
    }
    return Outcome(figures, _curve(fired.known_at))


def _death(
    pool: Pool, rules: str, kind: str, seed: int, on_progress: Callable[[str], object]
) -> Outcome:
    # Use the same seed for all deaths, so that the first probe happens at the same time.
    death = detect(
        pool,
        np.random.default_rng((seed, 2)),
        refused=kind == KILLED,
        on_progress=lambda step: on_progress(f"{rules}, seed {seed}: {kind}, {step}"),
    )
    figures = {
        "death first suspected after, s": death.suspected_at,
        **_shares("death known to", death.failed_at),
        "death, packets per member until all knew": death.packets / pool.members,
    }
    return Outcome(figures, _curve(death.failed_at))


def _curve(times: Floats) -> list[float]:
    ordered = np.sort(times)
    return [float(ordered[ceil(share / 100 * len(ordered)) - 1]) for share in CURVE]


def _shares(what: str, times: Floats) -> dict[str, float]:
    return {f"{what} {name} after, s": quantile(times, share) for name, share in SHARES.items()}


def plots(pool: Pool, expected: Expected, seeds: int) -> list[Lines]:
    """The share of the members that know of an event, and of a death, over time."""
    events = {f"news leaves {rules}": one.known_at for rules, one in expected.events.items()}
    deaths = {
        f"{kind}, news leaves {rules}": one.known_at
        for kind, modes in expected.deaths.items()
        for rules, one in modes.items()
    }
    found = []
    for what, title, start, curves in (
        ("event", "a user event", "it was fired", events),
        ("death", "the death of a member", "it died", deaths),
    ):
        times = [time for curve in curves.values() for time in curve if 0 < time < inf]
        least, most = min(times, default=1.0), max(times, default=1.0)
        unit, factor = unit_of([most])
        unit_name = "milliseconds" if unit == "ms" else "seconds"
        found.append(
            Lines(
                what,
                f"How soon {title} is known in a pool of {pool.members:,}",
                f"{unit_name} since {start}",
                "share of the members that know, %",
                [_steps(label, curve, factor, most) for label, curve in curves.items()],
                log_x=most > WIDE * least,
                note=f"n = {seeds} run{'s' * (seeds > 1)} of the model each, {pool.loss:.1%} loss",
            )
        )
    return found


def _steps(label: str, times: Sequence[float], factor: float, most: float) -> Curve:
    """Return one curve up to just past `most` seconds, with times scaled by `factor`."""
    known = [(factor * t, share) for t, share in zip(times, CURVE, strict=True) if t < inf]
    end = (1.05 * factor * most, max((share for _, share in known), default=0.0))
    return Curve(label, [(0.0, 0.0), *known, end], marks=False, steps=True)
