"""The result of one seed."""

from collections import Counter
from dataclasses import dataclass, field


@dataclass
class Findings:
    """What went wrong, and how much was tried.

    Attributes:
        faults: one line for each broken rule.
        steps: the requests so far, for the reader of a fault.
        writes: how many writes the store got, including the agent's own.
        changes: how often the body of each read changed.
    """

    faults: list[str] = field(default_factory=list)
    steps: list[str] = field(default_factory=list)
    writes: int = 0
    changes: Counter = field(default_factory=Counter)

    def describe(self):
        """Return the faults, and the last steps before them."""
        return "\n".join([*self.faults, "after:", *self.steps[-3:]])
