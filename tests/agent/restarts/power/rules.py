"""The rules for a record of power cuts. They restate two tables of the manual.

docs/reference/delivery.md#after-a-power-cut has events and handlers. The page on the data directory has
the agent's other data.

An event is synced at its sender before the response, and the beginning of a run before that run. In
a flood, only the runs of `latest` handlers wait for that. Outcomes and the progress of a rollout are
not synced.
"""

import math
from collections import Counter
from itertools import pairwise
lazy from collections.abc import Collection, Iterator

from tests.agent.restarts.power.record import JOB, LATEST, MEMBERS, Kind
lazy from tests.agent.restarts.history import Run
lazy from tests.agent.restarts.power.record import Cut, Found, Record

__all__ = ["FINAL", "costs", "judge"]

FINAL = ("identity", "twice", "order", "repeated", "latest")
"""The rules whose violation no later event can mend."""


def judge(record: Record) -> list[list[str]]:
    """Return the violations of each cut. Each begins with the name of its rule."""
    verdicts = []
    for cut, (since, until) in zip(record.cuts, _periods(record), strict=False):
        wrong = list(_of_pool(cut))
        for member, found in cut.found.items():
            runs = [run for run in record.runs if run.member == member and run.start < until]
            lines = (
                *_kept(cut, member, found),
                *_delivered(cut, found),
                *_unhandled(cut, found, runs),
                *_repeated(record, runs, since),
                *_not_newer(runs, since),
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


def _periods(record: Record) -> Iterator[tuple[float, float]]:
    """Divide time among the cuts. Each has the runs up to the next, and the first all before."""
    return pairwise([0, *(cut.at for cut in record.cuts[1:]), math.inf])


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
    """An accepted event is due, unless its sender has warned of a slow disk and nobody has it."""
    due = {label for label, sender in cut.fired.items() if sender not in cut.warned}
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


def _unhandled(cut: Cut, found: Found, runs: list[Run]) -> Iterator[str]:
    """Handlers run all later events. An ordinary one must hear of an earlier one that it skips."""
    ran = {label for run in runs for label in run.events}
    if skipped := set(cut.later) - ran:
        yield f"skipped: no run for {_some(skipped)}, fired after the cut"
    logged = {label for _, label in found.feed if label.startswith(JOB)}
    is_told = any(run.handler == JOB and run.missed and run.start > cut.at for run in runs)
    if not is_told and (untold := (logged & cut.fired.keys()) - ran):
        yield f"untold: no run and no loss for {_some(untold)}"


def _repeated(record: Record, runs: list[Run], since: float) -> Iterator[str]:
    """An ordinary handler may repeat an event only across a cut of its member, which ends a burst."""
    starts: dict[str, int] = {}
    for run in (run for run in runs if run.handler == JOB):
        (label,) = run.events
        if label in starts and run.start > since:
            cuts = (cut.at for cut in record.cuts if run.member in cut.members)
            if not any(starts[label] < at < run.start for at in cuts):
                yield f"repeated: {label} ran again without a cut"
        starts[label] = run.start


def _not_newer(runs: list[Run], since: float) -> Iterator[str]:
    for before, run in pairwise(run for run in runs if run.handler == LATEST):
        if run.start > since and run.events <= before.events:
            yield f"latest: {run.events[0]} ran after {before.events[0]}"


def _held(cut: Cut) -> set[str]:
    return {label for found in cut.found.values() for _, label in found.feed}


def _number(label: str) -> int:
    return int(label.rpartition("-")[2])


def _some(labels: Collection[str]) -> str:
    first, *others = sorted(labels)
    return f"{first} and {len(others)} more" if others else first
