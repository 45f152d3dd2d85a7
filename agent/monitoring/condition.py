"""Formats a member's checks, past troubles and last runs for `explain`, as far as the token may see."""

from math import ceil
from typing import Any
lazy from collections.abc import Iterable

from agent.acl.needs import may_read
from agent.flags import as_argument
from agent.model.entries import CheckEntry, Status
from agent.monitoring.critical import is_maintenance
from agent.monitoring.incidents.rendering import timestamp
from agent.monitoring.outages import check_story
from agent.pools.phrases import counted, roughly
from gossip.wire.receipt import ReceiptState
lazy from agent.acl.rights import Rights
lazy from agent.monitoring.inquiries import Statement
lazy from gossip.wire.report import FailingCheck, PastTrouble, Run

__all__ = ["Condition", "may_read_output"]

MAX_CHECKS = 5
"""Checks of the overview that an explanation repeats."""
NOT_REPORTED = (
    "Warnings are not reported. A program's exit status 1 is a warning, and 2 is critical."
)


def may_read_output(rights: Rights | None, member: str) -> bool:
    """Whether a reader gets the output of those checks of a member that it may see."""
    return rights is None or rights.reads("agent", member)


class Condition:
    """The checks and runs of the member `name`, without what `rights` hide.

    Args:
        listed: the overview's critical checks, which this agent or the catalog knows without asking.
        is_unhealthy: the member's tag says so.
    """

    def __init__(
        self,
        name: str,
        statement: Statement,
        rights: Rights | None,
        listed: Iterable[CheckEntry] = (),
        *,
        is_unhealthy: bool = False,
    ) -> None:
        self._name = name
        self._statement = statement
        self._rights = rights
        self._is_unhealthy = is_unhealthy
        checks = [check for check in statement.checks if not check.event]
        self._deployments = [check.event for check in statement.checks if check.event]
        self._failing = [check for check in checks if self._may_see(check)]
        # Only a member that tells the pool of its failures reveals that a hidden check has one.
        hidden = 0 if statement.reports_checks else len(checks) - len(self._failing)
        self._omitted = statement.total - len(self._deployments) - len(self._failing) - hidden
        # The pool is not told of warnings, so hidden ones are not counted. It was told of troubles.
        warnings, troubles = statement.warnings or (), statement.troubles or ()
        self._warnings = [check for check in warnings if self._may_see(check)]
        self._warnings_omitted = statement.warning_total - len(warnings)
        self._troubles = [one for one in reversed(troubles) if self._may_see(one.check)]
        self._troubles_omitted = len(troubles) - len(self._troubles)
        self._runs = [
            run for run in statement.runs if rights is None or rights.reads("event", run.name)
        ]
        self._listed = [check for check in listed if check.node == name][:MAX_CHECKS]

    def notes(self) -> list[str]:
        """Return a sentence for each check."""
        notes = [*map(check_story, self._only_listed()), *self._stated_notes()]
        if overdue := self._statement.maintenance_overdue:
            notes.append(
                f"{self._name} is still in maintenance, although its -for ran out"
                f" {roughly(overdue)} ago."
            )
        elif self._failing and self._statement.in_maintenance and self._statement.reports_checks:
            notes.append(
                f"{self._name} or one of its services is in maintenance, whose checks it does not"
                " report. `gossip maint -disable` there ends that; for a service, add -service=ID."
            )
        return notes

    def next_step(self) -> str:
        """Return what to do about the checks, the runs and the maintenance, if anything."""
        steps = [self._step_for_checks(), self._step_for_runs()]
        if self._statement.maintenance_overdue:
            steps.append(f"If the work is done, run `gossip maint -disable` on {self._name}.")
        return " ".join(filter(None, steps))

    def _step_for_runs(self) -> str:
        """Advise on the newest failure. Only the receipts have its error and the other members."""
        for run in self._runs:
            if run.state is ReceiptState.FAILED:
                wanted = "what is known of that run" if run.is_unknown else "the handler's error"
                return f"Run `gossip receipts {as_argument(run.name)}` for {wanted}."
        return ""

    def _step_for_checks(self) -> str:
        name = self._name
        subjects = [
            *(
                one.service or one.name
                for one in self._failing
                if (one.is_critical and one.has_result) or one.failed_runs > 0
            ),
            *(
                one.service_name or one.name
                for one in self._only_listed()
                if not is_maintenance(one)
            ),
        ]
        if subjects:
            return f"Look at {subjects[0]} on {name}."
        if self._omitted or (self._is_unhealthy and self._statement.problem):
            return f"Run `gossip top` on {name} for its checks."
        if self._warnings:
            return f"Look at {self._warnings[0].service or self._warnings[0].name} on {name}."
        if any(check.is_critical for check in self._failing):
            return f"Wait for the first result. If none comes, look at the check on {name}."
        if self._failing or (self._is_unhealthy and not self._deployments):
            return "Wait: it has recovered once its checks stay good for its report_checks delay."
        return ""

    def render(self) -> dict[str, Any]:
        """Return the fields ``Checks`` and ``LastRuns``."""
        statement = self._statement
        warnings = list(map(_render_output, self._warnings))
        troubles = list(map(_render_trouble, self._troubles))
        return {
            "Checks": {
                "Known": not statement.problem,
                "Problem": statement.problem,
                "Reports": statement.reports_checks,
                "Failing": list(map(_render_check, self._failing)),
                "Omitted": self._omitted,
                "OutputHidden": self._why_no_output(),
                "Notes": self._stated_notes(),
                "Warnings": None if statement.warnings is None else warnings,
                "WarningsOmitted": self._warnings_omitted,
                "Troubles": None if statement.troubles is None else troubles,
                "TroublesOmitted": self._troubles_omitted,
                "MaintenanceOverdue": ceil(statement.maintenance_overdue),
            },
            "LastRuns": list(map(_render_run, self._runs)),
        }

    def _may_see(self, check: FailingCheck) -> bool:
        entry = CheckEntry(
            node=self._name,
            check_id=check.id,
            name=check.name,
            status=Status.CRITICAL,
            service_name=check.service,
        )
        return self._rights is None or may_read(self._rights, entry)

    def _only_listed(self) -> list[CheckEntry]:
        """Return the listed checks that add something to the statement, if only their output."""
        stated = {check.id: check for check in self._failing}
        return [
            check
            for check in self._listed
            if check.check_id not in stated
            or (check.output and stated[check.check_id].output is None)
        ]

    def _stated_notes(self) -> list[str]:
        told = {check.check_id for check in self._only_listed()}
        checks = [check for check in self._failing if check.id not in told]
        notes = [*map(self._deployment_story, self._deployments), *map(self._story, checks)]
        if self._omitted:
            notes.append(f"Not shown: {counted(self._omitted, 'failing check')} of {self._name}.")
        notes += self._warning_notes()
        if (checks or self._warnings) and (why := self._why_no_output()):
            notes.append(why)
        return notes

    def _deployment_story(self, event: str) -> str:
        is_readable = self._rights is None or self._rights.reads("event", event)
        subject = f'the retained event "{event}"' if is_readable else "a retained event"
        return f"The handler of {subject} has failed on {self._name}, and has not succeeded since."

    def _warning_notes(self) -> list[str]:
        notes = [
            _with_output(f"{self._subject(check)} has a warning", check) for check in self._warnings
        ]
        if self._warnings_omitted:
            notes.append(
                f"Not shown: {counted(self._warnings_omitted, 'warning')} of {self._name}."
            )
        return [*notes, NOT_REPORTED] if notes else []

    def _subject(self, check: FailingCheck) -> str:
        service = f" of {check.service}" if check.service else ""
        return f'The check "{check.name}"{service} on {self._name}'

    def _story(self, check: FailingCheck) -> str:
        subject = self._subject(check)
        if check.is_removed:
            return _with_output(f"{subject} was critical, so its service was deregistered", check)
        if check.failed_runs > 0:
            runs = counted(check.failed_runs, "run")
            return f"{subject} has just failed {runs}, which is below its failures_before_critical."
        if not check.has_result:
            return f"{subject} has no result yet."
        if not check.is_critical:
            return f"{subject} was reported, and is not critical now."
        return _with_output(f"{subject} is critical", check)

    def _why_no_output(self) -> str:
        if not (self._failing or self._warnings or self._troubles) or self._statement.problem:
            return ""
        if not self._statement.reports_checks:
            return f"{self._name} sends no output of checks, because it lacks report_checks."
        if not may_read_output(self._rights, self._name):
            return f"The output of checks needs a token with agent read for {self._name}."
        return ""


def _with_output(text: str, check: FailingCheck) -> str:
    output = " ".join((check.output or "").split()).rstrip(".")
    return f"{text}: {output}." if output else f"{text}."


def _render_names(check: FailingCheck) -> dict[str, Any]:
    return {"CheckID": check.id, "Name": check.name, "ServiceName": check.service}


def _render_output(check: FailingCheck) -> dict[str, Any]:
    return {**_render_names(check), "Output": check.output}


def _render_trouble(trouble: PastTrouble) -> dict[str, Any]:
    return {
        **_render_output(trouble.check),
        "Start": timestamp(trouble.start) if trouble.start else None,
        "End": timestamp(trouble.end) if trouble.end else None,
        "Ending": trouble.ending,
        "SpansRestart": trouble.spans_restart,
    }


def _render_check(check: FailingCheck) -> dict[str, Any]:
    return {
        **_render_names(check),
        "Critical": check.is_critical,
        "HasResult": check.has_result,
        "Reported": bool(check.key),
        "Output": check.output,
        "Removed": check.is_removed,
    }


def _render_run(run: Run) -> dict[str, Any]:
    return {
        "Name": run.name,
        "Payload": run.payload,
        "State": "unknown" if run.is_unknown else run.state.value,
        "Exit": run.exit,
        "Time": timestamp(run.at),
    }
