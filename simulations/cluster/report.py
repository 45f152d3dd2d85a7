"""Markdown and JSON reports of experiments on processes."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from simulations.cluster.compare import WITHIN
from simulations.cluster.experiment import ONE_WAY
from simulations.cluster.record import figures
from simulations.cluster.shares import compared_plots, record_plots
from simulations.cluster.story import lanes
from simulations.reports import plots
from simulations.reports.document import Document
from simulations.reports.tables import markdown_table
from simulations.reports.units import number, unit_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from simulations.campaign.plan import Plan
    from simulations.cluster.compare import Comparison
    from simulations.cluster.record import Deed, Record
    from simulations.reports.scenario import Plot

__all__ = [
    "MEANINGS", "Section", "compared", "comparison_document", "record_document", "sections", "until_right", "verdict",
]  # fmt: skip

TIMES: Final = {
    "From the request that fired a user event": {
        "event at a node, s": "until another node showed it: median of all nodes and events",
        "event at all, s": "until every other node showed it: median of the events",
        "event at all, worst s": "until every other node showed it: the slowest event",
    },
    "From the kill of a process": {
        "kill noticed first, s": "until the first node showed it as failed: median of the kills",
        "kill noticed by a node, s": "until a node showed it as failed: median of all nodes and kills",
        "kill noticed by all, s": "until every node showed it as failed: median of the kills",
    },
    "From a change until every node showed exactly the running nodes alive": {
        "views right after a start, s": "from the start of a process: median",
        "views right after a cut, s": "from the end of a cut or partition: median",
    },
    "From the start of the first process": {
        "seconds to start and join": "until every node showed all others alive, and the plan began",
    },
    "Between processes": {ONE_WAY: "one-way latency, measured by probes in the idle pool"},
}
"""Labels of the time figures, grouped into tables that share a unit."""
COUNTS: Final = {
    "events": "user events fired",
    "deliveries missing": "user events that a running node never showed, summed over all nodes",
    "kills noticed": "killed processes that a node showed as failed before they were started again",
    "running members said failed": "failure reports about a running, unpaused node "
    "(expected during a partition)",
}
COST: Final = {
    "CPU of an agent, %": "an agent, mean of those that ran all the time",
    "CPU of observing, %": "this command, which asked all agents for members and events",
}
MEANINGS: Final = {
    **COUNTS, **COST, **{key: text for part in TIMES.values() for key, text in part.items()}
}  # fmt: skip
"""The report label of each figure."""


@dataclass(frozen=True)
class Section:
    """A table of figures with a common unit. Each row has a label and one value per column."""

    title: str
    unit: str
    rows: Sequence[tuple[str, Sequence[float | None]]]


def sections(*columns: Mapping[str, float | None]) -> Iterator[Section]:
    """Group the figures into sections, omitting those that no column has."""
    for title, names in TIMES.items():
        found = _found(names, columns)
        unit, factor = unit_of(value for _, values in found for value in values)
        rows = [(text, [v if v is None else v * factor for v in values]) for text, values in found]
        if rows:
            yield Section(title, unit, rows)
    for title, unit, names in (
        ("How often", "times", COUNTS),
        ("Processor time", "% of a core", COST),
    ):
        if rows := _found(names, columns):
            yield Section(title, unit, rows)
    known = MEANINGS.keys()
    others = dict.fromkeys(key for column in columns for key in column if key not in known)
    if rows := _found({key: key.replace("_", " ") for key in others}, columns):
        yield Section("What the simulated network did to packets", "packets", rows)


def _found(
    names: Mapping[str, str], columns: Sequence[Mapping[str, float | None]]
) -> list[tuple[str, list[float | None]]]:
    found = [(text, [column.get(name) for column in columns]) for name, text in names.items()]
    return [(text, values) for text, values in found if any(value is not None for value in values)]


def record_document(plan: Plan, record: Record, again: str) -> Document:
    """Build the report of one run. `again` is the command that repeats it."""
    story = lanes(record, f"{plan.name}, {plan.nodes} agents: what the others said of each member")
    return _document(
        {"plan": plan.to_dict(), **record.to_dict()},
        [story, *record_plots(plan, record)],
        _record_lines(plan, record, again),
    )


def comparison_document(comparison: Comparison, again: str) -> Document:
    """Build the report of a comparison. `again` is the command that repeats it."""
    plan, real = comparison.plan, comparison.real
    both = {"agents as processes": [real], "simulated nodes": comparison.virtual}
    story = lanes(real, f"{plan.name}, {plan.nodes} agents: what the others said of each member")
    return _document(
        comparison.to_dict(),
        [story, *compared_plots(plan, both)],
        _comparison_lines(comparison, again),
    )


def _document(data: dict[str, Any], drawn: Sequence[Plot], text: Iterable[str]) -> Document:
    files = [(f"{plot.name}.png", plot) for plot in drawn]
    images = [f"![{plot.title}]({file})" for file, plot in files] if plots.available() else []
    found: list[str] = []
    for line in text:
        if line == PLOTS:
            found += [part for image in images for part in (image, "")]
        else:
            found.append(line)
    return Document(found, files, data)


MESSAGES: Final = frozenset({"fire", "ask", "tags", "plaintext", "rotate_key"})
"""Steps that do not affect membership."""
PLOTS = "<plots>"
"""The placeholder line that is replaced by the plots."""


def _record_lines(plan: Plan, record: Record, again: str) -> Iterator[str]:
    yield f"# {plan.name}: {plan.nodes} agents as processes"
    yield ""
    missing = record.undelivered()
    yield (
        "**In the end every node showed exactly the running nodes alive"
        if record.settled()
        else "**In the end some node did not show exactly the running nodes alive"
    ) + (f", and {missing} deliveries of events were missing.**" if missing else ".**")
    yield ""
    for problem in record.problems:
        yield f"* did not work: {problem}"
    if record.problems:
        yield ""
    yield (
        "The agents ran a plan and were observed through their HTTP API with blocking queries. "
        "Seconds are counted from the start of the plan, when all agents had joined."
    )
    yield ""
    yield f"Again: `{again}`"
    yield ""
    yield PLOTS
    if record.deeds:
        yield from _steps_table(record)
    for section in sections({**figures([record]), **record.facts}):
        yield ""
        yield from markdown_table(
            (section.title, section.unit),
            [(text, number(value)) for text, (value,) in section.rows],
        )


def until_right(deed: Deed, took: float | None) -> str:
    """Format the recovery time of a step."""
    if deed.what in MESSAGES:
        return ""
    return "-" if took is None else f"{took:.2f}"


def _steps_table(record: Record) -> Iterator[str]:
    yield from markdown_table(
        ("second", "step", "nodes", "until all nodes were right, s"),
        [
            (
                f"{deed.at:.1f}" + (f" to {deed.until:.1f}" if deed.until > deed.at else ""),
                deed.what,
                ", ".join(deed.whom) or "the whole network",
                until_right(deed, took),
            )
            for deed, took in record.recoveries()
        ],
    )
    yield ""
    yield (
        "The last column counts from the end of a step until every node showed exactly the running nodes alive. A "
        "dash means that the next step came first. Steps that do not affect membership are blank."
    )


def _comparison_lines(comparison: Comparison, again: str) -> Iterator[str]:
    runs = len(comparison.virtual)
    yield f"# {comparison.plan.name}: {comparison.plan.nodes} agents, and {comparison.plan.nodes} simulated nodes"
    yield ""
    yield f"**{verdict(comparison)}**"
    yield ""
    yield (
        f"One plan, run once on agents as processes, which are the baseline, and {runs} "
        f"time{'s' if runs > 1 else ''} on simulated nodes in virtual time."
    )
    yield ""
    yield f"Again: `{again}`"
    yield ""
    yield PLOTS
    for section, differences in compared(comparison):
        yield from markdown_table(
            (
                section.title,
                f"agents, {section.unit}",
                f"simulated, {section.unit}",
                "simulated beside agents",
            ),
            [
                (text, *(number(value) for value in values), apart)
                for (text, values), apart in zip(section.rows, differences, strict=True)
            ],
        )
        yield ""
    for problem in comparison.problems:
        yield f"* did not work: {problem}"
    if comparison.problems:
        yield ""
    yield "Overheads that affect the agents but not the simulator:"
    yield ""
    for reason in comparison.reasons():
        yield f"* {reason}"


def verdict(comparison: Comparison) -> str:
    """Summarise which figures, if any, are outside the tolerance."""
    far = comparison.far()
    if not far and all(apart is None for *_, apart in comparison.rows()):
        return "Nothing was compared: no event was fired, and no kill noticed."
    if not far:
        return f"Every compared figure of the simulator is within {WITHIN} of the agents'."
    return (
        f"Further apart than {WITHIN}, or on one side only: "
        + "; ".join(f"{name} ({MEANINGS[name]})" for name in far)
        + "."
    )


def compared(comparison: Comparison) -> Iterator[tuple[Section, list[str]]]:
    """Yield each section with its formatted relative differences."""
    rows = comparison.rows()
    apart = {MEANINGS[name]: difference for name, _, _, difference in rows}
    columns = (
        {name: real for name, real, _, _ in rows},
        {name: found for name, _, found, _ in rows},
    )
    for section in sections(*columns):
        yield (
            section,
            [
                "" if (found := apart[text]) is None else f"{100 * found:+.0f} %"
                for text, _ in section.rows
            ],
        )
