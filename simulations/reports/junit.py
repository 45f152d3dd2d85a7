"""The checks of a run, and their JUnit XML for CI."""

from collections import Counter
from dataclasses import dataclass
from typing import Literal
from xml.etree import ElementTree as ET
lazy from collections.abc import Sequence
lazy from pathlib import Path

from simulations.reports.text import printable

__all__ = ["Case", "Excerpt", "write_junit"]


@dataclass(frozen=True)
class Excerpt:
    """Printable lines of a command's output or of a log."""

    title: str
    lines: Sequence[str]
    later: int = 0
    """How many of the lines were written after the failure."""

    def brief(self, most: int) -> Sequence[str]:
        """Return the last lines up to the failure, or the first ones after it."""
        return self.lines[: len(self.lines) - self.later][-most:] or self.lines[:most]


@dataclass(frozen=True)
class Case:
    """One thing that a run checked.

    Attributes:
        group: what was checked, such as a step or a program.
        name: the same, with the node. It does not depend on the result.
        message: unless it passed, one line that says which, where, when and why.
        reason: why it failed, without nodes, times and counts. Shrinking keeps group and reason.
        moments: the second and the node of each piece of evidence, such as a lost write.
    """

    group: str
    name: str
    result: Literal["passed", "failure", "error", "skipped"] = "passed"
    message: str = ""
    excerpts: Sequence[Excerpt] = ()
    seconds: float = 0.0
    reason: str = ""
    moments: Sequence[tuple[float, str]] = ()

    @property
    def failed(self) -> bool:
        """Whether it fails the run."""
        return self.result in {"failure", "error"}


def write_junit(path: Path, title: str, cases: Sequence[Case], seconds: float = 0.0) -> None:
    """Write one test suite. Characters that XML forbids are escaped. Raises OSError."""
    title = printable(title)
    results = Counter(case.result for case in cases)
    totals = {
        "name": title,
        "tests": str(len(cases)),
        "failures": str(results["failure"]),
        "errors": str(results["error"]),
        "skipped": str(results["skipped"]),
        "time": f"{seconds:.3f}",
    }
    root = ET.Element("testsuites", totals)
    suite = ET.SubElement(root, "testsuite", totals)
    for case in cases:
        test = ET.SubElement(
            suite,
            "testcase",
            classname=title,
            name=printable(case.name),
            time=f"{case.seconds:.3f}",
        )
        if case.result != "passed":
            lines = [case.message]
            for excerpt in case.excerpts:
                lines += ["", f"{excerpt.title}:", *excerpt.lines]
            detail = ET.SubElement(test, case.result, message=printable(case.message))
            detail.text = "\n".join(map(printable, lines))
    ET.indent(root)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(ET.tostring(root, encoding="utf-8", xml_declaration=True) + b"\n")
