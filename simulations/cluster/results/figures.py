"""The figures of ``run``, ``cluster`` and ``compare``, under their names in ``report.json``."""

from statistics import median
lazy from collections.abc import Collection, Iterable, Sequence

from simulations.cluster.results.record import STARTS
from simulations.cluster.results.samples import Samples
from simulations.plans.active import CUTS
lazy from simulations.cluster.results.agreement import Recovery
lazy from simulations.cluster.results.record import Record

__all__ = ["figures"]


def figures(records: Sequence[Record]) -> dict[str, float | None]:
    """Summarise one or more runs of a plan. A count is the mean of the runs.

    A figure without samples is None. A time until all nodes were reached is only a lower bound
    if some node never was, which other figures count. Kills that no node noticed have no time.
    """
    runs = [Samples(record) for record in records]
    events = [reach for run in runs for reach in run.events]
    kills = [reach for run in runs for reach in run.kills]
    wan_kills = [reach.until_all for run in runs for reach in run.wan_kills if reach.delays]
    deliveries = [time for reach in events for time in reach.times]
    at_all = [reach.until_all for reach in events if reach.others]
    detections = [reach.times for reach in kills if reach.delays]
    recoveries = [found for run in runs for found in run.recoveries]
    moves = [one.seconds for run in runs for one in run.moves]
    pauses = [run.paused_called_failed for run in runs if run.paused_called_failed is not None]
    return {
        "events": len(events) / len(runs),
        "deliveries missing": sum(len(reach.missed) for reach in events) / len(runs),
        "event at a node, s": _median(deliveries),
        "event at a node, worst s": max(deliveries, default=None),
        "event at all, s": _median(at_all),
        "event at all, worst s": max(at_all, default=None),
        "kills noticed": len(detections) / len(runs),
        "kill noticed first, s": _median([times[0] for times in detections]),
        "kill noticed by a node, s": _median([t for times in detections for t in times]),
        "kill noticed by a node, worst s": max((times[-1] for times in detections), default=None),
        "kill noticed by all, s": _median([reach.until_all for reach in kills if reach.delays]),
        "detections missing": sum(len(reach.missed) for reach in kills) / len(runs),
        "running members said failed": sum(run.false_alarms for run in runs) / len(runs),
        "views right after a start, s": _after(STARTS, recoveries),
        "views right after a cut, s": _after(CUTS, recoveries),
        "new address at all, worst s": max(moves, default=None),
        "paused members said failed": sum(pauses) / len(runs) if pauses else None,
        "kill noticed by the WAN pool, s": _median(wan_kills),
    }


def _after(kinds: Collection[str], recoveries: Iterable[Recovery]) -> float | None:
    own = [one for one in recoveries if one.deed.what in kinds]
    return _median([one.took for one in own if one.took is not None])


def _median(values: Sequence[float]) -> float | None:
    return median(values) if values else None
