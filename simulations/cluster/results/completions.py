"""How long each ``fire``, ``kill``, ``expect`` and ``run`` step took as a whole.

A step fires two events at seconds 1 and 1.6, and the last node gets one of them at second 29.5. The
step took 28.5 s. If that node never gets it, the step took infinitely long, however fast the others
were. `simulations.cluster.results.reach` decides which nodes count for an event or a kill.
"""

from collections import defaultdict
from math import inf
lazy from collections.abc import Iterator

from simulations.cluster.results.datacenters import DatacentersRecord
from simulations.cluster.results.reach import event_reaches, kill_reaches
lazy from simulations.cluster.results.reach import Reach
lazy from simulations.cluster.results.record import Record

__all__ = ["completions"]

_Part = tuple[int | None, float, float]
"""One event, victim or verdict: the index of its step, its start, and its end or infinity."""


def completions(record: Record) -> dict[int, float]:
    """Return the seconds until each step was complete, or infinity, by the step's index.

    A step that did not work was never complete. One that no other node could notice is omitted,
    such as the kill of a program.
    """
    starts = defaultdict[int, list[float]](list)
    ends = defaultdict[int, list[float]](list)
    for step, start, end in (*_events(record), *_kills(record), *_verdicts(record)):
        if step is not None:
            starts[step].append(start)
            ends[step].append(end)
    found = {step: max(ends[step]) - min(starts[step]) for step in starts}
    return found | dict.fromkeys(record.failed_steps, inf)


def _events(record: Record) -> Iterator[_Part]:
    for key, reach in event_reaches(record).items():
        if reach.others:
            yield record.events[key].step, reach.at, _end_of(reach)


def _kills(record: Record) -> Iterator[_Part]:
    """A killed server must be noticed in its datacenter, and in the WAN pool too."""
    pools = [record, record.wan()] if isinstance(record, DatacentersRecord) else [record]
    for pool in pools:
        for reach in kill_reaches(pool).values():
            yield reach.killed_by, reach.at, _end_of(reach)


def _verdicts(record: Record) -> Iterator[_Part]:
    for verdict in record.verdicts:
        end = verdict.until if verdict.met and verdict.until is not None else inf
        yield verdict.step, verdict.at, end


def _end_of(reach: Reach) -> float:
    return reach.at + reach.until_all if reach.is_complete else inf
