"""Judge a `Record`: one `Case` per expectation, command and program, and for the pool, with the evidence."""

import re
import shlex
from collections import Counter
lazy from collections.abc import Iterator, Sequence

from simulations.cluster.results.agreement import settled, wrong_view
from simulations.cluster.results.evidence import (
    fault_logs,
    logs_around,
    output_excerpts,
    port_hint,
    status_text,
)
from simulations.cluster.results.missing_events import explain_missing, missing_events
from simulations.cluster.results.outcomes import event_text
from simulations.cluster.results.reach import undelivered
from simulations.cluster.results.workload import NOTHING_TO_CHECK, workload_cases
from simulations.plans.steps import WAN
from simulations.reports.junit import Case
from simulations.reports.text import shortened
lazy from simulations.cluster.results.outcomes import ProgramRun, Verdict
lazy from simulations.cluster.results.record import Record
lazy from simulations.plans.plan import Plan, Step

__all__ = ["cases_of", "expected", "has_failed", "is_excused", "judge", "pool_case", "summary"]

WITH_LOGS = 3
"""How many failures of one step or program show logs. The others show only their output."""
_EXCEPTION = re.compile(r'^  File ".*\n(?: .*\n){0,20}([A-Za-z_][\w.<>]*)(?::|$)', re.MULTILINE)
"""The class after the last frame of a Python traceback."""
_SECONDS = re.compile(r" after [\d.]+ s")
_MEMBER = re.compile(r"^(sees|does not know) \S+")


def judge(plan: Plan, record: Record) -> list[Case]:
    """Return the cases of a finished run, in any engine. It has passed if none of them failed."""
    return [*cases_of(plan, record), pool_case(plan, record)]


def cases_of(plan: Plan, record: Record) -> list[Case]:
    """Return the cases of the plan's workload, expectations and programs."""
    workload = workload_cases(plan.workload, record) if plan.workload else ()
    return [*workload, *_expectations(plan, record), *_programs(record)]


def has_failed(record: Record) -> bool:
    """Return whether a run has a failure already, whatever happens later."""
    return (
        bool(record.problems)
        or any(verdict.until is not None and not verdict.met for verdict in record.verdicts)
        or any(run.status for run in record.runs)
    )


def pool_case(plan: Plan, record: Record) -> Case:
    """Return whether all steps worked, views converged and events arrived."""
    problems = [problem.replace("\n  ", "; ") for problem in record.problems]
    # With a workload, the run did not wait for our agents.
    checks_agreement = record.must_agree and record.workload is None
    name = "all steps work" + ", and the nodes agree in the end" * checks_agreement
    if record.stopped and not problems:
        return Case("pool", name, "skipped", "the run stopped at its first failure")
    found = _disagreements(plan, record) if checks_agreement and not record.stopped else {}
    if not problems and not found:
        return Case("pool", name)
    reason = "a step failed" if record.failed_steps else next(iter(found), "another problem")
    return Case("pool", name, "failure", "; ".join([*problems, *found.values()]), reason=reason)


def _disagreements(plan: Plan, record: Record) -> dict[str, str]:
    """Return a message for each way in which the nodes disagreed in the end, by `Case.reason`."""
    found = {}
    if not settled(record):
        found["wrong views"] = (
            "some node did not show exactly the running nodes alive in the end: "
            f"{wrong_view(record)}. If the views only need longer, raise the plan's seconds"
        )
    if missing := missing_events(plan, record):
        found["missing events"] = (
            f"{sum(map(len, missing.values()))} deliveries of events were missing: "
            f"{explain_missing(plan, record, missing)}"
        )
    return found


def is_excused(plan: Plan, record: Record) -> bool:
    """Whether the plan allows what an engine has waited for in vain after the final heal.

    The engines wait for all deliveries, so that an expectation does not change the figures.
    """
    if not record.must_agree:
        return True
    return bool(undelivered(record)) and not _disagreements(plan, record)


def summary(cases: Sequence[Case]) -> str:
    """Return the verdict in one sentence."""
    failed = sum(case.failed for case in cases)
    if failed and all(case.reason == "undecided" for case in cases if case.failed):
        return "UNDECIDED: the workload has no verdict, so the run does not pass."
    if failed:
        return f"FAILED: {failed} of {len(cases)} checks."
    skipped = sum(case.result == "skipped" for case in cases)
    if skipped and skipped == sum(case.reason == NOTHING_TO_CHECK for case in cases):
        return f"Passed: {len(cases) - skipped} of {len(cases)} checks; {skipped} had nothing to check."
    if skipped:
        return f"Not decided: {skipped} of {len(cases)} checks."
    return f"Passed: {len(cases)} of {len(cases)} checks."


def expected(step: Step) -> str:
    """Describe what an ``expect`` or ``run`` step asks for."""
    claims = {"alive": step.alive, "failed": step.failed, "left": step.left}
    parts = [f"sees {whom} {status}" for status, whom in claims.items() if whom]
    if step.pool == WAN:
        parts[0] = f"in the WAN pool {parts[0]}"
    if step.event:
        parts.append(f"has {event_text(step.event, step.payload)}")
    if step.command:
        parts.append(shlex.join(step.command))
    times = {"within": step.within, "throughout": step.throughout}
    limits = [f"{word} {seconds:g} s" for word, seconds in times.items() if seconds]
    return ", ".join([shortened(" and ".join(parts), 100), *limits])


def _expectations(plan: Plan, record: Record) -> Iterator[Case]:
    judged = record.verdicts_by_step()
    for number, step in enumerate(plan.steps):
        if not step.has_verdicts:
            continue
        group = f"{step.display_name(number)} ({expected(step)})"
        verdicts = sorted(judged.get(number, ()), key=lambda v: v.node)
        if not verdicts:
            why = "it never began" if step.when else f"the run ended before second {step.at:g}"
            yield Case(group, group, "skipped", why)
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
    exception = _exception(verdict.output)
    message += exception
    if verdict.tries and (step.within or step.throughout):
        message += f" ({verdict.tries_text})"
    message += port_hint(verdict.output)
    excerpts = list(output_excerpts(verdict.output, verdict.file))
    if with_logs:
        excerpts += fault_logs(record, verdict.until)
        excerpts += logs_around(record, verdict.node, verdict.until)
    reason = _reason(verdict.why) + exception
    moments = [(verdict.until, verdict.node)] if verdict.node else []
    return Case(group, name, "failure", message, excerpts, took, reason=reason, moments=moments)


def _reason(why: str) -> str:
    """Reduce `Verdict.why` to what another run would repeat: no details, members or times."""
    parts = _SECONDS.sub("", why.partition(": ")[0]).split(", ")
    return ", ".join(sorted({_MEMBER.sub(r"\1 a member", part) for part in parts}))


def _exception(output: str) -> str:
    """Name the last exception in an output. Python exits with 1 for it, like a check that says no."""
    classes = _EXCEPTION.findall(output)
    return f" after {classes[-1]}" if classes else ""


def _end_text(run: ProgramRun) -> str:
    where = " in the background" if run.daemon_status else ""
    return f"at {run.ended or 0.0:.1f} s with {status_text(run.status or 0)}{where}"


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
        ends = ", and ".join(_end_text(run) for run in some if run.status)
        at, status, output = errors[0]
        failures[program] += 1
        logs = logs_around(record, node, at) if failures[program] <= WITH_LOGS else ()
        yield Case(
            group,
            name,
            "failure",
            f"{name} ended by itself {ends}{port_hint(output)}",
            [*output_excerpts(output), *logs],
            reason=status_text(status) + _exception(output),
            moments=[(at, node)],
        )
