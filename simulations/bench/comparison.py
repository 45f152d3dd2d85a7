"""Run a comparison with genuine peers as a command."""

import asyncio
import json
import sys
from typing import Any
lazy from argparse import Namespace
lazy from collections.abc import Callable, Coroutine

from simulations.bench.figure import Quantity, Verdict
from simulations.bench.library_member import new_loop
from simulations.bench.report import Report, number
from simulations.peers import find_peer
from simulations.reports.tables import markdown_table

__all__ = ["FORMATS", "print_report", "run_comparison"]


def _markdown(report: Report) -> str:
    """Format one row per case, in a new table wherever the quantities change."""
    tables: list[tuple[list[str], list[list[str]]]] = []
    for name, group in report.groups.items():
        cells = [_cell(report, name, quantity) for quantity in group.quantities]
        if not any(cells):
            continue
        head = [
            "case",
            *(f"{one.label}, {one.unit}".removesuffix(", /s") for one in group.quantities),
        ]
        if not tables or head != tables[-1][0]:
            tables.append((head, []))
        tables[-1][1].append([name, *cells])
    return "\n\n".join("\n".join(markdown_table(*table)) for table in tables)


def _cell(report: Report, name: str, quantity: Quantity) -> str:
    """Format our median, Consul's and their ratio, which is bold if it misses its goal."""
    ours, theirs = (report.value(name, quantity.key, system) for system in ("agent", "consul"))
    if theirs is None:
        return "" if ours is None else number(ours)
    ratio, goal = report.ratio(name, quantity.key, "agent", "consul"), report.goal(quantity)
    mark = "**" if ratio and goal and goal.against and goal.judge(ratio) is Verdict.MISSED else ""
    return f"{number(ours)} / {number(theirs)}, {mark}{number(ratio)}{mark}"


FORMATS: dict[str, Callable[[Report], str]] = {
    "text": Report.as_table,
    "json": lambda report: json.dumps(report.as_json(), indent=2),
    "markdown": _markdown,
}


def run_comparison(
    compare: Callable[[Namespace], Coroutine[Any, Any, Report | int]], options: Namespace
) -> int:
    """Run a comparison with Consul, on uvloop if it is installed. See `print_report`."""

    def measure() -> Report | int:
        if "consul" in options.systems:
            find_peer("consul")
        with asyncio.Runner(loop_factory=lambda: new_loop("auto")) as runner:
            return runner.run(compare(options))

    return print_report(measure, options.format)


def print_report(measure: Callable[[], Report | int], format_name: str) -> int:
    """Print the report or the error, and return the exit status, which `measure` may give instead."""
    try:
        report = measure()
    except KeyboardInterrupt:
        print("\ninterrupted; all agents ended", file=sys.stderr)
        return 130
    except (OSError, RuntimeError) as error:
        print(f"\nerror: {error}", *getattr(error, "__notes__", ()), sep="\n", file=sys.stderr)
        return 1
    if isinstance(report, int):
        return report
    print(file=sys.stderr)
    print(FORMATS[format_name](report))
    return 0
