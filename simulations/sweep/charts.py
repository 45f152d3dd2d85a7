"""Arrange one figure of a sweep as a plot.

The first key with numbers runs along the axis, or else the first key. The next key gets the colours,
and any further keys get panels. Real agents stand beside virtual time, with marks of their own.
"""

import re
from itertools import product
from math import inf
from typing import Any

from simulations.cluster.results.samples import Kind
from simulations.plans.steps import PlanError, parse_seconds
from simulations.reports.estimates import EstimatePlot, Panel, Point, Series
from simulations.reports.text import shortened
from simulations.sweep.results import EVENT, SHARE, counted
from simulations.sweep.summary import LEAST_RUNS
from simulations.sweep.task import DRIVERS, PROCESSES, WHERE
from simulations.sweep.values import text_of
lazy from simulations.sweep.grid import Grid
lazy from simulations.sweep.reading import Reading
lazy from simulations.sweep.results import Cell, Results

__all__ = ["Arrangement"]

MAX_PANELS = 12
MAX_COLOURS = 16
MAX_ROWS = 100
"""Of a plot whose key has words: the values, times the series, times the panels."""
MAX_LABEL = 90
MAX_DOTS = 200
_MISSING = {EVENT: "deliveries_missing", "kill_all_s": "detections_missing"}
"""For a median time, the count of the losses that it can hide."""
_PLAN_KEYS = {"nodes": "number of nodes", "seconds": "duration of the plan", "protocol": "protocol"}
_STEP_FIELDS = {
    "at": "time of the {do}",
    "seconds": "duration of the {do}",
    "delay": "delay",
    "jitter": "jitter",
    "rate": "{do} rate",
}
_SECONDS = re.compile(
    r"(.*[._])?(at|seconds|delay|jitter|within|throughout|interval|timeout|grace|time|from|until)"
)
"""The keys whose numbers are seconds."""


class Arrangement:
    """The role of each key in the plots of one sweep.

    Attributes:
        obstacle: why no plot could be read, or an empty string.
    """

    def __init__(self, grid: Grid) -> None:
        self._grid = grid
        keys = [key for key, values in grid.vary.items() if len(values) > 1]
        self._fixed = [key for key in grid.vary if key not in keys]
        keys.sort(key=lambda key: _numbers(grid.vary[key]) is None)
        self._along, self._coloured, self._panelled = keys[:1], keys[1:2], keys[2:]
        self._numbers = _numbers(grid.vary[keys[0]]) if keys else None
        panels, colours = len(self._settings(self._panelled)), len(self._settings(self._coloured))
        self.obstacle = ""
        if panels > MAX_PANELS or colours > MAX_COLOURS:
            self.obstacle = (
                f"a plot has at most {MAX_COLOURS} values of its second key, "
                f"and {MAX_PANELS} combinations of further keys"
            )
        elif self._numbers is None and len(grid.combinations) > MAX_ROWS:
            self.obstacle = f"a plot of words has at most {MAX_ROWS} combinations"

    def plot(self, reading: Reading, results: Results) -> EstimatePlot:
        """Return the plot of a figure that applies to some run."""
        drivers = list(dict.fromkeys(cell.combination.on for cell in reading.cells))
        if self._along:
            key = _title_of(self._along[0], self._grid)
            ticks = [_tick(value) for (value,) in self._settings(self._along)]
        else:
            key, ticks = "", [DRIVERS[on] for on in drivers]
        panels = [
            Panel(self._label(self._panelled, setting), self._series(reading, drivers, setting))
            for setting in self._settings(self._panelled)
        ]
        note = self._note(reading, drivers, results.missing + results.unmeasured)
        title, figure = reading.title, _axis_of(reading)
        whole = reading.factor if reading.figure is SHARE else None
        return EstimatePlot(title, note, key, figure, ticks, self._numbers, panels, whole)

    def _series(self, reading: Reading, drivers: list[str], panel: tuple[str, ...]) -> list[Series]:
        cells = [cell for cell in reading.cells if _setting_of(cell, self._panelled) == panel]
        if not self._along:
            points = [self._point(reading, cell, row) for row, cell in enumerate(cells)]
            return [Series("", 0, 0, points)]
        ticks = {setting: tick for tick, setting in enumerate(self._settings(self._along))}
        series = []
        for (colour, setting), on in product(enumerate(self._settings(self._coloured)), drivers):
            points = [
                self._point(reading, cell, ticks[_setting_of(cell, self._along)])
                for cell in cells
                if cell.combination.on == on and _setting_of(cell, self._coloured) == setting
            ]
            names = [self._label(self._coloured, setting)]
            if len(drivers) > 1:
                names.append(DRIVERS[on])
            mark = int(on == PROCESSES and len(drivers) > 1)
            label = ", ".join(filter(None, names))
            series.append(Series(label, colour if self._coloured else mark, mark, points))
        return series

    def _point(self, reading: Reading, cell: Cell, tick: int) -> Point:
        summary = cell.summaries[reading.figure.name]
        dots = []
        if 1 < summary.runs < LEAST_RUNS or (not self._along and 1 < summary.runs <= MAX_DOTS):
            dots = [reading.factor * one for one in cell.values(reading.figure.name) if one < inf]
        return Point(
            tick,
            reading.value(summary),
            reading.interval(summary),
            summary.runs,
            is_bound=reading.is_bound(summary),
            never=summary.never,
            is_busy=summary.busy > 0,
            dots=dots,
            text=reading.value_text(summary) + reading.suffix,
            lacks_deliveries=reading.figure.name == EVENT and any(cell.values(_MISSING[EVENT])),
        )

    def _note(self, reading: Reading, drivers: list[str], lacking: int) -> str:
        """Say what a reader needs who sees only this plot."""
        summaries = [cell.summaries[reading.figure.name] for cell in reading.cells]
        sentences = [_statistic_of(reading, drivers), self._plan_text()]
        if self._numbers and any(summary.never for summary in summaries):
            sentences.append("The top counts the runs in which it never happened.")
        if reading.figure.name == EVENT and any(cell.has_slow_api for cell in reading.cells):
            sentences.append("On real agents, this includes the time of their HTTP API.")
        missing = _MISSING.get(reading.figure.name)
        if missing and any(any(cell.values(missing)) for cell in reading.cells):
            sentences.append(f"Some nodes never got the news: see {missing}.")
        if lacking:
            sentences.append(f"It lacks {counted(lacking, 'run')} of the sweep.")
        return " ".join(sentences)

    def _plan_text(self) -> str:
        """Name the plan, and the values that all points share."""
        parts = [shortened(self._grid.source.title, MAX_LABEL)]
        if not {"nodes", "datacenters"} & {place[0] for place in self._grid.places.values()}:
            parts.append(counted(self._grid.source.plan.nodes, "node"))
        if self._fixed:
            parts.append(self._label(self._fixed, self._settings(self._fixed)[0]))
        return f"Plan: {', '.join(parts)}."

    def _settings(self, keys: list[str]) -> list[tuple[str, ...]]:
        """Return each combination of these keys' values, as text."""
        return list(product(*(map(text_of, self._grid.vary[key]) for key in keys)))

    def _label(self, keys: list[str], setting: tuple[str, ...]) -> str:
        pairs = (self._pair(key, value) for key, value in zip(keys, setting, strict=True))
        return ", ".join(shortened(pair, MAX_LABEL) for pair in pairs)

    def _pair(self, key: str, value: str) -> str:
        if key == "nodes":
            return f"{value} nodes"
        if value.startswith("{") and value != "{}":  # a table names its own keys
            return _tick(value)
        unit = " s" if _SECONDS.fullmatch(key) and value[-1:].isdigit() else ""
        return f"{_name_of(key, self._grid)} = {_tick(value)}{unit}"


def _statistic_of(reading: Reading, drivers: list[str]) -> str:
    """Say what the points and the bars are. With two drivers, the legend names them."""
    runs = [cell.summaries[reading.figure.name].runs for cell in reading.cells]
    where = f" {WHERE[drivers[0]]}" if len(drivers) == 1 else ""
    if max(runs) == 1:
        return f"One run{where}."
    count = counted(max(runs), "run")
    if min(runs) < max(runs):
        count = f"{min(runs)} to {count}"
    bars = ", with its 95 % interval" if max(runs) >= LEAST_RUNS else ""
    return f"{reading.statistic.capitalize()} of {count}{where}{bars}."


def _setting_of(cell: Cell, keys: list[str]) -> tuple[str, ...]:
    return tuple(text_of(cell.combination.values[key]) for key in keys)


def _numbers(values: list[Any]) -> list[float] | None:
    """Return the values as numbers, if they are different numbers or durations."""
    try:
        numbers = [parse_seconds(value, "") for value in values]
    except PlanError:
        return None
    return numbers if len(set(numbers)) == len(numbers) else None


def _tick(value: str) -> str:
    if value.startswith("{") and value.endswith("}"):
        value = value[1:-1] or "as in the plan"
    elif re.fullmatch(r"[0-9]+\.[0-9]{10,}", value):  # as from arithmetic: 0.30000000000000004
        value = f"{float(value):.4g}"
    return shortened(value, MAX_LABEL)


def _name_of(key: str, grid: Grid) -> str:
    """Name a key in plain words. A setting keeps its name, by which a reader can look it up."""
    match grid.places[key]:
        case ("steps", int(number), *fields):
            field = ".".join(map(str, fields))
            steps = grid.source.plan.steps
            do = steps[number].do
            name = _STEP_FIELDS.get(field, "{field} of the {do} step").format(do=do, field=field)
            is_only = sum(step.do == do for step in steps) == 1
            return name if is_only else f"{name} “{steps[number].display_name(number)}”"
        case ("wan_settings", str(name)):
            return f"{name} of the WAN pool"
    return _PLAN_KEYS.get(key) or key.removeprefix("settings.")


def _title_of(key: str, grid: Grid) -> str:
    """Label a key's axis, with its unit unless the values have their own."""
    name = shortened(_name_of(key, grid), MAX_LABEL)
    if key in _PLAN_KEYS or key.startswith("steps"):
        name = name[0].upper() + name[1:]
    has_words = any(isinstance(value, str) for value in grid.vary[key])
    return f"{name} (s)" if _SECONDS.fullmatch(key) and not has_words else name


def _axis_of(reading: Reading) -> str:
    if reading.figure is SHARE:
        return "Runs that passed (%)"
    if reading.figure.kind is Kind.COUNT:
        return "Count per run"
    if reading.figure.kind is Kind.TIME:
        return f"Time ({reading.unit})"
    return reading.unit.replace("/s", " per second").capitalize()
