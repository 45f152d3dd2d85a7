"""The figures of a sweep that are about one labelled step each.

The labels of a plan differ, and no other column begins with ``step_``, so no two names collide. That
beginning also keeps a spreadsheet from running a label as a formula.
"""

import re
from typing import Final

from simulations.cluster.results.completions import completions
from simulations.cluster.results.samples import Figure, Kind
lazy from simulations.cluster.results.record import Record
lazy from simulations.plans.plan import Plan

__all__ = ["measure_steps", "step_figure"]

_TITLES: Final = {
    "fire": "Time until the events of “{}” had reached their nodes",
    "kill": "Time until all nodes had noticed the kill “{}”",
    "expect": "Time until the expectation “{}” was met",
    "run": "Time until the command of “{}” had succeeded",
}
FILE_WORDS = 40
"""Characters of a label in the name of a plot's file."""


def step_figure(number: int, do: str, label: str) -> Figure | None:
    """Return the figure of the step with this index, action and label, if it has one."""
    if not label or do not in _TITLES:
        return None
    # A label may have slashes, or differ from another only in case. The index keeps files apart.
    words = re.findall("[A-Za-z0-9]+", label[:FILE_WORDS])
    stem = "-".join(["step", str(number), *words])
    return Figure(f"step_{label}_s", _TITLES[do].format(label), Kind.TIME, "s", stem=stem)


def measure_steps(plan: Plan, record: Record) -> dict[str, float | None]:
    """Return the `completions` of the labelled steps, by the names of their figures."""
    seconds = completions(record)
    return {
        figure.name: seconds.get(number)
        for number, step in enumerate(plan.steps)
        if (figure := step_figure(number, step.do, step.label))
    }
