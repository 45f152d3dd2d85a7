"""When the history must be updated again, although no member changes."""

from dataclasses import dataclass
from math import inf

__all__ = ["Schedule"]


@dataclass(slots=True)
class Schedule:
    """Collects the deadlines that one update meets. Times are monotonic."""

    now: float
    due_at: float = inf

    def waits_until(self, at: float) -> bool:
        """Tell whether `at` is still ahead, and if so, ask for an update then."""
        if self.now >= at:
            return False
        self.due_at = min(self.due_at, at)
        return True
