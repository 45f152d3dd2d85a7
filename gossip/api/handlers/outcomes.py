"""Remembers how the runs of one watch or event handler ended, for the receipts of their events."""

from __future__ import annotations

from collections import deque
from itertools import takewhile
from typing import TYPE_CHECKING, NamedTuple

from gossip.wire.receipt import Receipt, ReceiptState

if TYPE_CHECKING:
    from collections.abc import Iterable

__all__ = [
    "FAILED",
    "FILTERED",
    "FORGOTTEN",
    "HANDLED",
    "RECEIVED",
    "RUNNING",
    "SUPERSEDED",
    "Outcomes",
    "failure",
    "skipped_for_tags",
    "worst",
]

MAX_RUNS = 4096
"""Runs whose outcomes are kept. A failed one has up to 512 bytes of standard error."""

RECEIVED, HANDLED = Receipt(ReceiptState.RECEIVED), Receipt(ReceiptState.HANDLED)
RUNNING, FAILED = Receipt(ReceiptState.RUNNING), Receipt(ReceiptState.FAILED)
SUPERSEDED, FILTERED = Receipt(ReceiptState.SUPERSEDED), Receipt(ReceiptState.FILTERED)
FORGOTTEN = Receipt(ReceiptState.FAILED, stderr="the outcome is unknown")
_WORSE = [one.state for one in (RECEIVED, FILTERED, HANDLED, SUPERSEDED, RUNNING, FAILED)]


def failure(reason: str) -> Receipt:
    """Return the receipt for a run that failed without an exit status."""
    return Receipt(ReceiptState.FAILED, stderr=reason)


def skipped_for_tags(*, has_them_now: bool) -> Receipt:
    """Return the receipt for an event that asked for other tags than this member had.

    If it has them now, a sender that asks again selects it, and must not take the skip for a success.
    """
    return failure("it skipped the event while it had other tags") if has_them_now else FILTERED


def worst(receipts: Iterable[Receipt]) -> Receipt:
    """Return the receipt for several handlers or runs. Without any, the event was only received.

    Among those of the worst state, it is the one that explains most.
    """
    return max(
        receipts,
        key=lambda one: (_WORSE.index(one.state), bool(one.stderr), one.exit is not None),
        default=RECEIVED,
    )


class _Run(NamedTuple):
    first: int
    last: int
    names: tuple[str, ...]
    is_coalesced: bool
    passed: int
    receipt: Receipt


class Outcomes:
    """The outcomes by log position. An event has the outcome of the run that covered it.

    Attributes:
        passed: the events up to here are handled, delayed, or not for this handler.
        forgotten: the outcomes up to here may be unknown, as after a restart.
    """

    def __init__(self, passed: int) -> None:
        self.passed = passed
        self.forgotten = 0
        self._runs: deque[_Run] = deque()
        self._delayed: dict[str, tuple[int, int]] = {}

    def delay(self, name: str, position: int) -> None:
        """Note a coalescable event. The next run for its name covers it, even if it is dropped."""
        self._delayed[name] = self._delayed.get(name, (position,))[0], position

    def forget(self, position: int, name: str | None = None) -> None:
        """Count the events up to a position as failed, unless a run covers them.

        `name` is that of delayed events that will get no run.
        """
        self.forgotten = max(self.forgotten, position)
        if name in self._delayed:
            self.add_coalesced(name, FAILED, is_last=True)

    def add(self, first: int, last: int, names: Iterable[str], receipt: Receipt) -> None:
        """Note a run that got the events with these names between two positions."""
        self._add(_Run(first, last, tuple(set(names)), False, self.passed, receipt))  # noqa: FBT003

    def add_coalesced(self, name: str, receipt: Receipt, *, is_last: bool) -> None:
        """Note a run for the delayed events of a name. Equal Lamport times give several."""
        if span := self._delayed.pop(name, None) if is_last else self._delayed.get(name):
            self._add(_Run(*span, (name,), True, self.passed, receipt))  # noqa: FBT003

    def _add(self, run: _Run) -> None:
        self._runs.append(run)
        if len(self._runs) > MAX_RUNS:
            self.forget(self._runs.popleft().last)

    def of(self, position: int, name: str, *, is_coalescable: bool) -> Receipt:
        """Return the receipt for an event that passes the handler's filter."""
        delayed = self._delayed.get(name) if is_coalescable else None
        if position > self.passed or (delayed and position >= delayed[0]):
            return RUNNING
        covering = [
            run.receipt
            for run in takewhile(lambda run: run.passed >= position, reversed(self._runs))
            if run.first <= position <= run.last
            and name in run.names
            and (is_coalescable or not run.is_coalesced)
        ]
        return FORGOTTEN if not covering and position <= self.forgotten else worst(covering)
