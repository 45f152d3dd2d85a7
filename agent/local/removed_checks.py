"""Remembers the checks that were removed, because a health gate must not take that for a recovery.

An application that fails may deregister, or be deregistered for being critical. Checks are compared
by the name of their service, since their IDs often change at each start. This file does no I/O;
`agent.local.stored_losses` carries the result over a restart.
"""

from math import inf
from typing import NamedTuple
lazy from collections.abc import Iterable

from agent.model.entries import ServiceEntry, Status
lazy from agent.model.entries import CheckEntry

__all__ = ["MAX_REMOVED", "Loss", "RemovedChecks", "Trace"]

MAX_REMOVED = 256
"""Removed checks that are remembered. The oldest are dropped."""


class Trace(NamedTuple):
    """What matters here of a check. The attributes are those of `agent.local.checks.Check`."""

    entry: "CheckEntry"
    added_at: float
    good_at: float
    failing_since: float | None
    has_result: bool


class _Removal(NamedTuple):
    """A check as it was at its removal. It `was_reaped` if the agent removed it for being critical.

    `before_at` is the time of the previous removal under its ID.
    """

    check: Trace
    at: float
    was_reaped: bool
    before_at: float


class Loss(NamedTuple):
    """A check that is gone, and that no new check of its service has replaced.

    It is stored as JSON, so do not rename a field or change its default.

    Attributes:
        check_id: empty if a service without any check is gone.
        service: the name of its service, if it had one.
        is_failure: it was critical, and no check of its service has had a good result since. The
            clean-up of something that was dead already is no failure, as long as another service passes.
        was_critical: its status was critical. Otherwise a failure is one of its extra runs.
        went_in_run: its service lost it while the handler ran, and has had no check since.
        is_new: it was also added after that run began.
        tags: those of its service.
    """

    check_id: str
    service_id: str = ""
    service: str = ""
    is_failure: bool = False
    was_critical: bool = False
    went_in_run: bool = False
    is_new: bool = False
    tags: tuple[str, ...] = ()

    def as_service(self) -> ServiceEntry:
        """Return its service, as far as an event's filters need it."""
        return ServiceEntry(node="", id=self.service_id, service=self.service, tags=self.tags)


class RemovedChecks:
    """The checks that one agent has removed since its start."""

    def __init__(self) -> None:
        self._removed: dict[tuple[str, str], _Removal] = {}  # oldest first

    def __len__(self) -> int:
        return len(self._removed)

    def note(self, check: Trace, now: float, *, was_reaped: bool) -> None:
        """Remember a check that is being removed. One without an ID stands for its service."""
        entry = check.entry
        key = entry.check_id, "" if entry.check_id else entry.service_id
        before = self._removed.pop(key, None)
        self._removed[key] = _Removal(check, now, was_reaped, before.at if before else -inf)
        if len(self._removed) > MAX_REMOVED:
            del self._removed[next(iter(self._removed))]

    def losses(self, since: float, run_ended_at: float, present: Iterable[Trace]) -> list[Loss]:
        """Return the checks that were lost after some time, given the `present` ones."""
        removed = [one for one in self._removed.values() if one.at >= since]
        if not removed:
            return []
        replaced = set()
        good_at: dict[str, float] = {}
        present = list(present)
        for check in present:
            if check.added_at >= since:  # the gate judges the new check instead
                replaced.add(check.entry.service_name)
        for check in (*present, *(one.check for one in removed)):
            if service := check.entry.service_name:  # one node check says nothing about another
                good_at[service] = max(good_at.get(service, check.good_at), check.good_at)
        passing = _passing_services(present)
        outlived_run = {one.check.entry.service_name for one in removed if one.at > run_ended_at}
        losses = []
        for check, removed_at, was_reaped, before_at in removed:
            replaces_older = before_at >= since
            entry = check.entry
            service = entry.service_name
            if service not in replaced:
                has_good_check = service in good_at and good_at[service] >= removed_at
                # A new check starts as critical. A handler may register one just to drain traffic.
                is_unproven = check.added_at >= since and not check.has_result
                was_failing = check.failing_since is not None
                was_dead_before = check.failing_since is not None and check.failing_since < since
                is_clean_up = was_dead_before and not was_reaped and bool(passing - {service})
                is_failure = was_failing and not (has_good_check or is_unproven or is_clean_up)
                losses.append(
                    Loss(
                        entry.check_id,
                        entry.service_id,
                        service,
                        is_failure,
                        was_critical=entry.status is Status.CRITICAL,
                        went_in_run=bool(service) and service not in outlived_run,
                        is_new=check.added_at >= since and not replaces_older,
                        tags=entry.service_tags,
                    )
                )
        return losses


def _passing_services(checks: list[Trace]) -> set[str]:
    """Return the names of the services that have a check, and no critical one."""
    checked = {check.entry.service_name for check in checks if check.entry.service_name}
    failing = {check.entry.service_name for check in checks if check.failing_since is not None}
    return checked - failing
