"""One run. Call these functions in a new process: real agents move it into namespaces."""

import socket
from dataclasses import replace
from functools import partial
lazy from pathlib import Path

from simulations.cluster.experiment import run_processes
from simulations.cluster.faults import check, check_power
from simulations.cluster.mechanism import router_for
from simulations.cluster.results.cases import judge
from simulations.cluster.results.record import OBSERVING_ENDED
from simulations.cluster.results.samples import measure, median_sizes
from simulations.cluster.results.step_figures import measure_steps
from simulations.cluster.virtual import run_virtual
from simulations.cluster.watched import run_watched
from simulations.local.scratch import ScratchFolder
from simulations.plans.effects import faults_of, with_faults
from simulations.plans.plan import Plan, PlanError
from simulations.reports.text import shortened
from simulations.sweep.caveats import caveats
from simulations.sweep.inputs import changed, stamps_of
from simulations.sweep.logs import read_logs
from simulations.sweep.task import FAILED, PASSED, UNMEASURED, VIRTUAL, Outcome
from simulations.world.shared import rare_collections
lazy from simulations.cluster.results.record import Record
lazy from simulations.sweep.task import Task

__all__ = ["check_machine", "check_settings", "run"]

MAX_TEXT = 500
"""Characters of a problem or a warning."""
MAX_WARNINGS = 5


def run(task: Task) -> Outcome:
    """Do a run and measure it. In virtual time, no invariant is checked: that would triple the cost."""
    if task.combination.on == VIRTUAL:
        return _measured(task, None)
    plan = task.combination.plan()
    before = stamps_of(plan.folder) if plan.uses_folder else {}
    with ScratchFolder("gossip-logs-") as logs:
        outcome = _measured(task, logs)
        return replace(
            outcome,
            outputs=changed(before, plan.folder),
            logs={} if outcome.status == PASSED else read_logs(logs),
        )


def _measured(task: Task, logs: Path | None) -> Outcome:
    is_virtual = task.combination.on == VIRTUAL
    host = "" if is_virtual else socket.gethostname()
    try:
        plan = task.combination.plan()
        plan = with_faults(plan, faults_of(plan, task.seed))
        if is_virtual:
            with rare_collections(collect_first=False):
                record = run_virtual(plan, task.seed)
        else:
            record, _ = run_watched(plan, partial(_on_processes, seed=task.seed, logs=logs))
        failures = [one.message for one in judge(plan, record) if one.failed]
        figures = measure(record) | measure_steps(plan, record)
        sizes = median_sizes(record)
        doubts = [*record.warnings, *caveats(plan, record)]
    except Exception as error:  # noqa: BLE001 - one run must not end the sweep, which reports it
        return Outcome(UNMEASURED, problem=_line(str(error) or repr(error)), host=host)
    if blind := [problem for problem in record.problems if problem.startswith(OBSERVING_ENDED)]:
        return Outcome(UNMEASURED, problem=_line(blind[0]), host=host)
    warnings = [_line(doubt) for doubt in doubts]
    if len(warnings) > MAX_WARNINGS:
        warnings[MAX_WARNINGS:] = [f"The run had {len(warnings)} warnings in all."]
    problem = _line(failures[0]) if failures else ""
    return Outcome(FAILED if failures else PASSED, figures, problem, warnings, host, sizes)


def _on_processes(plan: Plan, seed: int, logs: Path | None = None) -> Record:
    return run_processes(plan, lambda _row: None, logs=logs, seed=seed, count_traffic=True)


def check_machine(task: Task) -> Outcome:
    """Find out whether real agents can run a task's plan on this machine, with any seed."""
    try:
        plan = task.combination.plan()
        check(with_faults(plan, ()))
        check_power(plan)
        router_for(plan)
    except (PlanError, OSError) as error:
        problem = str(error).replace("use `gossip simulate run`", "use --on virtual")
        return Outcome(UNMEASURED, problem=problem)
    return Outcome(PASSED)


def check_settings(task: Task) -> Outcome:
    """Start one agent with a task's settings. It has rules of its own, beyond those of a plan."""
    try:
        _on_processes(Plan(nodes=1, seconds=0.001, settings=task.combination.plan().settings), 1)
    except (OSError, RuntimeError) as error:
        return Outcome(UNMEASURED, problem=f"an agent does not start with these settings: {error}")
    return Outcome(PASSED)


def _line(text: str) -> str:
    return shortened(" ".join(text.split()), MAX_TEXT)
