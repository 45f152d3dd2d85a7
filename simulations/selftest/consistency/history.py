"""What the workers saw. Each round has new keys, so it can be checked and forgotten."""

from dataclasses import asdict, dataclass, field
lazy from collections.abc import Collection, Iterator

from simulations.cluster.results.set_checks import lost_values, unwritten_values
from simulations.selftest.consistency.locks import Acquisition, lock_problems
from simulations.selftest.consistency.register import Operation, Outcome, is_linearizable

__all__ = ["Round", "ViolationError"]

MAX_OPERATIONS = 400
MAX_UNKNOWN = 6
"""Each write with an unknown outcome can double the search."""


class ViolationError(Exception):
    """The servers broke a promise."""


@dataclass
class Round:
    """The history of one register, one lock, and keys that are written only once.

    Attributes:
        indexes: the ModifyIndex of each value read from the register.
        inserts: the outcome for each key written once. No later write can hide a mistake there.
        users: workers that may still add to this history.
    """

    number: int
    operations: list[Operation] = field(default_factory=list)
    indexes: dict[str, int] = field(default_factory=lambda: {"": 0})
    acquisitions: list[Acquisition] = field(default_factory=list)
    inserts: dict[str, Outcome] = field(default_factory=dict)
    users: int = 0

    @property
    def is_full(self) -> bool:
        """Whether the next round should begin."""
        unknown = sum(op.outcome == "unknown" for op in self.operations)
        return len(self.operations) >= MAX_OPERATIONS or unknown >= MAX_UNKNOWN

    def problems(self, inserted: Collection[str], lock_index: int) -> Iterator[str]:
        """Describe each violation, given the keys and the LockIndex found after the round."""
        for op in self.operations:
            if op.outcome in {"refused", "false"} and op.value in self.indexes:
                yield f"a refused write was applied: {op}"
        acknowledged = [key for key, outcome in self.inserts.items() if outcome == "ok"]
        for key in lost_values(acknowledged, inserted):
            yield f"an acknowledged write was lost: {key}"
        possible = {key for key, outcome in self.inserts.items() if outcome != "refused"}
        for key in unwritten_values(possible, inserted):
            if key in self.inserts:
                yield f"a refused write was applied: {key}"
            else:
                yield f"a key that nobody wrote appeared: {key}"
        for key, outcome in self.inserts.items():
            if outcome == "false":
                yield f"the only write to a key met a conflict: {key}"
        if not is_linearizable(self.operations):
            yield f"register/{self.number} is not linearizable"
        yield from lock_problems(self.acquisitions, lock_index)

    def to_dict(self) -> dict[str, object]:
        """Return the history for a JSON file."""
        return asdict(self) | {"operations": [op._asdict() for op in self.operations]}
