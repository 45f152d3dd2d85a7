"""Linearizability of one register: Wing and Gong's search, with Lowe's memo of visited states."""

from collections import defaultdict
from typing import Literal, NamedTuple
lazy from collections.abc import Iterable, Iterator, Sequence

__all__ = ["Operation", "Outcome", "is_linearizable"]

Outcome = Literal["ok", "false", "refused", "unknown"]
"""A refused write never takes effect. An unknown one may, at any time after its start."""


class Operation(NamedTuple):
    """One request. Written values are unique, and the empty string stands for a missing key."""

    kind: str
    """``get``, ``put`` or ``cas``."""
    start: float
    end: float
    outcome: Outcome
    value: str
    expected: str = ""
    server: str = ""


def is_linearizable(history: Iterable[Operation]) -> bool:
    """Whether some order of the operations respects real time and explains every response."""
    ops = sorted((op for op in history if op.outcome != "refused"), key=lambda op: op.start)
    # Sets of operations are bit masks.
    required = sum(1 << n for n, op in enumerate(ops) if op.outcome != "unknown")
    readers = defaultdict[str, int](int)
    for n, op in enumerate(ops):
        if op.outcome == "ok" and op.kind != "put":
            readers[op.value if op.kind == "get" else op.expected] |= 1 << n
    observed = {op.value if op.kind == "get" else op.expected for op in ops if op.kind != "put"}
    stack = [((1 << len(ops)) - 1, "")]
    visited = set(stack)
    while stack:
        left, value = stack.pop()
        if not left & required:
            return True
        steps, candidates = [], list(_candidates(ops, left))
        has_conflict = any(op.outcome == "false" and op.expected == value for _, op in candidates)
        for rest, op in candidates:
            if op.outcome == "unknown" and op.value not in observed and not has_conflict:
                continue  # such a write can only explain a failed cas
            after = _apply(op, value)
            if after == value:  # taking a matching read at once rules out no order
                steps = [(rest, value)]
                break
            if after is not None and not readers[value] & rest:  # a value never returns
                steps.append((rest, after))
        stack += [step for step in steps if step not in visited]
        visited.update(steps)
    return False


def _candidates(ops: Sequence[Operation], left: int) -> Iterator[tuple[int, Operation]]:
    """Yield each operation that may come next, after the set that would remain."""
    first_end, untried = float("inf"), left
    while untried:
        bit = untried & -untried
        untried ^= bit
        op = ops[bit.bit_length() - 1]
        if op.start > first_end:
            return
        if op.outcome != "unknown":
            first_end = min(first_end, op.end)
        yield left ^ bit, op


def _apply(op: Operation, value: str) -> str | None:
    """Return the next value, or None if the operation cannot happen now."""
    if op.kind == "get":
        return value if op.value == value else None
    writes = op.kind == "put" or op.expected == value
    if op.outcome == "false":
        return None if writes else value
    return op.value if writes else None
