"""The rules for a record of power cuts. They restate "After a power cut" in docs/delivery.md."""

from __future__ import annotations

import math
from collections import Counter
from itertools import pairwise
from typing import TYPE_CHECKING

from simulations.restarts.power.record import JOB, LATEST, MEMBERS, Kind

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

    from simulations.restarts.history import Run
    from simulations.restarts.power.record import Cut, Found, Record

__all__ = ["FINAL", "costs", "judge"]

FINAL = ("identity", "twice", "order", "repeated", "latest")
"""The rules whose violation no later event can mend."""


def judge(record: Record) -> list[list[str]]:
    """Return the violations of each cut. Each begins with the name of its rule."""
    verdicts = []
    for cut, until in _periods(record):
        wrong = list(_of_pool(cut))
        for member, found in cut.found.items():
            runs = [run for run in record.runs if run.member == member and run.start < until]
            lines = (
                *_kept(cut, member, found),
                *_delivered(cut, found),
                *_jobs(record, cut, found, runs),
                *_deployments(cut, runs),
            )
            wrong += (f"{line} (at {member})" for line in lines)
        verdicts.append(wrong)
    return verdicts


def costs(record: Record) -> Counter[str]:
    """Count the losses that the manual allows."""
    counted: Counter[str] = Counter()
    for cut in record.cuts:
        if cut.found:
            counted["events accepted"] += len(cut.fired)
            counted["events lost everywhere"] += len(cut.fired.keys() - _held(cut))
    jobs = [(run.member, *run.events) for run in record.runs if run.handler == JOB]
    counted["ordinary runs"] = len(jobs)
    counted["ordinary runs repeated"] = len(jobs) - len(set(jobs))
    counted["runs of latest handlers"] = len(record.runs) - len(jobs)
    counted["runs told of a loss"] = sum(run.missed > 0 for run in record.runs)
    return counted


def _periods(record: Record) -> Iterator[tuple[Cut, float]]:
    """Yield each cut with the time of the next."""
    ends = [*(cut.at for cut in record.cuts[1:]), math.inf]
    return zip(record.cuts, ends, strict=False)


def _of_pool(cut: Cut) -> Iterator[str]:
    if cut.stuck:
        yield f"stuck: {cut.stuck}"
    elif set(cut.found) != set(MEMBERS) or not cut.later:
        yield "evidence: the pool was not examined after the cut"
    elif cut.kind is not Kind.BOOT and not cut.acknowledged:
        yield "evidence: no request was acknowledged before the cut"


def _kept(cut: Cut, member: str, found: Found) -> Iterator[str]:
    promises = cut.promises
    if cut.node_ids.get(member, found.node_id) != found.node_id:
        yield "identity: the node ID has changed"
    if lost := promises.present - found.things:
        yield f"lost: {_some(lost)}"
    if back := promises.absent & found.things:
        yield f"undeleted: {_some(back)}"
    if found.version < promises.version:
        yield f"retained: {found.version or 'nothing'} instead of {promises.version}"
    if found.doubts:
        yield f"retained: {found.doubts}"


def _delivered(cut: Cut, found: Found) -> Iterator[str]:
    """An event is due if its sender kept its power, or if any member still has it."""
    due = {label for label, sender in cut.fired.items() if sender not in cut.members}
    due |= {*cut.later, *(cut.fired.keys() & _held(cut))}
    labels = Counter(label for _, label in found.feed)
    if lacking := due - labels.keys():
        yield f"missing: the feed lacks {_some(lacking)}"
    if repeated := [label for label, times in labels.items() if times > 1]:
        yield f"twice: the feed repeats {_some(repeated)}"
    newest: dict[str, int] = {}
    for series, label in found.feed:
        if _number(label) < newest.get(series, 0):
            yield f"order: the feed has {label} after number {newest[series]}"
        newest[series] = _number(label)


def _jobs(record: Record, cut: Cut, found: Found, runs: list[Run]) -> Iterator[str]:
    """An ordinary handler may repeat an event only across a cut, and must hear of what it skips."""
    runs = [run for run in runs if run.handler == JOB]
    ran = {label for run in runs for label in run.events}
    if skipped := {label for label in cut.later if label.startswith(JOB)} - ran:
        yield f"skipped: no run for {_some(skipped)}, fired after the cut"
    logged = {label for _, label in found.feed if label.startswith(JOB)}
    is_told = any(run.missed and run.start > cut.at for run in runs)
    if not is_told and (untold := (logged & cut.fired.keys()) - ran):
        yield f"untold: no run and no loss for {_some(untold)}"
    last_start: dict[str, int] = {}
    for run in runs:
        cuts = [one.at for one in record.cuts if run.member in one.members]
        for label in run.events:
            before = last_start.get(label)
            last_start[label] = run.start
            if before and run.start > cut.at and not any(before < at < run.start for at in cuts):
                yield f"repeated: {label} ran again without a cut"


def _deployments(cut: Cut, runs: list[Run]) -> Iterator[str]:
    runs = [run for run in runs if run.handler == LATEST]
    for before, run in pairwise(runs):
        if run.start > cut.at and run.events <= before.events:
            yield f"latest: {run.events[0]} ran after {before.events[0]}"
    ran = {label for run in runs for label in run.events}
    if skipped := {label for label in cut.later if label.startswith(LATEST)} - ran:
        yield f"skipped: no run for {_some(skipped)}, fired after the cut"


def _held(cut: Cut) -> set[str]:
    return {label for found in cut.found.values() for _, label in found.feed}


def _number(label: str) -> int:
    return int(label.rpartition("-")[2])


def _some(labels: Collection[str]) -> str:
    first, *others = sorted(labels)
    return f"{first} and {len(others)} more" if others else first
