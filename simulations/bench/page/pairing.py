"""The README's figures beside those of the last release, from the same run.

A figure of another day also holds that day's machine and interpreter. Only a pair shows whether
this release has become slower.
"""

import math
from dataclasses import replace

from simulations.bench.page.parts import PARTS
from simulations.bench.page.rows import NAMES, PAIRED
from simulations.bench.page.writing import is_behind, median
from simulations.bench.participant import RELEASE, RELEASE_NODE
from simulations.reports.tables import text_table
lazy from simulations.bench.page.parts import Part
lazy from simulations.bench.page.results import Results

__all__ = ["pairs_table", "with_release"]

_RELEASED = {"node": RELEASE_NODE, "agent": RELEASE}
"""The last release's system for each of ours."""


def with_release(name: str) -> Part:
    """Return this part. If one of its rows is `PAIRED`, it also measures the last release."""
    part = PARTS[name]
    if all(row.part != name for row in PAIRED):
        return part
    released = [_RELEASED[one] for one in part.systems.split(",") if one in _RELEASED]
    return replace(part, systems=",".join([*released, part.systems]))


def pairs_table(results: Results) -> str:
    """Format each figure that was measured for both releases, and mark ours where it is behind."""
    lines = []
    for row in PAIRED:
        for system, released in _RELEASED.items():
            if not results.samples(row.part, row.key, released):
                continue
            ours, theirs = median(row, system, results), median(row, released, results)
            ratio = ours / theirs if theirs else math.nan
            figures = [f"{value:.4g}" for value in (theirs, ours)]
            mark = "worse" if is_behind(row, ours, theirs) else ""
            lines.append([row.label, NAMES[system], *figures, f"{ratio:.2f}", mark])
    head = ["figure", "of", "last release", "this one", "ratio", "by over a tenth"]
    return "\n".join(text_table(head, lines))
