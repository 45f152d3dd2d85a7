"""Tells which long-lived tasks have ended or keep failing, and when a failed one restarts.

Most tasks restart after one of the `PAUSES`, but a check keeps its interval. A task that keeps
failing has recovered once it has run for `MIN_RECOVERY`, and for twice as long as before its last
failure.
"""

from contextvars import ContextVar
from dataclasses import dataclass

__all__ = ["FAILURES", "Failure", "collect_failures"]

PAUSES = (1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 60.0)
"""Seconds before each restart in a series of failures. The last one repeats."""
REPORT_AT = 3
"""Failures in a series from which a task keeps failing."""
MIN_RECOVERY = 300.0
"""Seconds that such a task must run to have recovered."""
MAX_RECOVERY = 2 * 86400.0
"""Seconds without a failure that end any series. Some loops work only once a day."""


@dataclass(slots=True, eq=False)
class Failure:
    """One task's series of failures.

    Attributes:
        task: what the task serves, such as "the event list".
        error: the class of the last exception. Its message is left out, as it may hold a secret.
        has_ended: the task does not restart.
    """

    task: str
    error: str = ""
    has_ended: bool = False
    _count: int = 0
    _recovered_at: float = 0.0

    def note(self, error: BaseException, began: float, now: float) -> float:
        """Count a failed run, and return the pause before the next."""
        if now >= self._recovered_at:
            self._count = 0
        self._count += 1
        self.error = type(error).__name__
        pause = PAUSES[min(self._count, len(PAUSES)) - 1]
        recovery = MAX_RECOVERY
        if self._count >= REPORT_AT:
            # A loop that fails once an hour proves nothing by waiting for its next turn.
            recovery = min(max(MIN_RECOVERY, 2 * (now - began)), MAX_RECOVERY)
        self._recovered_at = now + pause + recovery
        return pause

    def is_lasting(self, now: float) -> bool:
        """Whether the task has ended or keeps failing. `now` is the event loop's time."""
        return self.has_ended or (self._count >= REPORT_AT and now < self._recovered_at)


FAILURES: ContextVar[set[Failure]] = ContextVar("gossip_task_failures")


def collect_failures() -> set[Failure]:
    """Return a set with the failures of each `Tasks` that this context creates from now on.

    The context carries it, because the owners of tasks are in every layer, and one process can
    run several agents.
    """
    failures: set[Failure] = set()
    FAILURES.set(failures)
    return failures
