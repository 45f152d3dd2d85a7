"""The operations of a workload. Times are seconds of the plan.

`start` is taken before a command is started, and `end` after it has ended. A busy machine only
widens that interval, so it cannot make a correct read look stale.
"""

import re
from codecs import BOM_UTF8
from collections import Counter
from dataclasses import dataclass, field
from itertools import chain
from typing import Any
lazy from collections.abc import Iterable, Iterator

from simulations.reports.text import shortened

__all__ = ["History", "Operation", "Read", "Values", "Write"]

_INTEGER = re.compile(rb"-?[0-9]{1,100}")


@dataclass(frozen=True, slots=True)
class Values:
    """A set of integers as sorted spans (first, last).

    Writes count up from 1, and each read returns nearly all of them, so it needs few spans.
    """

    spans: tuple[tuple[int, int], ...] = ()

    @classmethod
    def of(cls, distinct: Iterable[int]) -> Values:
        """Build it from integers in any order, without repeats."""
        spans: list[list[int]] = []
        for value in sorted(distinct):
            if spans and spans[-1][1] == value - 1:
                spans[-1][1] = value
            else:
                spans.append([value, value])
        return cls(tuple((first, last) for first, last in spans))

    def __iter__(self) -> Iterator[int]:
        return chain.from_iterable(range(first, last + 1) for first, last in self.spans)

    def __len__(self) -> int:
        return sum(last - first + 1 for first, last in self.spans)


@dataclass(slots=True)
class Operation:
    """One run of a command."""

    node: str
    start: float
    end: float
    why: str = ""
    """Why it did not succeed. Empty if it did."""
    output: str = ""
    """The end of what it printed. Of a read, only standard error."""

    @property
    def ok(self) -> bool:
        """Whether the write was acknowledged, or the read has values."""
        return not self.why

    def to_dict(self) -> dict[str, Any]:
        """Return its line of ``history.jsonl``."""
        line = {
            "node": self.node,
            "start": round(self.start, 6),
            "end": round(self.end, 6),
            "outcome": "ok" if self.ok else "unknown",
            "why": self.why,
            "output": self.output,
        }
        return {key: value for key, value in line.items() if value != ""}


@dataclass(slots=True, kw_only=True)
class Write(Operation):
    """An attempt to add `value`. If unknown, it may take effect at any later time, or never."""

    value: int
    refused: bool = False
    """It ended by itself with a status of ``not_written``, so it must never take effect."""

    def to_dict(self) -> dict[str, Any]:
        """Return its line of ``history.jsonl``."""
        line = {"op": "write", "value": self.value, **Operation.to_dict(self)}
        if self.refused:
            line["outcome"] = "refused"
        return line


@dataclass(slots=True, kw_only=True)
class Read(Operation):
    """An attempt to read the whole set."""

    final: bool = False
    """It began after the final heal and the last write."""
    values: Values = Values()
    duplicates: Values = Values()
    text: str = ""
    """The first line that was not an integer."""

    def parse(self, printed: bytes) -> None:
        """Take the values from the command's standard output.

        Text makes the whole read unknown. Many clients print an error and exit with status 0.
        Skipping that line would leave an empty set, in which every write looks lost.
        """
        lines = list(filter(None, map(bytes.strip, printed.removeprefix(BOM_UTF8).splitlines())))
        for line in lines:
            if not _INTEGER.fullmatch(line):
                self.text = shortened(line.decode(errors="replace"), 80)
                self.why = f"printed '{self.text}', which is not an integer"
                return
        counts = Counter(map(int, lines))
        self.values = Values.of(counts)
        if len(counts) < len(lines):
            self.duplicates = Values.of(value for value, count in counts.items() if count > 1)

    def to_dict(self) -> dict[str, Any]:
        """Return its line of ``history.jsonl``."""
        line = {"op": "read", "final": self.final, **Operation.to_dict(self)}
        if self.ok:
            line["values"] = self.values.spans
        if self.duplicates:
            line["duplicates"] = self.duplicates.spans
        return line


@dataclass
class History:
    """All operations of a run, in the order in which they ended."""

    writes: list[Write] = field(default_factory=list)
    reads: list[Read] = field(default_factory=list)

    def acknowledged(self) -> list[Write]:
        """Return the writes that must never be lost, by the time of their acknowledgement."""
        return sorted((write for write in self.writes if write.ok), key=lambda write: write.end)

    def refused(self) -> list[Write]:
        """Return the writes that must never be read."""
        return [write for write in self.writes if write.refused]

    def unknown(self) -> list[Write]:
        """Return the writes that the store may keep or drop."""
        return [write for write in self.writes if not write.ok and not write.refused]
