"""Plots of the share of nodes that have seen an event or detected a kill, over time."""

from collections import Counter
from dataclasses import dataclass
lazy from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from simulations.cluster.results.reach import event_reaches, kill_reaches
from simulations.reports.scenario import Curve, Lines
from simulations.reports.text import shortened
from simulations.reports.units import unit_of
lazy from simulations.cluster.results.record import Record
lazy from simulations.plans.plan import Plan

__all__ = ["compared_plots", "record_plots"]

MOST_CURVES = 6
"""Above this many events or kills, their curves are merged into one."""


def record_plots(plan: Plan, record: Record) -> Iterator[Lines]:
    """Plot one run, with a curve per event or kill up to `MOST_CURVES`."""
    where = f"{shortened(plan.name, 80)}, {plan.nodes} {record.kind}"
    for kind in (EVENTS, KILLS):
        known = kind.of(record)
        if len(known) > MOST_CURVES:
            known = {"": _together(known.values())}
        curves = {label: notices for label, notices in known.items() if notices.of}
        if any(notices.times for notices in curves.values()):
            yield _shares(kind, where, curves, f"n = {_counted(kind, kind.of(record).values())}")


def compared_plots(plan: Plan, runs: Mapping[str, Sequence[Record]]) -> Iterator[Lines]:
    """Plot one curve per group of runs."""
    for kind in (EVENTS, KILLS):
        known = {
            side: [notices for record in records for notices in kind.of(record).values()]
            for side, records in runs.items()
        }
        curves = {
            side: _together(some) for side, some in known.items() if any(n.times for n in some)
        }
        if curves:
            counts = "; ".join(f"{side}, n = {_counted(kind, known[side])}" for side in curves)
            yield _shares(kind, f"{shortened(plan.name, 80)}, {plan.nodes} nodes", curves, counts)


@dataclass(frozen=True)
class _Notices:
    """The delays in seconds until nodes noticed a change, and how many nodes should have."""

    times: Sequence[float]
    of: int


def _together(some: Iterable[_Notices]) -> _Notices:
    found = list(some)
    return _Notices([time for one in found for time in one.times], sum(one.of for one in found))


def _events(record: Record) -> dict[str, _Notices]:
    found = {}
    same = Counter[str]()
    for key, reach in event_reaches(record).items():
        event = record.events[key]
        label = f"event {shortened(event.name, 30)}, fired by {event.by} at {event.at:.1f} s"
        same[label] += 1
        if same[label] > 1:
            label += f", no. {same[label]}"
        found[label] = _Notices(reach.times, reach.others)
    return found


def _kills(record: Record) -> dict[str, _Notices]:
    return {
        f"kill of {key}": _Notices(reach.times, reach.others)
        for key, reach in kill_reaches(record).items()
    }


@dataclass(frozen=True)
class _Kind:
    """The plot labels for events or kills, and the function that extracts their data."""

    name: str
    title: str
    since: str
    one: str
    of: "Callable[[Record], dict[str, _Notices]]"


EVENTS = _Kind(
    "events",
    "how soon the other nodes showed a user event",
    "the event was fired",
    "event",
    _events,
)
KILLS = _Kind(
    "detection", "how soon the others showed a killed node as failed", "the kill", "kill", _kills
)


def _counted(kind: _Kind, known: Iterable[_Notices]) -> str:
    some = list(known)
    s = "s" if len(some) > 1 else ""
    total = sum(one.of for one in some)
    text = f"{total}: {len(some)} {kind.one}{s} at all other nodes that ran at the time"
    if never := total - sum(len(one.times) for one in some):
        text += f", of which {never} never showed it"
    return text


def _shares(kind: _Kind, where: str, curves: Mapping[str, _Notices], note: str) -> Lines:
    """Plot the cumulative percentage of informed nodes."""
    longest = max(time for notices in curves.values() for time in notices.times)
    unit, factor = unit_of([longest])
    end = 1.05 * longest * factor
    title = f"{where}: {kind.title}"
    x_label = f"{'milliseconds' if unit == 'ms' else 'seconds'} since {kind.since}"
    staircases = [
        Curve(label, _staircase(notices, factor, end), marks=False, steps=True)
        for label, notices in curves.items()
    ]
    return Lines(kind.name, title, x_label, "share of the other nodes, %", staircases, note=note)


def _staircase(notices: _Notices, factor: float, end: float) -> list[tuple[float, float]]:
    """Return a step curve from 0 to `end`, with one point per distinct time."""
    points = {0.0: 0.0}
    for count, time in enumerate(sorted(notices.times), 1):
        points[factor * time] = 100 * count / max(notices.of, count)
    points[end] = max(points.values())
    return list(points.items())
