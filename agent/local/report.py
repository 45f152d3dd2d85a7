"""Adds this agent's services and checks to its report; see `gossip.calls.reports`.

A check's status may be older than the version that a handler has just installed. So a rollout with
``-healthy`` has the checks run when the handler has ended, while they fail, and at the end of the period.
``gossip receipts -expect`` has them run until each has had one good result. Those are extra runs,
whose failures count only in its reports; see `Check.doubted_since`.

A check with `alert_only` is left out of all this. The member decides that, not the asker.

A check that has failed its extra runs fails ``-expect`` until it has had `SuccessBeforePassing` good
results. That lasts across a reload or the next deployment, but not across a restart. If the check is
removed before, ``-healthy`` takes it for removed while critical. With a `FailuresBeforeCritical` above
1, only its status counts, because quick runs would use up the failures that ride out a restart. Good
extra runs do change the status, and can so shorten a warm-up.
"""

import asyncio
from math import inf

from agent.check_runners.alias import ALIAS
from agent.check_runners.periodic import Periodic
from agent.local.checks import MAX_HEARTBEAT
from agent.model.definitions import MAINTENANCE
from agent.model.entries import Status
from gossip.consul_events import has_service
from gossip.wire.report import CriticalCheck
lazy from agent.local.checks import Check, Checks
lazy from agent.local.removed_checks import Loss
lazy from agent.local.state import LocalState
lazy from agent.local.stored_losses import StoredLosses
lazy from agent.model.entries import CheckEntry
lazy from gossip.wire.report import Question, Report

__all__ = ["add_local_state"]

MAX_CRITICAL = 8
"""Critical checks that a report names."""
LOSS_SHOWN = 3600.0
"""Seconds for which later rollouts warn of a removed check, as when a failed job is repeated."""


def add_local_state(
    local: LocalState, losses: StoredLosses, question: Question, report: Report
) -> Report:
    """Return the report with what a rollout needs for ``-service`` and ``-healthy``."""
    services = (service.entry for service in local.services.values())
    checks = [check for check in local.checks if not check.definition.alert_only]
    if question.excuses_maintenance:
        checks = [check for check in checks if not _is_excused(check, question, local)]
    critical = [check for check in checks if _counts_as_critical(check, question)]
    critical.sort(key=lambda check: check.definition.kind != MAINTENANCE)  # never cut those off
    report = report._replace(
        has_service=has_service(question.service, question.tag, services),
        healthy_for=0.0 if critical else min(report.healthy_for, local.checks.since_recovery()),
        critical=tuple(_as_critical(check.entry) for check in critical[:MAX_CRITICAL]),
        recovered=_named(local.checks.recovered) if local.checks.recovered else None,
        has_check=any(check.runner for check in checks),
    )
    if question.max_age:
        report = _with_fresh_results(report, question.max_age, checks)
    if question.healthy and report.idle_for:
        report = _with_losses(report, question, local.checks, losses.since_last_run(report))
        if question.confirms_run:
            report = _with_first_results(report, question, checks)
        else:
            report = _with_evidence(report, question, [check for check in checks if check.runner])
    if not report.has_service:
        vanished = losses.vanished(question.name, report)
        return report._replace(has_service=has_service(question.service, question.tag, vanished))
    return report


def _counts_as_critical(check: Check, question: Question) -> bool:
    """The asker judges ``-expect`` by `Report.critical` alone, so a doubt belongs there."""
    since = check.failing_since if question.confirms_run else check.critical_since
    return since is not None


def _is_excused(check: Check, question: Question, local: LocalState) -> bool:
    """Whether it may show maintenance. An alias without a runner repeats other checks of this node."""
    defined = check.definition
    if defined.kind != ALIAS or check.runner is not None:
        return defined.kind == MAINTENANCE
    lacks_service = bool(defined.alias_service) and defined.alias_service not in local.services
    return not (question.confirms_run and lacks_service)


def _with_fresh_results(report: Report, max_age: float, checks: list[Check]) -> Report:
    """Run the checks whose status may be out of date, and name them."""
    oldest = asyncio.get_running_loop().time() - max_age
    for check in checks:
        if not isinstance(check.runner, Periodic) or check.good_at >= oldest:
            continue
        check.runner.run_now()
        if check.critical_since is not None:
            continue
        if check.failed:
            report = report._replace(failing=_named(check.entry))
        else:
            report = report._replace(stale=_named(check.entry))
    return report


def _with_losses(report: Report, question: Question, checks: Checks, losses: list[Loss]) -> Report:
    """Add the checks that have disappeared. Only the `losses` since the last run began can fail it."""
    if report.last is None:
        return report
    failed = [
        _removed(one)._replace(failed_extra_runs=not one.was_critical)
        for one in losses
        if one.is_failure and _may_be_of(question.service, one)
    ]
    gone = [one for one in losses if one.went_in_run and _may_be_of(question.service, one)]
    if question.confirms_run:
        report = report._replace(lost_service=_lost_service(report, question, gone))
    elif not (failed or any(one.can_be_lost and one.entry.service_name for one in checks)):
        # The old version has deregistered, and the new one has not started.
        failed = [_removed(one)._replace(went_in_run=True) for one in gone if one.check_id]
    if failed:  # as critical checks, they stop a rollout
        critical = (*report.critical, *failed)[:MAX_CRITICAL]
        return report._replace(critical=critical, healthy_for=0.0)
    shown = [one for one in losses or checks.losses(LOSS_SHOWN) if one.check_id]
    last = CriticalCheck(shown[-1].check_id, shown[-1].service) if shown else None
    return report._replace(removed=last)


def _lost_service(report: Report, question: Question, gone: list[Loss]) -> str:
    """Name the service for which the last run was chosen, if it went during that run."""
    selector = report.last.selector if report.last else None
    if report.has_service or not (question.service and selector and selector.service):
        return ""
    return next((one.service for one in gone if _may_be_of(selector.service, one)), "")


def _may_be_of(service_filter: str, loss: Loss) -> bool:
    """Whether a lost check belongs to the node, or to a service that passes a filter, if there is one."""
    if not (service_filter and loss.service):
        return True
    return has_service(service_filter, "", [loss.as_service()])


def _removed(loss: Loss) -> CriticalCheck:
    return CriticalCheck(loss.check_id, loss.service, is_removed=True)


def _with_first_results(report: Report, question: Question, checks: list[Check]) -> Report:
    """Name a check that can be run and has had no good result since the handler ended. Run them all.

    A critical check that needs several good results is awaited until it has had them.
    """
    handler_ended_at = asyncio.get_running_loop().time() - (report.idle_for or 0.0)
    next_runs = []
    for check in checks:
        is_recovering = check.passed > 0 and check.failing_since is not None
        lacks_result = check.last_good_at < handler_ended_at or is_recovering
        if not (isinstance(check.runner, Periodic) and lacks_result):
            continue
        if question.tries_checks:
            check.runner.run_now(as_trial=True)
        next_runs.append(check.runner.next_run_in)
        failed_runs = sum(began_at >= handler_ended_at for began_at in check.failed_trials)
        if failed_runs >= report.failed_runs:
            report = report._replace(unchecked=_named(check.entry), failed_runs=failed_runs)
    return report._replace(next_run_in=min(next_runs, default=0.0))


def _with_evidence(report: Report, question: Question, checks: list[Check]) -> Report:
    """Name the checks that lack a result from the end of the period, and run those that are due."""
    now = asyncio.get_running_loop().time()
    handler_ended_at = now - (report.idle_for or 0.0)
    period_ends_at = max(handler_ended_at, now - report.healthy_for) + question.healthy
    needed_from = period_ends_at if period_ends_at <= now else handler_ended_at
    unchecked = []
    for check in checks:
        is_due = check.good_at < needed_from or check.critical_since is not None
        if is_due and question.runs_checks and isinstance(check.runner, Periodic):
            check.runner.run_now()
        if check.good_at >= period_ends_at:
            continue
        # Nobody can hurry a TTL check, and that of a nightly job must not block every rollout.
        is_slow = check.definition.ttl > max(question.patience, MAX_HEARTBEAT)
        if is_slow and not isinstance(check.runner, Periodic):
            report = report._replace(too_slow=_named(check.entry))
        else:
            unchecked.append(check)
    if not unchecked:
        return report
    # A check that can be run may be failing, so it comes first. Then the longest wait.
    worst = max(reversed(unchecked), key=lambda check: _awaited_ttl(check) or inf)
    return report._replace(
        unchecked=_named(worst.entry),
        awaited_ttl=_awaited_ttl(worst),
        awaited_warns=worst.entry.status is Status.WARNING,
    )


def _awaited_ttl(check: Check) -> float:
    """Return the TTL of a check that is good and cannot be run, or else 0."""
    if isinstance(check.runner, Periodic) or check.critical_since is not None:
        return 0.0
    return float(check.definition.ttl)


def _as_critical(entry: CheckEntry) -> CriticalCheck:
    return _named(entry)._replace(failed_extra_runs=entry.status is not Status.CRITICAL)


def _named(entry: CheckEntry) -> CriticalCheck:
    return CriticalCheck(entry.check_id, entry.service_name)
