"""Tells a rollout that is under way from one that has gone wrong. It does no I/O.

Every member is wrong at some time of a good rollout: it is not reached yet, runs its handler, waits
out ``-healthy``, or is ahead of the others. The verdicts say so, because exit status 0 needs a
finished deployment. A reader who watches must also know that none of this is a fault.

A command that is killed tells nobody. So a rollout counts as under way only while its members show
recent work.

A rollout that has not stopped is under way for `MAX_PAUSE` after its start, and after any asked member
was at work in its turn. If a handler hangs or a check stays critical, that turn ends with ``-wait``. A
member is in progress in these cases:

* It waits out ``-healthy``, and no check has been critical since its run.
* The rollout is under way, and the member's ``-wait`` has not run out. The member waits out
  ``-healthy`` after a recovery, lacks a check's last result, or still runs its handler.
* The rollout is under way. The member is not reached yet, is about to begin its run, or differs only
  from those that are not reached.

A member that has a critical check at the gate, or is down, silent or has left, is never in progress.
"""

from typing import NamedTuple
lazy from collections.abc import Mapping

from agent.deploy.last_runs import OUTRANKED, health_gate
from agent.deploy.verdict import NEVER_RAN, UNHEALTHY
from gossip.wire.receipt import ReceiptState
from gossip.wire.report import RolloutOptions
lazy from agent.deploy.deployments import Deployment
lazy from agent.deploy.last_runs import Findings, LastRun
lazy from gossip.wire.report import Report

__all__ = ["Progress", "progress_of"]

MAX_PAUSE = 60.0
"""Seconds between batches. A command waits there for silent members, and for earlier ones' checks."""
_UNKNOWN_OPTIONS = RolloutOptions(size=1)


class Progress(NamedTuple):
    """Whether a rollout is under way, and the `members` that are wrong only for lack of time."""

    is_under_way: bool = False
    members: frozenset[str] = frozenset()


def progress_of(findings: Findings, judged: Mapping[str, LastRun], now: float) -> Progress:
    """Return the progress among the `judged` members, at this Unix time."""
    targets = {name: one.targets for name, one in findings.members.items()}
    candidates = {one for own in targets.values() for one in own}
    under_way = {one for one in candidates if _is_under_way(one, findings, judged, now)}
    members = set()
    for name, own in targets.items():
        last = judged[name]
        if last.verdict.is_right or last.is_undone:
            continue
        rollouts = under_way.intersection(own)
        if _only_waits_out_period(findings, name, last) or any(
            _is_on_schedule(rollout, findings, name, last) for rollout in rollouts
        ):
            members.add(name)
    return Progress(bool(under_way), frozenset(members))


def _is_under_way(
    rollout: Deployment, findings: Findings, judged: Mapping[str, LastRun], now: float
) -> bool:
    record = rollout.rollout
    if record is None or record.is_finished or record.stopped_by:
        return False
    if now - record.at < MAX_PAUSE:  # the first members may not have begun yet
        return True
    healthy = _options(rollout).healthy
    for name, report in findings.reports.items():
        overtime = _overtime(rollout, report)
        if overtime is not None and overtime < MAX_PAUSE:
            is_at_gate = name in judged and judged[name].verdict.state == UNHEALTHY
            if is_at_gate or (report.idle_for or 0.0) < healthy + MAX_PAUSE:
                return True
    return False


def _only_waits_out_period(findings: Findings, name: str, last: LastRun) -> bool:
    """Whether no check has been critical since its run. That holds even if the command has ended."""
    gate = health_gate(findings.members[name])
    if gate is None or last.verdict.state != UNHEALTHY:
        return False
    observed = findings.answers[name].observed
    is_early = observed.healthy_for < gate.options.healthy
    return is_early and not (observed.unhealthy or observed.recovered)


def _is_on_schedule(rollout: Deployment, findings: Findings, name: str, last: LastRun) -> bool:
    """Whether a rollout that is under way can still be expected to make a member right."""
    report = findings.members[name].report
    if report is None:
        return False
    overtime = _overtime(rollout, report)
    has_time = overtime is None or overtime < 0
    state = last.verdict.state
    if state == ReceiptState.RUNNING:
        cannot_start = last.run is not None and bool(last.run.stderr)
        return has_time and not cannot_start
    if state == UNHEALTHY:  # it has recovered, or lacks a check's last result
        return has_time and not findings.answers[name].observed.unhealthy
    if state in {ReceiptState.HANDLED, NEVER_RAN} and name in rollout.turns:
        return last.verdict.problem != OUTRANKED  # its event is on its way, or it is ahead
    return last.is_not_reached


def _overtime(rollout: Deployment, report: Report) -> float | None:
    """Return the seconds since the time of a member's batch ran out, which may be negative.

    Return None if the member has not begun its run of the rollout.
    """
    if report.last is None or report.last.rollout != rollout.version.id:
        return None
    options = _options(rollout)
    return report.now - report.last.at - (options.healthy + options.patience)


def _options(rollout: Deployment) -> RolloutOptions:
    return (rollout.rollout and rollout.rollout.options) or _UNKNOWN_OPTIONS
