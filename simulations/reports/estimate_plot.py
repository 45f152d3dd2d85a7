"""Draw an `EstimatePlot` with matplotlib, as PNG and SVG, large enough for a slide.

Numbers run from left to right. Runs that never reached the figure are counted in a strip above the
axes, which has a row for each series. Words get a row each, with their figures at the right::

    never          3/20  12/20
        |                 ^           swim   |      --o--   5.6
        |           o                 ours   |  -o-         3.1; never in 2 of 20
        |     o                              +-------------
        +---------------------
             10     30   100
"""

import warnings
from io import BytesIO
from itertools import pairwise
from math import ceil, inf
from textwrap import fill
from typing import Any
lazy from collections.abc import Sequence

lazy from matplotlib.figure import Figure

from simulations.reports.estimates import smallest_gap, spacing_of
from simulations.reports.plots import COLOURS
lazy from simulations.reports.estimates import EstimatePlot, Panel, Point, Series

__all__ = ["FORMATS", "figure_of", "images_of"]

FORMATS = ("png", "svg")
WIDTH = 9.0
DPI = 170
GREY = "#555555"
MARKS = ("o", "s")
LINES = ("-", "--")
_STYLE = {
    "font.size": 13,
    "text.parse_math": False,  # a dollar sign in a user's text starts no formula
    "svg.fonttype": "none",  # text stays text, which a user can search and edit
    "svg.hashsalt": "gossip",  # the same data gives the same file
    "axes.spines.top": False,
    "axes.spines.right": False,
}
_RING = {"marker": "o", "markersize": 17, "markerfacecolor": "none", "markeredgewidth": 1.4}
_SCALE_NOTES = {"linear": "", "log": ", log scale", "even": ", not to scale"}


def images_of(plot: EstimatePlot) -> dict[str, bytes]:
    """Return the plot in each of `FORMATS`. Raises ImportError without the extra ``sim``."""
    from matplotlib import style  # noqa: PLC0415 - an extra

    images = {}
    # The user's own style could hand our text to TeX.
    with style.context(["default", _STYLE]), warnings.catch_warnings():
        warnings.filterwarnings("ignore", "Glyph .* missing")  # it is drawn as a box
        figure = figure_of(plot)
        for kind, varying in zip(FORMATS, ("Software", "Date"), strict=True):
            figure.savefig(data := BytesIO(), format=kind, metadata={varying: None})
            images[kind] = data.getvalue()
    return images


def figure_of(plot: EstimatePlot) -> Figure:
    """Lay the plot out, in the current style of matplotlib."""
    from matplotlib.backends.backend_agg import FigureCanvasAgg  # noqa: PLC0415 - an extra
    from matplotlib.figure import Figure  # noqa: PLC0415

    layout = _Columns(plot) if plot.numbers else _Rows(plot)
    columns = layout.columns()
    rows = ceil(len(plot.panels) / columns)
    width = WIDTH if columns == 1 else 4.0 + 3.0 * columns
    title, note = fill(plot.title, int(7 * width)), fill(plot.note, int(11.5 * width))
    header = 0.25 + 0.27 * len(title.splitlines()) + 0.19 * len(note.splitlines())
    legend = _Legend(plot, layout.bound_mark, width)
    height = header + rows * layout.height() + 0.7 + legend.height
    figure = Figure(figsize=(width, height), dpi=DPI, layout="constrained")
    FigureCanvasAgg(figure)
    engine: Any = figure.get_layout_engine()
    engine.set(rect=(0, 0, 1, 1 - header / height), w_pad=0.1, h_pad=0.06)
    figure.text(0.012, 1 - 0.12 / height, title, va="top", weight="bold", size=15)
    figure.text(0.012, 1 - header / height, note + "\n", va="bottom", color=GREY, size=10.5)
    for number, panel in enumerate(plot.panels):
        axes = figure.add_subplot(rows, columns, number + 1)
        layout.draw(axes, panel)
        if number % columns:
            axes.tick_params(labelleft=False)
            axes.set_ylabel("")
        if number + columns < len(plot.panels):
            axes.set_xlabel("")
    legend.draw(figure)
    figure.draw_without_rendering()
    figure.set_layout_engine("none")  # both formats keep the layout whose labels are checked below
    layout.thin_out(figure)
    return figure


class _Layout:
    """Draws panels. `_xy` turns a place on the key's axis and a value into coordinates."""

    bound_mark: str

    def __init__(self, plot: EstimatePlot) -> None:
        self._plot = plot
        self._scale, self._least, self._most = plot.value_axis()
        self._series = plot.panels[0].series
        self._dots_beside = 0.0
        """How far single runs stand from their point, along the key's axis."""

    def thin_out(self, figure: Figure) -> None:
        """Remove labels that collide, now that their sizes are known."""

    def _xy(self, places: Sequence[float], values: Sequence[float]) -> tuple[Any, Any]:
        raise NotImplementedError

    def _point(self, axes: Any, series: Series, point: Point, place: float) -> None:
        colour = _colour(series, self._series)
        style = {"color": colour, "clip_on": False}
        if point.dots:
            dots = self._xy([place + self._dots_beside] * len(point.dots), point.dots)
            axes.plot(*dots, ".", markersize=9, alpha=0.45, markeredgewidth=0, **style)
        if point.interval:
            low, high = point.interval
            axes.plot(*self._xy([place] * 2, [low, min(high, self._most)]), linewidth=1.8, **style)
            if high == inf:
                axes.plot(*self._xy([place], [self._most]), self.bound_mark, markersize=4, **style)
        if point.lacks_deliveries:
            axes.plot(*self._xy([place], [point.value]), **_RING, **style)
        size = 7.5 if len(self._plot.ticks) <= 20 else 4.5
        axes.plot(
            *self._xy([place], [point.value]),
            self.bound_mark if point.is_bound else MARKS[series.mark],
            markersize=size + 2 if point.is_bound else size,
            markerfacecolor="white" if point.is_busy else colour,
            markeredgewidth=1.6,
            zorder=4,
            **style,
        )

    def _format_values(self, axis: Any) -> None:
        """Write plain numbers. matplotlib would use powers of ten and offsets."""
        from matplotlib.ticker import LogLocator, MaxNLocator  # noqa: PLC0415 - an extra

        if self._scale == "log":
            few = self._most / self._least < 2000 and len(self._plot.panels) == 1
            axis.set_major_locator(LogLocator(subs=(1, 3) if few else (1,)))
        else:
            most = 7 if len(self._plot.panels) == 1 else 5
            axis.set_major_locator(MaxNLocator(most, steps=[1, 2, 5, 10]))
        axis.set_major_formatter(lambda value, _: f"{value:,.10g}")
        axis.set_minor_formatter(lambda _value, _: "")
        axis.grid(visible=True, alpha=0.3)

    def _figure_label(self, width: int) -> str:
        return fill(self._plot.figure + _SCALE_NOTES[self._scale], width)


class _Columns(_Layout):
    """The key's numbers run from left to right, and lines join the points."""

    bound_mark = "^"
    STRIP_ROW = 15
    """The height of a row of counts, in points."""

    def __init__(self, plot: EstimatePlot) -> None:
        super().__init__(plot)
        self._spacing, self._places = spacing_of(plot.numbers or ())
        self._strip = sorted(
            {
                number
                for panel in plot.panels
                for number, series in enumerate(panel.series)
                if any(point.never for point in series.points)
            }
        )
        """The series that have a row in the strip."""
        self._counts: list[list[Any]] = []
        """The texts of each row."""

    def columns(self) -> int:
        """Return how many panels stand side by side."""
        count = len(self._plot.panels)
        return 2 if count == 4 else min(count, 3)

    def height(self) -> float:
        """Return the inches of a panel."""
        return (3.9 if len(self._plot.panels) == 1 else 3.3) + len(
            self._strip
        ) * self.STRIP_ROW / 72

    def _xy(self, places: Sequence[float], values: Sequence[float]) -> tuple[Any, Any]:
        return places, values

    def draw(self, axes: Any, panel: Panel) -> None:
        """Fill one pair of axes."""
        # Series stand a little apart, so that their intervals do not hide each other.
        apart = min(0.014, min(0.08, 0.35 * smallest_gap(self._places)) / len(panel.series))
        for number, series in enumerate(panel.series):
            shift = apart * (number - (len(panel.series) - 1) / 2)
            points = sorted(series.points, key=lambda point: self._places[point.tick])
            places = [self._places[point.tick] + shift for point in points]
            self._join(axes, series, places, points)
            for place, point in zip(places, points, strict=True):
                self._point(axes, series, point, place)
            if number in self._strip:
                self._count_never(axes, series, self._strip.index(number))
        axes.set(xlim=(-0.07, 1.07), yscale=self._scale, ylim=(self._least, self._most))
        axes.set_xticks(self._places, self._plot.ticks)
        is_alone = len(self._plot.panels) == 1
        axes.set_xlabel(fill(self._plot.key + _SCALE_NOTES[self._spacing], 70 if is_alone else 36))
        axes.set_ylabel(self._figure_label(36 if is_alone else 28))
        self._format_values(axes.yaxis)
        pad = 8 + self.STRIP_ROW * len(self._strip)
        axes.set_title(fill(panel.title, 40), size=12, pad=pad, y=1)

    def _join(
        self, axes: Any, series: Series, places: Sequence[float], points: Sequence[Point]
    ) -> None:
        """Draw the line. It is faint beside a lower bound, whose true value may be far higher."""
        for (left, first), (right, second) in pairwise(zip(places, points, strict=True)):
            axes.plot(
                [left, right],
                [first.value, second.value],
                LINES[series.mark],
                color=_colour(series, self._series),
                linewidth=1.8,
                alpha=0.25 if first.is_bound or second.is_bound else 0.8,
            )

    def _count_never(self, axes: Any, series: Series, row: int) -> None:
        style = {
            "xycoords": ("data", "axes fraction"),
            "textcoords": "offset points",
            "xytext": (0, 6 + self.STRIP_ROW * (len(self._strip) - 1 - row)),
            "color": _colour(series, self._series),
            "size": 10.5,
            "annotation_clip": False,
        }
        if axes.get_subplotspec().is_first_col():
            # Two series of one colour differ only in their marks.
            mark = "●■"[series.mark] if any(other.mark for other in self._series) else ""
            axes.annotate(f"never {mark}".strip(), (-0.08, 1), ha="right", **style)
        self._counts.append(
            [
                axes.annotate(
                    f"{one.never}/{one.runs}", (self._places[one.tick], 1), ha="center", **style
                )
                for one in series.points
                if one.never
            ]
        )

    def thin_out(self, figure: Figure) -> None:
        """Hide the values that have no room, and turn crowded counts into crosses."""
        for axes in figure.axes:
            _hide_crowded(axes.get_xticklabels())
        if any(_without_room(row) for row in self._counts):
            for text in (text for row in self._counts for text in row):
                text.set_text("\N{MULTIPLICATION SIGN}")


class _Rows(_Layout):
    """Each value of the key has a row, in which the series stand below each other."""

    bound_mark = ">"

    def __init__(self, plot: EstimatePlot) -> None:
        super().__init__(plot)
        self._labels = [fill(tick, 30) for tick in plot.ticks]
        self._dots_beside = 0.25 if len(self._series) == 1 else 0.0

    def columns(self) -> int:
        """Return how many panels stand side by side."""
        return min(len(self._plot.panels), 2)

    def height(self) -> float:
        """Return the inches of a panel."""
        lines = max(len(label.splitlines()) for label in self._labels)
        row = max(0.5, 0.14 + 0.2 * len(self._series), 0.1 + 0.23 * lines)
        title = 0.6 if len(self._plot.panels) > 1 else 0.0
        return max(1.6, row * len(self._labels)) + title

    def _xy(self, places: Sequence[float], values: Sequence[float]) -> tuple[Any, Any]:
        return values, places

    def draw(self, axes: Any, panel: Panel) -> None:
        """Fill one pair of axes."""
        apart = 0.8 / len(panel.series)
        for number, series in enumerate(panel.series):
            for point in series.points:
                place = point.tick - 0.4 + (number + 0.5) * apart
                self._point(axes, series, point, place)
                texts = [point.text] if len(self._plot.panels) == 1 and point.value < inf else []
                if point.never:
                    texts.append(f"never in {point.never} of {point.runs}")
                if texts:
                    axes.annotate(
                        "; ".join(texts),
                        (1.02, place),
                        xycoords=("axes fraction", "data"),
                        va="center",
                        color=_colour(series, self._series),
                        size=10.5,
                    )
        rows = len(self._labels)
        for row in range(1, rows):
            axes.axhline(row - 0.5, color="#dddddd", linewidth=0.8, zorder=0)
        axes.set(xscale=self._scale, xlim=(self._least, self._most), ylim=(rows - 0.5, -0.5))
        axes.set_yticks(range(rows), self._labels)
        axes.tick_params(axis="y", length=0, pad=8)
        axes.set_xlabel(self._figure_label(60 if len(self._plot.panels) == 1 else 32))
        axes.set_ylabel(fill(self._plot.key, max(16, int(9 * self.height()))))
        self._format_values(axes.xaxis)
        axes.set_title(fill(panel.title, 36), size=12)


class _Legend:
    """Names the series, if there are several, and the special marks that the plot uses."""

    def __init__(self, plot: EstimatePlot, bound_mark: str, width: float) -> None:
        every = plot.panels[0].series
        self._entries: list[tuple[str, dict[str, Any]]] = [
            (
                fill(one.label, 75),
                {
                    "color": _colour(one, every),
                    "marker": MARKS[one.mark],
                    "linestyle": LINES[one.mark] if plot.numbers else "",
                },
            )
            for one in (every if len(every) > 1 else ())
        ]
        points = list(plot.points())
        plain = {"color": GREY, "linestyle": ""}
        if any(point.dots for point in points):
            self._entries.append(("one run", {**plain, "marker": ".", "alpha": 0.5}))
        if any(point.is_bound for point in points):
            self._entries.append(("at least this long", {**plain, "marker": bound_mark}))
        if any(point.lacks_deliveries for point in points):
            self._entries.append(("deliveries are missing", {**plain, **_RING}))
        if any(point.is_busy for point in points):
            hollow = {**plain, "marker": "o", "markerfacecolor": "white", "markeredgewidth": 1.6}
            self._entries.append(("hollow: the machine was busy", hollow))
        labels = [label for label, _ in self._entries]
        longest = max((len(line) for label in labels for line in label.splitlines()), default=0)
        self._columns = max(1, min(4, int(width / (0.9 + 0.095 * longest))))
        self.height = 0.28 * ceil(sum(label.count("\n") + 1 for label in labels) / self._columns)

    def draw(self, figure: Figure) -> None:
        """Put it below the panels."""
        from matplotlib.lines import Line2D  # noqa: PLC0415 - an extra

        if self._entries:
            figure.legend(
                [Line2D([], [], **{"markersize": 7.5, **style}) for _, style in self._entries],
                [label for label, _ in self._entries],
                loc="outside lower center",
                ncols=self._columns,
                fontsize=11.5,
                handlelength=2.6,
                frameon=False,
            )


def _colour(series: Series, every: Sequence[Series]) -> Any:
    """Return a colour of the palette, or of a gradient if the palette has too few."""
    from matplotlib import colormaps  # noqa: PLC0415 - an extra

    count = max(one.colour for one in every) + 1
    if count <= len(COLOURS):
        return COLOURS[series.colour]
    return colormaps["viridis"](0.9 * series.colour / count)


def _without_room(texts: Sequence[Any]) -> bool:
    boxes = sorted((text.get_window_extent() for text in texts), key=lambda box: box.x0)
    return any(left.x1 + DPI / 8 > right.x0 for left, right in pairwise(boxes))


def _hide_crowded(labels: Sequence[Any]) -> None:
    """Hide each label that would touch the last one shown."""
    shown = None
    for label in sorted(labels, key=lambda label: label.get_position()[0]):
        if shown is not None and _without_room([shown, label]):
            label.set_visible(False)
        else:
            shown = label
