"""Shorten a failing list of faults or steps by removing halves, then quarters, and so on.

The caller does the runs, so it may be plain or async::

    search = Shortening(faults)
    for candidate in search:
        search.report(same_failure=run(candidate) == failure)
    print(search.items)
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Generic, TypeVar

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

__all__ = ["MAX_RUNS", "Shortening"]

MAX_RUNS = 60
Item = TypeVar("Item")


class Shortening(Generic[Item]):
    """One search. Iterate over it once, and call `report` after each candidate.

    The first candidate is the whole list, to see whether the failure repeats. The second is empty.
    """

    def __init__(self, items: Iterable[Item], max_runs: int = MAX_RUNS) -> None:
        self.original = tuple(items)
        self.runs = 0
        self.repeated = False
        """The whole list failed again. If not, nothing else was tried."""
        self.exhausted = False
        """`max_runs` ended the search, so some of `items` may be unnecessary."""
        self._max_runs = max_runs
        self._kept = self._candidate = tuple(range(len(self.original)))

    @property
    def items(self) -> tuple[Item, ...]:
        """The shortest list that has failed so far, in the original order."""
        return tuple(self.original[index] for index in self._kept)

    def report(self, *, same_failure: bool) -> None:
        """Tell whether the last candidate failed as the original did."""
        if same_failure:
            self._kept, self.repeated = self._candidate, True

    def __iter__(self) -> Iterator[tuple[Item, ...]]:
        tried = set()
        for candidate in self._candidates():
            if candidate in tried:
                continue
            if self.runs >= self._max_runs:
                self.exhausted = True
                return
            tried.add(candidate)
            self._candidate = candidate
            self.runs += 1
            yield tuple(self.original[index] for index in candidate)

    def _candidates(self) -> Iterator[tuple[int, ...]]:
        yield self._kept
        if not self.repeated:
            return
        yield ()
        size = len(self._kept)
        while self._kept:
            size, before = (min(size, len(self._kept)) + 1) // 2, self._kept
            for start in reversed(range(0, len(before), size)):
                removed = set(before[start : start + size])
                yield tuple(index for index in self._kept if index not in removed)
            if size == 1 and self._kept == before:
                return
