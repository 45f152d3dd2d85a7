"""``campaign`` and ``plan``: fault plans generated from a seed."""

import argparse
import os
import sys
from collections import Counter
from dataclasses import replace
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any
lazy from collections.abc import Callable, Iterable, Sequence

from simulations.campaign.calm import PROMISES
from simulations.campaign.campaign import (
    COMPLETE_MINUTES,
    COVERAGE,
    STORY,
    Result,
    plan_of,
    run_plan,
    run_seed,
    uncovered,
)
from simulations.campaign.checkers.deliveries import FIGURES
from simulations.campaign.stories.site import shortest
from simulations.campaign.stories.story import story_of
from simulations.commands.chaos import (
    SMALLEST,
    repeat_command,
    shortening_progress,
)
from simulations.commands.terminal import (
    Progress,
    Steps,
    add_command,
    between,
    jobs_option,
    json_option,
    positive,
    say,
    say_json,
)
from simulations.local.workers import in_processes
from simulations.plans.file import save_plan
from simulations.plans.shrink import Shortening
from simulations.reports.tables import text_table
lazy from simulations.commands.terminal import Subparsers

__all__ = ["add_to", "on_all_cores", "results_json", "say_failure"]


def add_to(commands: Subparsers) -> None:
    """Add the two subcommands."""
    minutes = argparse.ArgumentParser(add_help=False)
    minutes.add_argument(
        "--minutes",
        type=between(0.2, 24 * 60),
        default=5.0,
        help="virtual minutes of chaos per seed (5)",
    )

    command = add_command(
        commands,
        "campaign",
        "many pools under faults",
        "Run many pools, each under faults drawn from its seed, while every invariant is checked.",
        """examples:
  python -m simulations campaign                             60 seeds of five virtual minutes: some minutes
  python -m simulations campaign --seeds 4                   a first look: half a minute
  python -m simulations campaign --seeds 2000 --minutes 15   for a night
  python -m simulations campaign --replay 17 --minutes 5     replay a seed and trace its failure

After the results, the first failure is shrunk to the steps that matter, and written as a plan.

exit status: 1 when an invariant broke, or when some kind of fault never happened in a campaign that is
long enough for all of them, which the default one is. A shorter one says what it did not cover.
""",
        parents=[json_option(), jobs_option(), minutes],
    )
    command.add_argument("--seeds", type=positive, default=60, help="number of seeds (60)")
    command.add_argument("--first", type=int, default=0, help="the first seed (0)")
    command.add_argument("--replay", type=int, metavar="SEED", help="run this seed only")
    command.add_argument(
        "--out",
        type=Path,
        default=Path("reports/campaign"),
        metavar="DIR",
        help=f"the directory for {SMALLEST} (reports/campaign)",
    )
    command.set_defaults(do=campaign)

    command = add_command(
        commands,
        "plan",
        "the plan of a seed, as JSON",
        "Print the faults that a campaign draws from a seed, as a plan to be changed and run.",
        """examples:
  python -m simulations plan 17 --minutes 5 > faults.json
  python -m simulations run faults.json --seed 17            as in campaign --replay 17 --minutes 5
""",
        parents=[minutes],
    )
    command.add_argument("seed", type=int, metavar="SEED", help="a campaign seed")
    command.set_defaults(do=show_plan)


def on_all_cores[Outcome](
    work: Callable[[int], Outcome],
    seeds: Sequence[int],
    jobs: int | None,
    failure: Callable[[Outcome], str],
    *,
    fail_fast: bool = False,
) -> list[Outcome]:
    """Run seeds in parallel and return the results in order. Report each `failure` immediately.

    With `fail_fast`, only the results up to the lowest seed that fails are returned.
    """
    jobs = jobs or os.cpu_count() or 1
    progress = Progress(len(seeds), "seeds")
    results: dict[int, Outcome] = {}
    failed, wanted = 0, seeds
    for seed, result in in_processes(work, seeds, min(jobs, len(seeds)), tick=progress.tick):
        results[seed] = result
        if why := failure(result):
            failed += 1
            if fail_fast and seed in wanted:
                wanted = wanted[: wanted.index(seed) + 1]
            sys.stderr.write(f"\nseed {seed} fails: {why}\n")
        progress.advance(len(results), failed)
        if failed and fail_fast and all(one in results for one in wanted):
            break
    return [results[seed] for seed in wanted]


def _failure(result: Result) -> str:
    return f"{result.violations[0].splitlines()[0]}; {result.replay}" if result.violations else ""


def table(results: Sequence[Result]) -> Iterable[str]:
    """Yield tables of totals per fault profile and of times per liveness invariant."""
    head = ("trouble", "seeds", "failed", "node hours", "transitions", "packets")
    kinds = [*sorted({result.profile for result in results}), "all"]
    yield from text_table(head, [_totals(kind, results) for kind in kinds], numbers=True)
    if kept := sorted({name for result in results for name in result.times}):
        yield ""
        rows = [_times(name, results) for name in kept]
        yield from text_table(("promise", "runs", "median s", "max s"), rows, numbers=True)
    counts = {text: sum(r.covered[name] for r in results) for name, text in FIGURES.items()}
    if any(counts.values()):
        yield ""
        rows = [(text, f"{count:,}") for text, count in counts.items()]
        yield from text_table(("deliveries of events", "count"), rows, numbers=True)


def _totals(kind: str, results: Sequence[Result]) -> Sequence[str]:
    some = [r for r in results if kind in {r.profile, "all"}]
    return (
        kind,
        str(len(some)),
        str(sum(bool(r.violations) for r in some)),
        f"{sum(r.node_seconds for r in some) / 3600:.1f}",
        f"{sum(r.transitions for r in some):,}",
        f"{sum(r.packets for r in some):,}",
    )


def _times(name: str, results: Sequence[Result]) -> Sequence[str]:
    times = [result.times[name] for result in results if name in result.times]
    return f"{name} {PROMISES[name]}", str(len(times)), f"{median(times):.1f}", f"{max(times):.1f}"


def say_failure(result: Result) -> None:
    """Print a run's violations, trace and replay command."""
    say(f"seed {result.seed}, {result.profile}, {result.nodes} nodes: {result.violations[0]}")
    for violation in result.violations[1:4]:
        say(f"  also {violation.splitlines()[0]}")
    for line in result.trace:
        say(f"  {line}")
    say(f"  replay: {result.replay}")
    say()


def campaign(options: argparse.Namespace) -> int:
    """Run many seeds, or replay one."""
    if options.replay is not None:
        result = run_seed(options.replay, options.minutes, on_progress=Steps().on_progress)
        return finish([result], options, missing=[])
    seeds = range(options.first, options.first + options.seeds)
    work = partial(run_seed, minutes=options.minutes)
    results = on_all_cores(work, seeds, options.jobs, _failure)
    return finish(results, options, missing=uncovered(results))


def finish(results: Sequence[Result], options: argparse.Namespace, *, missing: list[str]) -> int:
    """Print the results and return the exit status."""
    failed = [result for result in results if result.violations]
    enough = sum(result.minutes for result in results) >= COMPLETE_MINUTES
    if options.json:
        say_json(results_json(results, missing=missing))
    else:
        for result in failed:
            say_failure(result)
        for line in table(results):
            say(line)
        if len(results) == 1:
            say(f"trace {results[0].digest}")
        for line in _not_covered(missing, enough=enough):
            say(line)
    if failed:
        sys.stdout.flush()
        lines = _shorten(failed[0], options.minutes, options.out / SMALLEST)
        (sys.stderr if options.json else sys.stdout).writelines(f"{line}\n" for line in lines)
    return 1 if failed or (missing and enough) else 0


def _shorten(failed: Result, minutes: float, path: Path) -> Iterable[str]:
    """Write the shortest plan that breaks the same invariant, and describe it."""
    invariant = failed.violations[0].split()[0]
    if failed.profile == STORY:
        yield f"Seed {failed.seed} breaks {invariant} in its story. These acts suffice:"
        story = shortest(story_of(failed.seed), failed.seed, invariant)
        yield from (f"  {line}" for line in story.lines())
        return
    plan, _ = plan_of(failed.seed, minutes)
    search = Shortening(plan.steps)
    for steps in search:
        shortening_progress(search, "steps")
        shorter = replace(plan, steps=steps)
        if any(one.split()[0] == invariant for one in run_plan(shorter, failed.seed).violations):
            search.report(same_failure=True)
            save_plan(shorter, path)
    yield f"Seed {failed.seed} breaks {invariant}. {search.summary('step')}"
    yield from (f"  {step.at:.1f}  {step.do:9}  {step.nodes}".rstrip() for step in search.items)
    if search.repeated:
        yield f"Repeat it with: {repeat_command('run', path, failed.seed)}"


def results_json(results: Sequence[Result], *, missing: list[str]) -> dict[str, Any]:
    """Return the document of ``--json``."""
    covered: Counter[str] = Counter()
    for result in results:
        covered.update(result.covered)
    return {
        "failed": [r.to_dict() for r in results if r.violations],
        "results": [r.to_dict() for r in results],
        "covered": covered,
        "missing": missing,
    }


def _not_covered(missing: Sequence[str], *, enough: bool) -> Iterable[str]:
    """Describe the situations that the campaign did not exercise."""
    if not missing:
        return
    yield ""
    if enough:
        yield "FAILED: in a campaign of this length each of these has to happen, and did not:"
    else:
        yield (
            f"Too short to cover everything, which takes {COMPLETE_MINUTES:g} virtual minutes "
            "in all (60 seeds of five). In these pools it never happened that:"
        )
    for name in missing:
        yield f"  {COVERAGE[name]}"


def show_plan(options: argparse.Namespace) -> int:
    """Write the plan of a seed."""
    sys.stdout.write(plan_of(options.seed, options.minutes)[0].to_json())
    return 0
