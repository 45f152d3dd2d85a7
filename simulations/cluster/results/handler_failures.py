"""Judge the runs of the handlers, watches and checks of ``agent_config``.

| what happened | result |
| --- | --- |
| a handler could not be started, or a check never could | the plan fails, because it has tested nothing |
| a handler failed without an excuse; see `_is_excused` | the plan fails |
| any other handler or watch failed | a warning: a fault may be the reason, or a command may expect it |
| a handler still ran at the end, or one never ran | a warning |
| a fault ended a handler, or a check was critical | nothing |
"""

from math import inf
lazy from collections.abc import Mapping, Sequence

from simulations.cluster.results.outcomes import Outcome
from simulations.cluster.results.reach import listed
from simulations.plans.steps import ON_THE_NETWORK
from simulations.reports.text import shortened
lazy from simulations.cluster.results.outcomes import HandlerRun
lazy from simulations.cluster.results.record import Deed, Record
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
    _note_failed(plan, handlers, record)
    _note_missing_outcomes(handlers, record)


def _note_failed(plan: Plan, handlers: Sequence[HandlerRun], record: Record) -> None:
    is_judged = any(step.command for step in plan.steps)
    faults = [deed for deed in record.deeds if deed.is_fault]
    first_fault = min((deed.at for deed in faults), default=inf)
    disturbed: dict[str, float] = {}  # by name: when the first event was fired after a fault
    for event in record.events.values():
        if event.at >= first_fault:
            disturbed[event.name] = min(event.at, disturbed.get(event.name, inf))
    fatal: list[HandlerRun] = []
    excused: list[HandlerRun] = []
    for run in handlers:
        if run.outcome is Outcome.FAILED and not (is_judged or _is_excused(run, faults, disturbed)):
            fatal.append(run)
        elif run.outcome in {Outcome.FAILED, Outcome.NOT_REACHED}:
            excused.append(run)
    if fatal:
        record.problems.append(f"a handler failed on {_details(fatal)}")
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


def _is_excused(run: HandlerRun, faults: Sequence[Deed], disturbed: Mapping[str, float]) -> bool:
    """Whether a run may rightly have failed.

    That is so unless it was for a user event that was fired before the first fault. It is also so if
    a fault of its node, of a program or of the network began before its end.
    """
    # An event that a program has fired is recorded without a name.
    if not run.is_fired or any(disturbed.get(name, inf) <= run.ended for name in (*run.events, "")):
        return True
    return any(
        run.node in deed.whom or deed.program or deed.action in ON_THE_NETWORK
        for deed in faults
        if deed.at <= run.ended
    )


def _details(runs: Sequence[HandlerRun]) -> str:
    first = min(runs, key=lambda run: run.ended)
    why = shortened(" ".join(first.why.split()), MAX_QUOTED)
    nodes = listed({run.node for run in runs})
    return f"{nodes}. The {first.name} on {first.node}, at {first.ended:.1f} s: {why}"
