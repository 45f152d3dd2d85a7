"""Measures how long a handler has held up its events, and logs when that is too long."""

import asyncio
import logging

from gossip.system.log_values import Value

__all__ = ["BUSY", "HOLD_LIMIT", "NOT_ADMITTED", "NOT_STARTED", "REFUSED", "Holdup"]

log = logging.getLogger(__name__)

HOLD_LIMIT = 60.0
"""Seconds after which log and overview name the handler."""

BUSY = "it is still running"
NOT_STARTED = "it cannot be started or reached"
NOT_ADMITTED = "the pool has not admitted this agent, which may be a clone"
REFUSED = "its token is refused"


class Holdup:
    """The state of one handler. It has a timer only while something waits.

    Attributes:
        name: describes the handler, without secrets.
        cause: why the events wait.
        is_reported: they have waited for `limit` seconds, by default `HOLD_LIMIT`.
    """

    def __init__(self, name: str, limit: float | None = None) -> None:
        self.name = name
        self._limit = HOLD_LIMIT if limit is None else limit
        self.cause = BUSY
        self.is_reported = False
        self._loop = asyncio.get_running_loop()
        self._since: float | None = None
        self._timer: asyncio.TimerHandle | None = None

    @property
    def age(self) -> float:
        """Seconds since the oldest event or change arrived that waits or is being handled."""
        return 0.0 if self._since is None else self._loop.time() - self._since

    def hold(self, since: float) -> None:
        """Note the loop's time at which the oldest unfinished event arrived."""
        self._since = since
        # Half, so that a handler that stays about a minute behind is not reported again and again.
        if self.age < self._limit / 2:
            self._end_report()
        if not self.is_reported and self._timer is None:
            self._timer = self._loop.call_at(since + self._limit, self._check, since)

    def release(self) -> None:
        """Note that nothing waits."""
        self._since = None
        self._end_report()
        self.close()

    def close(self) -> None:
        """Stop the timer."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _check(self, since: float) -> None:
        self._timer = None
        if self._since is not None and self._since > since:
            self.hold(self._since)
            return
        self.is_reported = True
        name, cause = Value(self.name), Value(self.cause)
        log.warning("handler holds up events watch=%s seconds=%d cause=%s", name, self.age, cause)

    def _end_report(self) -> None:
        if self.is_reported:
            self.is_reported = False
            log.info("handler no longer holds up events watch=%s", Value(self.name))
