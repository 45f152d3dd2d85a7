"""Names this agent's failing checks in its report, for a message or an explanation elsewhere."""

from __future__ import annotations

from typing import TYPE_CHECKING

from agent.model.definitions import MAINTENANCE
from agent.pools.phrases import shorten
from gossip.wire.report import FailingCheck

if TYPE_CHECKING:
    from collections.abc import Iterable

    from agent.local.checks import Check
    from agent.local.reporting.troubles import Troubles
    from gossip.wire.report import Question, Report

__all__ = ["MAX_FAILING", "MAX_NAME", "MAX_OUTPUT", "add_failing_checks"]

MAX_FAILING = 16
"""Checks that a report lists. The others are counted."""
MAX_NAME = 256
MAX_OUTPUT = 512
"""Characters of a name or an ID, and of a check's output."""


def add_failing_checks(
    checks: Iterable[Check],
    troubles: Troubles,
    question: Question,
    report: Report,
    *,
    reports_checks: bool,
) -> Report:
    """Return the report with the checks that are critical, or are reported and have not recovered.

    Output can hold secrets, so it leaves only a member that `reports_checks`.
    """
    if not question.wants_checks:
        return report
    keys = {check_id: one.key for check_id, one in troubles.by_check.items() if one.key}
    failing = [
        check
        for check in checks
        if check.definition.kind != MAINTENANCE
        if check.is_failing or check.definition.id in keys
    ]
    failing.sort(key=lambda check: check.definition.id not in keys)
    with_output = question.wants_output and reports_checks
    listed = (
        _described(check, keys.get(check.definition.id, ""), with_output=with_output)
        for check in failing[:MAX_FAILING]
    )
    return report._replace(
        failing_checks=tuple(listed), failing_count=len(failing), reports_checks=reports_checks
    )


def _described(check: Check, key: str, *, with_output: bool) -> FailingCheck:
    entry = check.entry
    return FailingCheck(
        id=shorten(entry.check_id, MAX_NAME),
        name=shorten(entry.name, MAX_NAME),
        service=entry.service_name,  # whole, because rights go by it
        key=key,
        is_critical=check.is_failing,
        has_result=check.has_result or bool(key and check.keeps_status),
        output=shorten(check.missed_update or entry.output, MAX_OUTPUT) if with_output else None,
    )
