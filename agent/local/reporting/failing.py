"""Names this agent's failing checks in its report, for a message or an explanation elsewhere.

An explanation also gets the warnings and the past troubles.
"""

from agent.local.reporting.deployments import PREFIX, event_of
from agent.local.reporting.excerpts import MAX_SUBJECT, excerpt_of
from agent.model.definitions import MAINTENANCE
from agent.model.entries import Status
from gossip.wire.report import FailingCheck
lazy from agent.local.checks import Check, Checks
lazy from agent.local.reporting.reporter import CheckReporter
lazy from gossip.wire.report import Question, Report

__all__ = ["MAX_FAILING", "add_failing_checks"]

MAX_FAILING = 16
"""Failing checks that a report lists, and warnings. The others are counted."""


def add_failing_checks(
    checks: Checks,
    reporter: CheckReporter,
    question: Question,
    report: Report,
    *,
    reports_checks: bool,
) -> Report:
    """Return the report with the checks that are critical, or are reported and have not recovered.

    The reported deployments come first. Output can hold secrets, so it leaves only a member that
    `reports_checks`.
    """
    if not question.wants_checks:
        return report

    def shown(check: FailingCheck) -> FailingCheck:
        return check if question.wants_output and reports_checks else check._replace(output=None)

    keys = {check_id: one.key for check_id, one in reporter.troubles.by_check.items() if one.key}
    failing = [
        check
        for check in (*checks, *reporter.reaped.values())
        if check.definition.kind != MAINTENANCE
        if check.is_failing or check.definition.id in keys
    ]
    failing.sort(key=lambda check: check.definition.id not in keys)
    if len(keys) > MAX_FAILING:  # the newest incident's message has yet to name its checks
        failing.sort(key=lambda check: keys.get(check.definition.id, ""), reverse=True)
    deployments = [_deployment(event_of(one), key) for one, key in keys.items() if event_of(one)]
    described = (
        _described(check, keys.get(check.definition.id, ""), checks)
        for check in failing[:MAX_FAILING]
    )
    listed = [*deployments, *described][:MAX_FAILING]
    report = report._replace(
        failing_checks=tuple(map(shown, listed)),
        failing_count=len(deployments) + len(failing),
        reports_checks=reports_checks,
    )
    if not question.wants_troubles:
        return report
    warnings = [one for one in checks if one.entry.status is Status.WARNING and not one.is_failing]
    return report._replace(
        warning_checks=tuple(shown(excerpt_of(check)) for check in warnings[:MAX_FAILING]),
        warning_count=len(warnings),
        troubles=tuple(one._replace(check=shown(one.check)) for one in reporter.past_troubles()),
    )


def _deployment(event: str, key: str) -> FailingCheck:
    """Only `event` has the name, because readers show the other fields without event rights."""
    return FailingCheck(PREFIX, "a deployment", key=key, event=event[: MAX_SUBJECT + 1])


def _described(check: Check, key: str, present: Checks) -> FailingCheck:
    is_told = check.is_failing and check.has_result
    return excerpt_of(check)._replace(
        key=key,
        is_critical=check.is_failing,
        has_result=check.has_result or bool(key and check.keeps_status),
        is_removed=present.get(check.definition.id) is not check,
        failed_runs=0 if is_told else check.failed + check.early_failures,
    )
