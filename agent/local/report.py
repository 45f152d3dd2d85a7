"""Adds this agent's services and checks to its report; see `gossip.api.reports`."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING

from gossip.consul_events import has_service
from gossip.wire.report import CriticalCheck

if TYPE_CHECKING:
    from agent.local.state import LocalState
    from agent.model.entries import CheckEntry
    from gossip.wire.report import Question, Report

__all__ = ["add_local_state"]

MAX_CRITICAL = 8
"""Critical checks that a report names."""


def add_local_state(local: LocalState, question: Question, report: Report) -> Report:
    """Return the report with what a rollout needs for ``-service`` and ``-healthy``."""
    services = (service.entry for service in local.services.values())
    critical = (_named(check.entry) for check in local.checks if check.critical_since is not None)
    return report._replace(
        has_service=has_service(question.service, question.tag, services),
        healthy_for=min(report.healthy_for, local.checks.healthy_for()),
        critical=tuple(islice(critical, MAX_CRITICAL)),
        recovered=_named(local.checks.recovered) if local.checks.recovered else None,
    )


def _named(entry: CheckEntry) -> CriticalCheck:
    return CriticalCheck(entry.check_id, entry.service_name)
