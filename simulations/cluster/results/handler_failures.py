"""Judge the runs of the handlers, watches and checks of ``agent_config``.

| what happened | result |
| --- | --- |
| a handler could not be started, or a check never could | the plan fails, because it has tested nothing |
| a handler of a user event failed before the first fault, and no step has a ``command`` | the plan fails |
| any other handler or watch failed | a warning: a fault may be the reason, or a command may expect it |
| a handler still ran at the end, or one never ran | a warning |
| a fault ended a handler, or a check was critical | nothing |
"""

from math import inf
lazy from collections.abc import Sequence

from simulations.cluster.results.outcomes import Outcome
from simulations.cluster.results.reach import listed
from simulations.reports.text import shortened
lazy from simulations.cluster.results.outcomes import HandlerRun
lazy from simulations.cluster.results.record import Record
lazy from simulations.plans.plan import Plan

__all__ = ["note_handler_failures"]

MAX_QUOTED = 300
"""Characters of the reason of a failure."""


def note_handler_failures(plan: Plan, record: Record) -> None:
    """Add the problems and warnings. Each names the nodes, and quotes the first failure."""
    handlers = [run for run in record.handler_runs if run.kind != "check"]
    checks = [run for run in record.handler_runs if run.kind == "check"]
    # The plan's own deployment may install the script of a check.
    working = {run.name for run in checks if run.outcome in {Outcome.SUCCEEDED, Outcome.FAILED}}
    checks = [run for run in checks if run.name not in working]
    for noun, runs in (("handler", handlers), ("check", checks)):
        if not_started := [run for run in runs if run.outcome is Outcome.NOT_STARTED]:
            record.problems.append(f"a {noun} could not be started on {_details(not_started)}")
    _note_failed(handlers, _calm_until(plan, record), record)
    _note_missing_outcomes(handlers, record)


def _note_failed(handlers: Sequence[HandlerRun], calm_until: float, record: Record) -> None:
    fatal: list[HandlerRun] = []
    excused: list[HandlerRun] = []
    for run in handlers:
        if run.outcome is Outcome.FAILED and run.is_fired and run.ended < calm_until:
            fatal.append(run)
        elif run.outcome in {Outcome.FAILED, Outcome.NOT_REACHED}:
            excused.append(run)
    if fatal:
        record.problems.append(f"a handler failed without any fault on {_details(fatal)}")
    if excused:
        record.warnings.append(f"A handler failed on {_details(excused)}")


def _note_missing_outcomes(handlers: Sequence[HandlerRun], record: Record) -> None:
    if unfinished := {run.node for run in handlers if run.outcome is Outcome.UNFINISHED}:
        record.warnings.append(
            f"A handler was still running on {listed(unfinished)} when the plan ended. It was "
            "killed, so its outcome is unknown. Raise the plan's seconds, or expect its result."
        )
    for name, is_for_events in record.never_ran:
        record.warnings.append(f"The {name} ran on no node{' for an event' * is_for_events}.")
    if not record.has_handlers:
        record.warnings.append("The agent_config defines no handler, watch or check that can run.")


def _calm_until(plan: Plan, record: Record) -> float:
    """Return the second from which a handler may rightly fail."""
    if any(step.command for step in plan.steps):
        return -inf
    return min((deed.at for deed in record.deeds if deed.is_fault), default=inf)


def _details(runs: Sequence[HandlerRun]) -> str:
    first = min(runs, key=lambda run: run.ended)
    why = shortened(" ".join(first.why.split()), MAX_QUOTED)
    nodes = listed({run.node for run in runs})
    return f"{nodes}. The {first.name} on {first.node}, at {first.ended:.1f} s: {why}"
