"""Starts, retries and ends the runs of one watch or event handler.

A handler that never got its input is tried again after growing pauses. When it is edited or stopped,
a run gets `GRACE` to end. It is then cancelled, which sends a program SIGTERM and later SIGKILL.

Member changes are retried like user events, but not after a restart. Queries, and a watch's first run
with ``[]``, get one attempt. A restart renews the time for which a user event is retried, and the
receipts of the events behind it are `running`. While an agent leaves, only member events and queries
start a run.
"""

import asyncio
import contextlib
import logging
import math
from typing import NamedTuple
lazy from collections import Counter
lazy from collections.abc import Awaitable, Callable, Collection

from gossip.errors import GossipError
from gossip.handlers.holdup import BUSY, NOT_STARTED, Holdup
from gossip.system.log_values import Value
lazy from gossip.wire.receipt import Receipt

__all__ = ["GRACE", "OUTCOMES", "HandlerOptions", "NotStartedError", "Runner"]

log = logging.getLogger(__name__)

GRACE = 5.0
"""Seconds that a run may go on after the member has begun to stop, or its handler was edited."""
FIRST_PAUSE, LAST_PAUSE = 0.5, 15.0
"""The pause between two attempts doubles between these many seconds."""
OUTCOMES = ("handled", "failed", "interrupted", "not_started")


class NotStartedError(GossipError):
    """A handler never got its input, so it is safe to try again. The message is the reason."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason


class HandlerOptions(NamedTuple):
    """What the runner and the reader know about a handler.

    Attributes:
        description: names it in the log, without secrets.
        names: the names of the user events that it takes. An empty one stands for all.
        latest: the names of which it gets only the latest event.
        fingerprints: identify it after an edit. They are stored in its progress file.
        idempotent: it gets an interrupted run again.
        coalesces: it delays coalescable events.
    """

    description: str
    names: tuple[str, ...]
    latest: tuple[str, ...] = ()
    fingerprints: tuple[str, ...] = ()
    idempotent: bool = False
    coalesces: bool = False


class Runner:
    """Every run of one handler passes through here.

    Args:
        options: `change` replaces them.
        counts: counts the runs that are ``begun``, and those that ended by their `OUTCOMES`.
        after: tasks that must end before the first run.
        is_leaving: whether the member is leaving its pool.

    Attributes:
        task: makes the runs. The owner sets it, and `stop` cancels it.
        on_edit: each is called after an edit.
        is_in_thread: whether the run is in a thread. The owner sets it, if it uses threads.
        has_left_thread: a run outlasted `GRACE` after `stop`, and went on in its thread.
    """

    task: asyncio.Task[None]

    def __init__(
        self,
        options: HandlerOptions,
        counts: Counter[str],
        after: Collection[asyncio.Task[None]],
        is_leaving: Callable[[], bool],
    ) -> None:
        self.options = options
        self.holdup = Holdup(options.description)
        self.on_edit: list[Callable[[], None]] = []
        self.is_in_thread: Callable[[], bool] | None = None
        self.has_left_thread = False
        self.is_stopping = False
        self._counts = counts
        self._after = after
        self._is_leaving = is_leaving
        self._clock = asyncio.get_running_loop().time
        self._runs: dict[asyncio.Timeout, asyncio.Task[object] | None] = {}
        self._pause = 0.0
        self._edited = asyncio.Event()

    async def run(
        self, handle: Callable[[], Awaitable[Receipt]], *, while_leaving: bool = False
    ) -> Receipt | None:
        """Make one attempt. Return its outcome, or None if it outlasted `GRACE`.

        After `stop`, or once the member leaves, this starts nothing and waits to be cancelled.

        Raises:
            NotStartedError: the handler did not get its input.
        """
        await self.wait_for_predecessors()
        if self.is_stopping or (self._is_leaving() and not while_leaving):
            await asyncio.Event().wait()
        self._counts["begun"] += 1
        self._edited.clear()
        self.holdup.cause = BUSY
        ending, deadline, name = "interrupted", asyncio.timeout(None), self.holdup.name
        try:
            async with deadline:
                self._runs[deadline] = asyncio.current_task()
                outcome = await handle()
        except NotStartedError:
            ending, self.holdup.cause = "not_started", NOT_STARTED
            raise
        except TimeoutError:
            if not deadline.expired():
                raise
            if self.is_in_thread and self.is_in_thread():
                self.has_left_thread = self.is_stopping
                text = "handler goes on in its thread, but its outcome is not reported watch=%s"
                log.warning(text, Value(name))
            else:
                log.warning("handler was interrupted by a stop or reload watch=%s", Value(name))
            return None
        else:
            ending, self._pause = "handled" if outcome.state.is_good else "failed", 0.0
            return outcome
        finally:
            self._counts[ending] += 1
            del self._runs[deadline]
            if self.is_stopping and not self._runs:
                self.task.cancel()  # at its next wait, so the caller still records the outcome

    def start_after(self, task: asyncio.Task[None]) -> None:
        """Let the first run wait for one more task. Call it before the runner's task begins."""
        self._after = [*self._after, task]

    async def wait_for_predecessors(self) -> None:
        """Wait for the tasks that must end before the first run."""
        if self._after:
            await asyncio.wait(self._after)
            self._after = ()

    async def pause(self, at_most: float = math.inf) -> None:
        """Wait for the next attempt, after one that did not start."""
        self._pause = min(2 * self._pause or FIRST_PAUSE, LAST_PAUSE)
        await self.sleep(min(self._pause, max(at_most, FIRST_PAUSE)))

    async def sleep(self, seconds: float) -> None:
        """Wait, but not beyond an edit, which may have repaired the handler."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._edited.wait()
        self._edited.clear()

    def note_idle(self) -> None:
        """Note that nothing waits for the handler."""
        self._pause = 0.0
        self.holdup.release()

    def change(self, options: HandlerOptions) -> None:
        """Note an edit of the handler, which applies from the next run on."""
        self.options = options
        self.holdup.name = options.description
        self._pause = 0.0
        self._limit_runs(GRACE)
        self._edited.set()
        for notify in self.on_edit:
            notify()

    def stop(self, margin: float = 0.0) -> None:
        """Start no more runs, and cancel `task` when none is left. Idempotent.

        The current runs get `GRACE` and `margin` seconds.
        """
        if not self.is_stopping:
            self.is_stopping = True
            self._limit_runs(GRACE + margin)
            if not self._runs:
                self.task.cancel()

    def cancel(self, seconds: float) -> None:
        """After `stop`, cancel the runs now, and put off the end of their `GRACE` by `seconds`.

        That end cancels them again, which would otherwise cut their clean-up, maybe a moment later.
        """
        for deadline in self._runs:
            if not deadline.expired() and (when := deadline.when()) is not None:
                deadline.reschedule(when + seconds)
        self.task.cancel()

    def hurry(self) -> None:
        """Take the next step to end the runs now: SIGTERM, or SIGKILL if they have had that."""
        for deadline, task in self._runs.items():
            if deadline.expired() and task is not None:
                task.cancel()
        self._limit_runs(0.0)

    def _limit_runs(self, seconds: float) -> None:
        for deadline in self._runs:
            if not deadline.expired():
                deadline.reschedule(min(deadline.when() or math.inf, self._clock() + seconds))
