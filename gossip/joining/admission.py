"""Guard around the application's `admit` callback.

The callback runs while a packet or push/pull is being processed. An exception there would discard
the remaining messages, so it is turned into a rejection.
"""

import logging
from inspect import iscoroutine
lazy from collections.abc import Callable, Sequence

lazy from gossip.events import Admit, Member

__all__ = ["FAILED", "Admission"]

logger = logging.getLogger(__name__)

FAILED = "the rule about members failed"
"""The reason given when the callback fails. The details go only to the local log."""


class Admission:
    """Wraps a `gossip.events.Admit` callback so that it never raises."""

    def __init__(self, admit: Admit) -> None:
        self._admit: Callable[[Sequence[Member]], object] = admit
        self._reported = False

    def __call__(self, members: Sequence[Member]) -> str | None:
        """Return the reason for rejecting these members, or None to admit them."""
        try:
            answer = self._admit(members)
            if answer is None or isinstance(answer, str):
                return answer
            if iscoroutine(answer):
                answer.close()
            raise TypeError(f"admit returned {type(answer).__name__}, not str or None")
        except Exception:  # raised by application code
            if not self._reported:  # peers could flood the log
                self._reported = True
                logger.exception("admit raised an error, so members are rejected (logged once)")
            return FAILED
