"""The end of a hold, which is the time in which a ``throughout`` must stay true.

A step at the very end of a hold lies outside it. With ``at = 5`` and ``throughout = 7``, a node may
leave at second 12. Timers cannot decide that tie: on processes, the hold may begin at 5.003 s and
the leave at 12.001 s. So the plan's own times decide, and a step first ends the holds that are over.
"""

from contextlib import contextmanager
from dataclasses import dataclass
lazy from collections.abc import Callable, Iterator

__all__ = ["Hold", "Holds", "is_over"]

ROUNDING = 1e-6
"""Seconds by which two times of a plan may differ and still be equal, as 1.1 + 2.2 and 3.3 do."""


def is_over(until: float, at: float) -> bool:
    """Whether the second `at` lies after a hold that lasts `until` this second."""
    return at >= until - ROUNDING


@dataclass(eq=False, slots=True)
class Hold:
    """One ``throughout`` on one node."""

    until: float
    check: Callable[[], str]
    """Says why the expectation is false now, or returns ""."""
    result: str | None = None
    """What `check` said just before a step ended the hold. None until then."""

    @property
    def has_ended(self) -> bool:
        """Whether a step at or after its end has begun."""
        return self.result is not None

    def objection(self) -> str:
        """Say why the expectation is false. Changes after the end do not count."""
        return self.check() if self.result is None else self.result


class Holds:
    """The open holds of a run with whole agents. Times are the plan's seconds."""

    def __init__(self) -> None:
        self._open: set[Hold] = set()

    @contextmanager
    def open(self, until: float, check: Callable[[], str]) -> Iterator[Hold]:
        """Provide a hold that `end_before` can end."""
        hold = Hold(until, check)
        self._open.add(hold)
        try:
            yield hold
        finally:
            self._open.discard(hold)

    def end_before(self, at: float) -> None:
        """End the holds that are over for a step at this second. Call it before the step begins."""
        for hold in self._open:
            if not hold.has_ended and is_over(hold.until, at):
                hold.result = hold.check()
