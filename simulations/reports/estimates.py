"""A plot of estimates with their intervals, as data, and the choice of its axes."""

from dataclasses import dataclass
from itertools import pairwise
from math import inf, log
lazy from collections.abc import Iterator, Sequence

__all__ = ["EstimatePlot", "Panel", "Point", "Series", "smallest_gap", "spacing_of"]

WIDE_RANGE = 50.0
"""Values that differ by more than this factor get a logarithmic axis."""
CROWDED = 0.035
"""The part of an axis that a label needs. Values that are closer together are spaced evenly."""
MOST_EVEN = 12
"""More values than this form a curve, whose shape matters more than the label of each."""


@dataclass(frozen=True)
class Point:
    """What several runs say about one figure."""

    tick: int
    """An index into `EstimatePlot.ticks`."""
    value: float
    """Infinite if it was never reached and has no lower bound. The point then gets no mark."""
    interval: tuple[float, float] | None
    """Its upper end is infinite if it was never reached."""
    runs: int
    is_bound: bool = False
    """The true value is at least `value`."""
    never: int = 0
    is_busy: bool = False
    dots: Sequence[float] = ()
    """Single runs to show."""
    text: str = ""
    """The value in words, for a plot that has room for it."""
    lacks_deliveries: bool = False
    """Some event never reached a node, which a median time can hide."""


@dataclass(frozen=True)
class Series:
    """Points that belong together. Equal numbers in `colour` or `mark` look the same."""

    label: str
    colour: int
    mark: int
    points: Sequence[Point]


@dataclass(frozen=True)
class Panel:
    """One pair of axes. All panels of a plot have the same series and scales."""

    title: str
    series: Sequence[Series]


@dataclass(frozen=True)
class EstimatePlot:
    """One figure, against the values of one key.

    Attributes:
        note: the subtitle, which says what the points and bars are.
        key, figure: the labels of the two axes, with units.
        ticks: the key's values, as text.
        numbers: the same as numbers, which are drawn from left to right and joined by lines.
            Without numbers, each value gets a row, where words have room.
        whole: if the figure is a share, its highest value. The axis then spans all shares.
    """

    title: str
    note: str
    key: str
    figure: str
    ticks: Sequence[str]
    numbers: Sequence[float] | None
    panels: Sequence[Panel]
    whole: float | None = None

    def points(self) -> Iterator[Point]:
        """Yield the points of all panels."""
        for panel in self.panels:
            for series in panel.series:
                yield from series.points

    def value_axis(self) -> tuple[str, float, float]:
        """Return the scale of the figure's axis, ``linear`` or ``log``, and its two ends."""
        if self.whole is not None:
            return "linear", 0.0, 1.04 * self.whole
        points = list(self.points())
        shown = [one for point in points for one in (point.value, *point.dots, *_ends(point))]
        shown = [one for one in shown if one < inf]
        least, most = min(shown, default=0.0), max(shown, default=0.0)
        is_open = any(one.is_bound or inf in (one.interval or ()) for one in points)
        middle = [point.value for point in points if point.value < inf]
        if least > 0 and middle and max(middle) > WIDE_RANGE * min(middle):
            margin: float = (most / least) ** 0.06
            return "log", least / margin, most * margin ** (3 if is_open else 1)
        return "linear", 0.0, (most or 1.0) * (1.25 if is_open else 1.08)


def _ends(point: Point) -> list[float]:
    return [end for end in point.interval or () if end < inf]


def spacing_of(numbers: Sequence[float]) -> tuple[str, list[float]]:
    """Place two or more different numbers on an axis from 0 to 1.

    Return the scale, which is ``linear``, ``log`` or ``even``, and the places.
    """
    scale, places = "linear", _from_0_to_1(numbers)
    if min(numbers) > 0 and max(numbers) >= 8 * min(numbers):
        logs = _from_0_to_1([log(number) for number in numbers])
        if smallest_gap(logs) > smallest_gap(places):
            scale, places = "log", logs
    if smallest_gap(places) < CROWDED and len(numbers) <= MOST_EVEN:
        return "even", _from_0_to_1([sorted(numbers).index(number) for number in numbers])
    return scale, places


def smallest_gap(places: Sequence[float]) -> float:
    """Return the distance of the two closest places."""
    return min(right - left for left, right in pairwise(sorted(places)))


def _from_0_to_1(numbers: Sequence[float]) -> list[float]:
    least, most = min(numbers), max(numbers)
    return [(number - least) / (most - least) for number in numbers]
