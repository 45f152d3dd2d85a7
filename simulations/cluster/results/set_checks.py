"""What the history of a set proves.

`simulations.selftest.consistency` checks its inserts with this too.
Each read costs time in proportion to what it printed, however many writes it lacks.
"""

from bisect import bisect_left
from dataclasses import dataclass, field
from enum import Enum
from itertools import filterfalse, islice, pairwise
from typing import Any, NamedTuple
lazy from collections.abc import Container, Iterable, Iterator, Sequence

lazy from simulations.cluster.results.history import History, Read, Write

__all__ = ["FinalReads", "Findings", "Gap", "Recovery", "check", "lost_values", "unwritten_values"]


def lost_values[Value](acknowledged: Iterable[Value], present: Container[Value]) -> list[Value]:
    """Return the acknowledged values that are absent. An unknown write may be absent."""
    return [value for value in acknowledged if value not in present]


def unwritten_values[Value](possible: Container[Value], present: Iterable[Value]) -> list[Value]:
    """Return the values that no write explains. Acknowledged and unknown ones are `possible`."""
    return [value for value in present if value not in possible]


@dataclass(frozen=True)
class FinalReads:
    """The last read of each node that ran in the end."""

    answers: "Sequence[Read]" = ()
    failures: "Sequence[Read]" = ()
    stable: bool = False
    """No node's values changed for long enough to trust them."""

    @property
    def is_conclusive(self) -> bool:
        """Whether an absent value is lost. A node without an answer might still have it."""
        return self.stable and bool(self.answers) and not self.failures


class Recovery(Enum):
    """Whether a write that began after the final heal was acknowledged."""

    OBSERVED = "observed"
    FAILED = "failed"
    EXCUSED = "excused"
    """None was, but the plan left a node or a program down, which the store may need."""


class Gap(NamedTuple):
    """A time without an acknowledged write."""

    seconds: float
    start: float
    end: float


@dataclass
class Findings:
    """The result of a workload."""

    history: "History"
    final: FinalReads | None
    """None if the run was stopped before the final reads ended."""
    gap: Gap
    """The longest one, over all nodes together."""
    node_gaps: dict[str, Gap]
    lost: "list[Write]" = field(default_factory=list)
    recovery: Recovery | None = None
    """None if the run was stopped early."""
    recovered: set[str] = field(default_factory=set)
    """The nodes on which a write that began after the final heal was acknowledged."""
    stable_for: float = 0.0
    """The seconds for which the final reads had to stay the same."""
    read_losses: "list[Write]" = field(default_factory=list)
    """The lost writes that some read had shown. These cannot be merely late."""
    vanished: "dict[int, Read]" = field(default_factory=dict)
    """Unknown writes that were read and are in no final read, each with its first read."""
    disputed: set[int] = field(default_factory=set)
    """Values that some final reads have, and others lack."""
    unwritten: "dict[int, Read]" = field(default_factory=dict)
    """Values that nobody had written, each with the first read that showed it."""
    refused_but_read: "dict[int, Read]" = field(default_factory=dict)
    """Values whose write was refused, each with the first read that showed it."""
    duplicates: "dict[int, Read]" = field(default_factory=dict)
    stale: "list[tuple[Read, Write]]" = field(default_factory=list)
    """Each stale read, with the oldest write that it lacks."""

    @property
    def is_conclusive(self) -> bool:
        """Whether `lost` is known."""
        return self.final is not None and self.final.is_conclusive

    @property
    def has_proven_loss(self) -> bool:
        """Whether an acknowledged write was read and is gone, which no slowness explains."""
        return bool(self.read_losses)

    def to_dict(self) -> dict[str, Any]:
        """Return the counts, for ``report.json``."""
        acknowledged = len(self.history.acknowledged())
        reads = sum(read.ok for read in self.history.reads)
        return {
            "acknowledged": acknowledged,
            "unknown": len(self.history.unknown()),
            "refused": len(self.history.refused()),
            "refused_but_read": len(self.refused_but_read),
            "lost": len(self.lost) if self.is_conclusive else None,
            "lost_after_read": len(self.read_losses) if self.is_conclusive else None,
            "vanished": len(self.vanished) if self.is_conclusive else None,
            "recovery": self.recovery.value if self.recovery else None,
            "never_written": len(self.unwritten),
            "disputed": len(self.disputed),
            "reads": reads,
            "failed_reads": len(self.history.reads) - reads,
            "stale": len(self.stale),
            "duplicates": len(self.duplicates),
            "longest_gap": self.gap._asdict(),
            "longest_gap_by_node": {node: gap._asdict() for node, gap in self.node_gaps.items()},
        }


def check(history: History, final: FinalReads | None, wrote_until: float) -> Findings:
    """Check a history whose clients wrote from second 0 to `wrote_until`."""
    acknowledged = history.acknowledged()
    gap = _longest_gap([0.0, *(write.end for write in acknowledged), wrote_until])
    found = Findings(history, final, gap, _node_gaps(history.writes))
    reads = sorted((read for read in history.reads if read.ok), key=lambda read: read.end)
    if final is not None and final.answers:
        sets = [set(values) for values in {read.values for read in final.answers}]
        anywhere = set.union(*sets)
        found.disputed = anywhere - anywhere.intersection(*sets)
        if final.is_conclusive:
            writes = {write.value: write for write in acknowledged}
            found.lost = [writes[value] for value in lost_values(writes, anywhere)]
            shown = _first_reads(found.lost, reads)
            found.read_losses = [write for write in found.lost if write.value in shown]
            absent = {write.value for write in history.unknown()} - anywhere
            for read in reads:
                for value in absent.intersection(read.values):
                    found.vanished.setdefault(value, read)
    found.unwritten = _unwritten(reads, history.writes)
    found.refused_but_read = _first_reads(history.refused(), reads)
    for read in reads:
        for value in read.duplicates:
            found.duplicates.setdefault(value, read)
    # Otherwise one lost write would also make every later read stale.
    lost = {write.value for write in found.lost}
    found.stale = list(_stale(reads, [write for write in acknowledged if write.value not in lost]))
    return found


def _first_reads(writes: Sequence[Write], reads: Sequence[Read]) -> dict[int, Read]:
    """Find the first read of each write. A value read before its write began is another one."""
    by_value = {write.value: write for write in writes}
    wanted = set(by_value)
    found: dict[int, Read] = {}
    for read in reads if writes else ():
        for value in wanted.intersection(read.values):
            if by_value[value].start <= read.end:
                found.setdefault(value, read)
    return found


def _unwritten(reads: Sequence[Read], writes: Sequence[Write]) -> dict[int, Read]:
    """Find values read before any write of them began, such as the data of an earlier run."""
    to_come = sorted(writes, key=lambda write: write.start, reverse=True)
    possible: set[int] = set()
    found: dict[int, Read] = {}
    for read in reads:
        while to_come and to_come[-1].start <= read.end:
            possible.add(to_come.pop().value)
        for value in unwritten_values(possible, read.values):
            found.setdefault(value, read)
    return found


def _stale(reads: Sequence[Read], kept: Sequence[Write]) -> Iterator[tuple[Read, Write]]:
    """Find reads that lack a write acknowledged before they began. `kept` is sorted by its ends."""
    writes = {write.value: write for write in kept}
    for read in reads:
        due = islice(writes, bisect_left(kept, read.start, key=lambda write: write.end))
        # Stopping at the first absent value bounds the work by the size of the read.
        absent = next(filterfalse(set(read.values).__contains__, due), None)
        if absent is not None:
            yield read, writes[absent]


def _node_gaps(writes: Sequence[Write]) -> dict[str, Gap]:
    """Return each node's longest gap between its first and its last attempt."""
    by_node: dict[str, list[Write]] = {}
    for write in writes:
        by_node.setdefault(write.node, []).append(write)
    return {
        node: _longest_gap([own[0].start, *(write.end for write in own if write.ok), own[-1].end])
        for node, own in sorted(by_node.items())
    }


def _longest_gap(times: Iterable[float]) -> Gap:
    return max(Gap(end - start, start, end) for start, end in pairwise(sorted(times)))
