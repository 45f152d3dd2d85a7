"""What ``run`` and ``cluster`` do for a plan with ``[chaos]``: count, shrink and write its faults.

A fault counts only if it was carried out, and one of the network only if it touched a packet. A
failure that does not repeat is not shrunk, and neither is an undecided run. On processes, the
shortest plan runs once more. If it then passes, it and the plan without faults each run twice more.
``report.json`` has the summary under ``chaos``. The JUnit file leaves out the runs of shrinking.
"""

import shlex
import sys
from collections import Counter
from dataclasses import replace
from pathlib import Path
from typing import Any, Protocol
lazy from collections.abc import Callable, Iterator, Sequence

from simulations.commands.run_files import FIRST, discard_first
from simulations.plans.chaos import suspects
from simulations.plans.effects import faults_of, with_faults
from simulations.plans.file import save_plan
from simulations.plans.plan import PlanError
from simulations.plans.shrink import Shortening
from simulations.reports.junit import Case
from simulations.reports.text import link, markdown, printable
lazy from simulations.cluster.results.record import Record
lazy from simulations.plans.chaos import DrawnFault
lazy from simulations.plans.plan import Plan
lazy from simulations.reports.document import Document

__all__ = ["SMALLEST", "Search", "repeat_command", "shortening_progress"]

DRAWN, SMALLEST = "drawn.toml", "smallest.toml"


class _Run(Protocol):
    @property
    def record(self) -> Record: ...
    @property
    def cases(self) -> Sequence[Case]: ...


def repeat_command(command: str, path: Path, seed: int) -> str:
    """Return the command that runs a written plan."""
    return f"gossip simulate {command} {shlex.quote(str(path))} --seed {seed}"


def shortening_progress(search: Shortening[Any], what: str) -> None:
    """Announce the run that begins, on standard error."""
    left = f"{len(search.items)} of {len(search.original)} {what} left"
    sys.stderr.write(f"... shrinking, run {search.runs}: {left}\n")


class Search[Run: _Run]:
    """The seeds of one plan. Call `draw` and `add` for each, and `shrink` if it `has_finding`.

    Attributes:
        plan: the ordinary plan of `run`.
        run: the run to report: that of the last seed, or of the shortest plan that failed.
        again: the command that repeats `run`.
    """

    plan: Plan
    run: Run
    again: str

    def __init__(self, command: str, plan: Plan, source: str, folder: Path, seeds: int) -> None:
        assert plan.chaos is not None  # noqa: S101 - the caller has checked
        self.interrupted = False
        self._command, self._own, self._chaos = command, plan, plan.chaos
        self._folder, self._seeds = folder, seeds
        self._happened = Counter(dict.fromkeys(plan.chaos.faults, 0))
        self._drawn = self._done = self._seed = 0
        self._faults: Sequence[DrawnFault] = ()
        self._search: Shortening[DrawnFault] | None = None
        self._without_faults = ""
        """How a try without faults went wrong, if not as the first run did."""
        if Path(source).resolve() in {(folder / name).resolve() for name in (DRAWN, SMALLEST)}:
            raise PlanError(f"{source} would be overwritten: rename it, or give another --out")
        for name in (DRAWN, SMALLEST):
            (folder / name).unlink(missing_ok=True)
        discard_first(folder)

    def draw(self, seed: int) -> Plan:
        """Draw the faults of a seed, and write them as an ordinary plan."""
        self._seed = seed
        self._show(faults_of(self._own, seed), DRAWN)
        return self.plan

    def add(self, run: Run) -> None:
        """Take the result of the plan that was drawn last."""
        self.run = run
        self._done += 1
        self._drawn += len(self._faults)
        number = len(self._own.steps)
        for fault in self._faults:
            self._happened[fault.kind] += run.record.had_effect(number, fault.step)
            number += len(fault.steps())

    @property
    def has_finding(self) -> bool:
        """Whether a check of `run` failed. An error is no verdict, so there is nothing to shrink."""
        return any(case.result == "failure" for case in self.run.cases)

    def shrink(self, try_first: Callable[[Iterator[Plan]], Run]) -> None:
        """Remove faults while the same check fails for the same reason, and nothing new fails.

        `try_first` runs the first of some plans. The others are likely to be asked for next.
        Ctrl-C ends the search with what it has found, and sets `interrupted`.
        """
        cases = self.run.cases
        known = _failures(self.run)
        target = next(_signature(case) for case in cases if case.result == "failure")
        moments = [
            moment for case in cases if _signature(case) == target for moment in case.moments
        ]
        search = Shortening(
            self._faults,
            suspects=suspects(self._faults, moments),
            confirm=self._command == "cluster",
        )
        self._search = search
        try:
            for faults in search:
                shortening_progress(search, "faults")
                run = try_first(with_faults(self._own, likely) for likely in search.forecast())
                found = _failures(run)
                is_same = target in found and found <= known
                search.report(same_failure=is_same)
                if is_same:
                    self.run = run
                    self._show(faults, SMALLEST)
                elif found and not faults:
                    self._without_faults = next(case.message for case in run.cases if case.failed)
        except (KeyboardInterrupt, OSError, RuntimeError) as error:  # the failure must be reported
            self.interrupted = isinstance(error, KeyboardInterrupt)
            sys.stderr.write(f"Shrinking stopped: {printable(str(error)) or 'interrupted'}\n")
            search.exhausted = True
            self._search = search if search.repeated else None

    def _show(self, faults: Sequence[DrawnFault], name: str) -> None:
        self._faults, self.plan = faults, with_faults(self._own, faults)
        self.again = repeat_command(self._command, self._folder / name, self._seed)
        save_plan(self.plan, self._folder / name)

    def cases(self) -> list[Case]:
        """Return a failure if the seeds passed without a fault, since that shows nothing."""
        if self._happened.total() or _failures(self.run):
            return []
        why = "no random fault happened: give chaos more time, nodes or seeds"
        return [Case("chaos", "a random fault happens", "failure", why)]

    def lines(self, *, in_report: bool = False) -> Iterator[str]:
        """Yield the summary. The lines of faults are indented.

        A report has its own lines for the command and for the first failure.
        """
        counts = ", ".join(f"{kind} {count}" for kind, count in self._happened.items())
        seeds = f"{self._done} seed{'s' * (self._done != 1)}"
        yield f"In {seeds}, {self._happened.total()} of {self._drawn} random faults happened: {counts}."
        if not _failures(self.run):
            yield f"The faults of seed {self._seed}, as a plan: {self._folder / DRAWN}"
            return
        yield from self._result()
        if self._without_faults and self._faults:
            yield f"Note: the plan does not pass without random faults either: {self._without_faults}"
        yield from self._overlaps()
        if not in_report:
            yield f"Repeat it with: {self.again}"
            if self._is_shrunk:
                yield f"The failure before shrinking: {self._folder / FIRST / 'report.md'}"
        if self._search is None and self._command == "cluster" and self.has_finding:
            shrink = "--shrink, which runs the plan about 3 to 20 times"
            yield f"To find the faults that matter, run your plan with --seed {self._seed} {shrink}."

    @property
    def _is_shrunk(self) -> bool:
        return self._search is not None and self._search.repeated

    def _result(self) -> Iterator[str]:
        outcome = "Failed" if self.has_finding else "No verdict"
        yield f"{outcome} at seed {self._seed}, number {self._done} of {self._seeds}."
        found = self._search.summary("fault") if self._search else "Its faults:"
        if len(self._faults) == 1:
            yield f"{found}  {self._faults[0]}"
        elif self._faults or self._is_shrunk:
            yield found
            yield from (f"  {fault}" for fault in self._faults)
        else:
            yield "It had no random fault."

    def _overlaps(self) -> Iterator[str]:
        """Name the plan's own steps that failed under a random fault, which may be no bug."""
        record, steps = self.run.record, self._own.steps
        failed = {v.step: v.until for v in record.verdicts if v.until is not None and not v.met}
        failed |= {n: steps[n].at for n in record.failed_steps if n < len(steps)}
        for number, at in sorted(failed.items()):
            for fault in self._faults:
                if fault.at <= at and steps[number].at <= fault.over_at:
                    yield (
                        f"Note: the step {steps[number].display_name(number)!r} ran during the random "
                        f"{fault.kind} at {fault.at:g} s. If it need not work under faults, "
                        f"move it after second {self._chaos.until:g}."
                    )
                    break

    def added_to(self, document: Document) -> Document:
        """Return the report with the summary after the verdict, before the command that repeats it."""
        place = next(n for n, line in enumerate(document.lines) if line.startswith("Again: "))
        summary: list[str] = []
        for line in self.lines(in_report=True):
            listed = line.startswith(" ")
            summary += [""] * (not listed or not summary[-1].startswith(" "))
            summary.append(f"  {line}" if listed else markdown(line))
        if self._is_shrunk:
            summary += ["", f"The failure before shrinking: {link(f'{FIRST}/report.html')}"]
        data = {
            "seeds": self._done,
            "drawn": self._drawn,
            "happened": dict(self._happened),
            "faults": [str(fault) for fault in self._faults],
            "again": self.again,
            "smallest": SMALLEST if self._is_shrunk else None,
            "first": FIRST if self._is_shrunk else None,
        }
        if self._search:
            failures, runs = self._search.repeats
            data["repeats"] = {"failed": failures, "runs": runs}
        lines = [*document.lines[:place], *summary[1:], "", *document.lines[place:]]
        return replace(document, lines=lines, data={**document.data, "chaos": data})


def _signature(case: Case) -> tuple[str, str, str]:
    """Return what makes two failures the same. Nodes, times and counts differ from run to run."""
    return case.group, case.result, case.reason


def _failures(run: _Run) -> set[tuple[str, str, str]]:
    return {_signature(case) for case in run.cases if case.failed}
