"""Shrink a failing list of faults or steps to those that the failure needs.

The caller does the runs, so it may be plain or async::

    search = Shortening(faults)
    for candidate in search:
        search.report(same_failure=run(candidate) == failure)
    print(search.summary("fault"), search.items)

The candidates come in this order:

1. Each suspect alone, until one fails.
2. Unless one did, the whole list. If that does not fail again, the search ends.
3. The empty list, so that no item is blamed for a failure that needs none.
4. Each item alone, if there are few. Removal alone can end at two items although a third is enough.
5. The list without a half, without a quarter, and so on.
6. With `confirm`, the result again, and in case of doubt the empty list again.
"""

from collections import Counter
lazy from collections.abc import Iterable, Iterator

__all__ = ["MAX_RUNS", "Shortening"]

MAX_RUNS = 60
FEW = 8
"""With more items than this, halving finds a single one sooner than trying each does."""
type _Indexes = tuple[int, ...]


class Shortening[Item]:
    """One search. Iterate over it once, and call `report` after each candidate.

    Args:
        items: the list that failed.
        max_runs: the most candidates.
        suspects: the items that the evidence points at, the likeliest first.
        confirm: runs are not deterministic, so repeat the result and count how often it fails.
    """

    def __init__(
        self,
        items: Iterable[Item],
        max_runs: int = MAX_RUNS,
        *,
        suspects: Iterable[Item] = (),
        confirm: bool = False,
    ) -> None:
        self.original = tuple(items)
        self.runs = 0
        self.repeated = False
        """Some candidate failed as the original did."""
        self.exhausted = False
        """The search ended early, so some of `items` may be unnecessary."""
        self._max_runs = max_runs
        self._suspects = tuple(self.original.index(item) for item in suspects)
        self._confirm = confirm
        self._kept = tuple(range(len(self.original)))
        self._candidate = self._kept
        self._failed_runs: set[int] = set()
        # Both counts include the run that the search began with.
        self._finished = Counter([self._kept])
        self._failures = Counter([self._kept])

    @property
    def items(self) -> tuple[Item, ...]:
        """The shortest list that has failed so far, in the original order."""
        return self._items_at(self._kept)

    @property
    def repeats(self) -> tuple[int, int]:
        """How often `items` failed, and how often it was run."""
        return self._failures[self._kept], self._finished[self._kept]

    def report(self, *, same_failure: bool) -> None:
        """Tell whether the last candidate failed as the original did."""
        self._finished[self._candidate] += 1
        if same_failure:
            self._failures[self._candidate] += 1
            self._failed_runs.add(self.runs)
            self._kept = self._candidate
            self.repeated = True

    def __iter__(self) -> Iterator[tuple[Item, ...]]:
        for candidate in self._candidates():
            if self.runs >= self._max_runs:
                self.exhausted = True
                return
            self._candidate = candidate
            self.runs += 1
            yield self._items_at(candidate)

    def forecast(self) -> Iterator[tuple[Item, ...]]:
        """Yield the current candidate, and those that follow if each has its likely result.

        A caller can run them side by side. A wrong guess wastes a run, but changes no result.
        """
        suspects = self._items_at(self._suspects)
        twin = Shortening(self.original, self._max_runs, suspects=suspects, confirm=self._confirm)
        for candidate in twin:
            if twin.runs < self.runs:
                twin.report(same_failure=twin.runs in self._failed_runs)
            else:
                yield candidate
                # Once the first suspect has passed, the others will probably pass too.
                twin.report(same_failure=twin.runs == 1 or candidate == twin.items)

    def summary(self, noun: str) -> str:
        """Say what the search found. `noun` names one item. The caller lists `items` after it."""
        if not self.repeated:
            return f"The failure did not repeat, so it may depend on timing or chance. Its {noun}s:"
        failures, runs = self.repeats
        remarks = []
        if self._confirm:
            remarks.append(f"{failures} of {_runs(runs)}")
        if self.exhausted and self._kept:
            remarks.append(f"fewer may be, but the search ended after {_runs(self.runs)}")
        remark = f" ({'; '.join(remarks)})" if remarks else ""
        if not self._kept:
            return f"It fails without any random {noun}{remark}."
        if failures < runs:
            return f"It fails only sometimes{remark}, so the cause may be chance rather than:"
        if len(self._kept) == 1:
            return f"One {noun} is enough{remark}:"
        return f"{len(self._kept)} of its {len(self.original)} {noun}s are enough{remark}:"

    def _items_at(self, indexes: _Indexes) -> tuple[Item, ...]:
        return tuple(self.original[index] for index in indexes)

    def _candidates(self) -> Iterator[_Indexes]:
        tried = set()
        for candidate in self._reductions():
            if candidate not in tried:
                tried.add(candidate)
                yield candidate
        if self._confirm and self.repeated and self._kept:
            yield from self._confirmations()

    def _reductions(self) -> Iterator[_Indexes]:
        yield from self._singles(self._suspects)
        if not self.repeated:
            yield self._kept
        if not self.repeated:
            return
        yield ()
        if len(self._kept) <= FEW:
            yield from self._singles(self._kept)
        size = len(self._kept)
        while self._kept:
            before = self._kept
            size = (min(size, len(before)) + 1) // 2
            for start in reversed(range(0, len(before), size)):
                removed = set(before[start : start + size])
                yield tuple(index for index in self._kept if index not in removed)
            if size == 1 and self._kept == before:
                return

    def _singles(self, indexes: _Indexes) -> Iterator[_Indexes]:
        for index in indexes:
            if len(self._kept) > 1:
                yield (index,)

    def _confirmations(self) -> Iterator[_Indexes]:
        """Repeat the result. The empty list may have passed by luck, so doubt buys it more runs."""
        result = self._kept
        if self._finished[result] == 1:
            yield result
        further: list[_Indexes] = []
        if self._failures[result] < self._finished[result]:
            further = [(), result, (), result]
        elif result != self._suspects[:1]:
            further = [()]
        for candidate in further:
            if self._kept:
                yield candidate


def _runs(count: int) -> str:
    return "1 run" if count == 1 else f"{count} runs"
