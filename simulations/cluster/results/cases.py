"""Judge a `Record`: one `Case` per expectation, command and program, and for the pool, with the evidence."""

from __future__ import annotations

import re
import shlex
import signal
from collections import Counter, deque
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from simulations.cluster.results.workload import workload_cases
from simulations.local.program import earlier_log
from simulations.reports.junit import Case, Excerpt
from simulations.reports.text import shortened

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence
    from pathlib import Path

    from simulations.cluster.results.outcomes import ProgramRun, Verdict
    from simulations.cluster.results.record import Record
    from simulations.plans.plan import Plan, Step

__all__ = ["cases_of", "expected", "has_failed", "pool_case", "summary"]

WITH_LOGS = 3
"""How many failures of one step or program show logs. The others show only their output."""
OUTPUT_LINES = 20
LINES_BEFORE = 12
LINES_AFTER = 4
SECONDS_AFTER = 2.0
WIDTH = 300
"""Characters after which a line of output is cut."""
_STAMP = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}")


def cases_of(plan: Plan, record: Record) -> list[Case]:
    """Return the cases of the plan's workload, expectations and programs."""
    workload = workload_cases(plan.workload, record, _logs) if plan.workload else ()
    return [*workload, *_expectations(plan, record), *_programs(record)]


def has_failed(record: Record) -> bool:
    """Return whether a run has a failure already, whatever happens later."""
    return (
        bool(record.problems)
        or any(verdict.until is not None and not verdict.met for verdict in record.verdicts)
        or any(run.status for run in record.runs)
    )


def pool_case(record: Record) -> Case:
    """Return whether all steps worked, views converged and events arrived."""
    wrong = [problem.replace("\n  ", "; ") for problem in record.problems]
    name = "all steps work, and the nodes agree in the end"
    if record.stopped and not wrong:
        return Case("pool", name, "skipped", "the run stopped at its first failure")
    if record.workload is not None:  # the run did not wait for our agents
        return Case("pool", "all steps work", "failure" if wrong else "passed", "; ".join(wrong))
    if not record.stopped and not record.settled():
        wrong.append("some node did not show exactly the running nodes alive in the end")
    if not record.stopped and (missing := record.undelivered()):
        wrong.append(f"{missing} deliveries of events were missing")
    return Case("pool", name, "failure" if wrong else "passed", "; ".join(wrong))


def summary(cases: Sequence[Case]) -> str:
    """Return the verdict in one sentence."""
    failed = sum(case.failed for case in cases)
    if failed:
        return f"FAILED: {failed} of {len(cases)} checks."
    if skipped := sum(case.result == "skipped" for case in cases):
        return f"Not decided: {skipped} of {len(cases)} checks."
    return f"Passed: {len(cases)} of {len(cases)} checks."


def expected(step: Step) -> str:
    """Describe what an ``expect`` or ``run`` step asks for."""
    claims = {"alive": step.alive, "failed": step.failed, "left": step.left}
    parts = [f"sees {whom} {status}" for status, whom in claims.items() if whom]
    if step.event:
        parts.append(f"has the event {step.event}")
    if step.command:
        parts.append(shlex.join(step.command))
    times = {"within": step.within, "throughout": step.throughout}
    limits = [f"{word} {seconds:g} s" for word, seconds in times.items() if seconds]
    return ", ".join([shortened(" and ".join(parts), 100), *limits])


def _expectations(plan: Plan, record: Record) -> Iterator[Case]:
    for number, step in enumerate(plan.steps):
        if not step.has_verdicts:
            continue
        group = f"{step.display_name(number)} ({expected(step)})"
        verdicts = sorted((v for v in record.verdicts if v.step == number), key=lambda v: v.node)
        if not verdicts:
            yield Case(group, group, "skipped", f"the run ended before second {step.at:g}")
        unmet = 0
        for verdict in verdicts:
            case = _expectation(record, step, group, verdict, with_logs=unmet < WITH_LOGS)
            unmet += case.failed
            yield case


def _expectation(
    record: Record, step: Step, group: str, verdict: Verdict, *, with_logs: bool
) -> Case:
    name = f"{group} on {verdict.node or 'no node'}"
    if verdict.until is None:
        return Case(group, name, "skipped", "the run ended before it was decided")
    took = verdict.until - verdict.at
    if verdict.met:
        return Case(group, name, seconds=took)
    since = f", checked since {verdict.at:.1f} s" if took >= 0.1 else ""
    message = f"expectation {name} was unmet at {verdict.until:.1f} s{since}: {verdict.why}"
    if step.do == "run":
        message = f"step {name} failed at {verdict.until:.1f} s: {verdict.why}"
    logs = _logs(record, verdict.node, verdict.until) if with_logs else ()
    return Case(group, name, "failure", message, [*_output(verdict.output), *logs], took)


def _programs(record: Record) -> Iterator[Case]:
    runs: dict[tuple[str, str], list[ProgramRun]] = {}
    for run in record.runs:
        runs.setdefault((run.program, run.node), []).append(run)
    failures = Counter[str]()
    for (program, node), some in sorted(runs.items()):
        group = f"program {program}"
        name = f"{group} on {node}"
        errors = [(run.ended or 0.0, run.status, run.output) for run in some if run.status]
        if not errors:
            yield Case(group, name)
            continue
        ends = ", and ".join(f"at {at:.1f} s with {_status(status)}" for at, status, _ in errors)
        at, _, output = errors[0]
        failures[program] += 1
        logs = _logs(record, node, at) if failures[program] <= WITH_LOGS else ()
        yield Case(
            group, name, "failure", f"{name} ended by itself {ends}", [*_output(output), *logs]
        )


def _status(status: int) -> str:
    if status > 0:
        return f"exit status {status}"
    return f"signal {-status} ({signal.strsignal(-status)})"


def _output(text: str) -> Iterator[Excerpt]:
    if lines := text.rstrip().splitlines():
        yield Excerpt("Last output", _shown(lines[-OUTPUT_LINES:]))


def _shown(lines: Iterable[str]) -> list[str]:
    return [shortened(line.rstrip("\r\n").expandtabs(), WIDTH) for line in lines]


def _logs(record: Record, node: str, at: float) -> Iterator[Excerpt]:
    """Yield the lines around second `at` from each log of a node."""
    moment, end = (_stamp(record.epoch + at + later) for later in (0.0, SECONDS_AFTER))
    for (owner, _), path in sorted(record.logs.items()):
        if owner != node:
            continue
        before: deque[str] = deque(maxlen=LINES_BEFORE)
        after: list[str] = []
        stamp = ""
        for line in _lines(path):
            if found := _STAMP.match(line):  # the lines of a traceback have none
                stamp = found[0]
            if stamp > end or len(after) == LINES_AFTER:
                break
            (before if stamp <= moment else after).append(line)
        if before or after:
            title = f"{path.name} around {moment[11:]}Z"
            yield Excerpt(title, _shown([*before, *after]), len(after))


def _stamp(unix: float) -> str:
    return datetime.fromtimestamp(unix, UTC).strftime("%Y-%m-%dT%H:%M:%S.%f")[:-3]


def _lines(log: Path) -> Iterator[str]:
    for path in (earlier_log(log), log):
        if path.is_file():
            with path.open(encoding="utf-8", errors="backslashreplace", newline="\n") as file:
                yield from file
