"""The result of a thread's job, which wakes the event loop only if somebody wants it early.

Waking the loop costs more CPU than a small write. If a later job wakes it anyway, that one's
callback can collect this result too.
"""

import asyncio
import contextlib
lazy from collections.abc import Callable

lazy from gossip.system.writer import Job

__all__ = ["HeldResult"]


class HeldResult:
    """One job. `done` gets its `OSError` at once, or None after `want`, on the event loop.

    Each side sets its own flag before it reads the other's, so at least one of them reports.
    """

    def __init__(self, work: Job, done: Callable[[OSError | None], None]) -> None:
        self._loop = asyncio.get_running_loop()
        self._work = work
        self._done: Callable[[OSError | None], None] | None = done
        self._error: OSError | None = None
        self._has_ended = False  # set by the thread
        self._is_wanted = False  # set by the loop

    def run(self) -> None:
        """Do the job, in its thread."""
        try:
            self._work()
        except OSError as error:
            self._error = error
        self._has_ended = True
        if self._is_wanted or self._error is not None:
            with contextlib.suppress(RuntimeError):  # the loop is gone
                self._loop.call_soon_threadsafe(self._report)

    def want(self) -> None:
        """Call `done` now if the job has ended, and otherwise as soon as it ends. Idempotent."""
        self._is_wanted = True
        if self._has_ended:
            self._report()

    def _report(self) -> None:
        done, self._done = self._done, None
        if done is not None:
            done(self._error)
