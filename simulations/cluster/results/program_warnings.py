"""Warn when a run tested less of the user's programs than its plan suggests.

None of these fails the run, because each also occurs in correct plans: a program may only set
something up, a script may kill its own helper, and a full disk may be meant for the agent.
"""

lazy from collections.abc import Iterator, Sequence

from simulations.cluster.results.evidence import status_text
lazy from simulations.cluster.results.outcomes import ProgramRun
lazy from simulations.cluster.results.record import Record
lazy from simulations.plans.plan import Plan

__all__ = ["program_warnings"]


def program_warnings(plan: Plan, record: Record) -> Iterator[str]:
    """Yield sentences for `Record.warnings`."""
    yield from _early_ends(plan, record)
    yield from _forced_stops(plan, record)
    yield from _spared_disks(plan, record)
    yield from _undamaged_files(plan, record)
    yield from _empty_folders(plan, record)
    yield from _slow_tries(plan, record)


def _early_ends(plan: Plan, record: Record) -> Iterator[str]:
    faults = [deed for deed in record.deeds if deed.is_fault]
    for program in plan.programs:
        ended = [run for run in record.runs if run.program == program.name and run.status == 0]
        ended.sort(key=lambda run: run.ended or 0.0)
        if died := [run for run in ended if run.daemon_status]:
            yield (
                f"Program {program.name} went into the background, and died there with "
                f"{status_text(died[0].daemon_status)} {_when_and_where(died)}. "
                "A script may stop its own helper in this way. "
                "Run it in the foreground, so that this fails the plan."
            )
        elif ended and any(fault.until >= (ended[0].ended or 0.0) for fault in faults):
            yield (
                f"Program {program.name} ended with exit status 0 {_when_and_where(ended)}, "
                "before the faults were over. They do not test a program that has ended."
            )


def _forced_stops(plan: Plan, record: Record) -> Iterator[str]:
    for program in plan.programs:
        killed = [run for run in record.runs if run.program == program.name and run.killed_after]
        if killed:
            yield (
                f"Program {program.name} got SIGTERM {_when_and_where(killed)}, and was killed "
                f"because it still ran {killed[0].killed_after:.1f} s later. So that was no clean "
                "stop. A leave kills it after its timeout, and so does a join or restart of its node."
            )


def _when_and_where(runs: Sequence[ProgramRun]) -> str:
    others = len({run.node for run in runs}) - 1
    more = f" (and on {others} more)" if others else ""
    return f"at {runs[0].ended:.1f} s on {runs[0].node}{more}"


def _spared_disks(plan: Plan, record: Record) -> Iterator[str]:
    filled = {step.program for step in plan.steps if step.do == "disk_full"}
    for deed in record.deeds:
        if deed.what != "disk_full" or deed.step is None:
            continue
        if spared := sorted({run.program for run in record.runs if run.node in deed.whom} - filled):
            yield (
                f"{plan.steps[deed.step].display_name(deed.step)} filled only the agent's disk. "
                f'Add program = "{spared[0]}" to fill that program\'s GOSSIP_FOLDER.'
            )


def _undamaged_files(plan: Plan, record: Record) -> Iterator[str]:
    for deed in record.deeds:
        if deed.what != "disk_damage" or deed.step is None:
            continue
        if plan.workload or any(run.node in deed.whom for run in record.runs):
            yield (
                f"{plan.steps[deed.step].display_name(deed.step)} damaged only the agent's snapshot. "
                "It cannot reach the files of your programs. To drop their unsynced data, "
                "use kill with power = true."
            )


def _empty_folders(plan: Plan, record: Record) -> Iterator[str]:
    for program in plan.programs:
        nodes = {
            cut.node
            for cut in record.power_cuts
            for folder in cut.folders
            if folder.program == program.name and folder.held_no_file
        }
        if nodes:
            more = f" (and on {len(nodes) - 1} more)" if len(nodes) > 1 else ""
            yield (
                f"Program {program.name} had no file in its GOSSIP_FOLDER when the power was cut on "
                f"{min(nodes)}{more}. A power cut does not reach files in other places."
            )


def _slow_tries(plan: Plan, record: Record) -> Iterator[str]:
    slow = [verdict for verdict in record.verdicts if verdict.met and verdict.slow]
    slowest = {verdict.step: verdict for verdict in sorted(slow, key=lambda v: v.longest)}
    for number, verdict in sorted(slowest.items()):
        step = plan.steps[number]
        yield (
            f"{step.display_name(number)} was met on {verdict.node}, but its answers were too slow "
            f"to cover throughout = {step.throughout:g} s ({verdict.tries_text}). "
            "If a slow answer is a failure, give the command a timeout."
        )
