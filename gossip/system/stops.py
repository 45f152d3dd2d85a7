"""A stop is a list of steps, and all of them run, also after an error or a cancellation.

    run_steps   for the stop of a part: a step that raises skips no other
    run_to_end  for the stop that a program calls: its cancellation reaches no step either

Each step must be safe to repeat, also while it runs, and on a part that has not started. Then one
list serves a stop, a second stop, and a start that fails halfway. `tests/support/endings.py`
interrupts every step of every list.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TypeAlias

from gossip.system.tasks import sparing, start_task

__all__ = ["CANCELLED_WAIT", "Step", "run_steps", "run_to_end"]

logger = logging.getLogger(__name__)

Step: TypeAlias = Callable[[], object] | None
"""A plain function or a coroutine function. None stands for a part that does not exist."""

CANCELLED_WAIT = 0.5
"""Seconds that a cancelled caller of `run_to_end` still waits for the steps."""
MAX_CANCELS = 20_000
"""Further cancellations that end this wait too; see `_wait_despite_cancels`."""

_RUNNING: set[asyncio.Task[None]] = set()  # the loop has only weak references to its tasks


async def run_steps(*steps: Step) -> None:
    """Run the steps in order, even if some raise. Then raise the first error; others are logged."""
    first: BaseException | None = None
    for step in steps:
        if step is None:
            continue
        try:
            await _run_step(step)
        except (Exception, asyncio.CancelledError) as error:
            if first is None:
                first = error
            elif isinstance(error, Exception):
                logger.exception("a further step of a stop failed")
    if first is not None:
        try:
            raise first
        finally:
            del first  # its traceback holds this frame, and the cycle would hold the parts


async def _run_step(step: Callable[[], object]) -> None:
    result = step()
    if isinstance(result, Awaitable):
        await result


async def run_to_end(
    *steps: Step,
    is_cancelled: bool = False,
    on_cancel: Callable[[], None] = lambda: None,
    then: Callable[[], None] = lambda: None,
) -> None:
    """Do `run_steps` in a task that the caller's cancellation does not reach.

    A cancelled caller still waits up to `CANCELLED_WAIT`. Slower steps finish without it. The steps
    spare the caller, as `gossip.system.tasks.is_spared` tells them.

    Args:
        steps: as for `run_steps`.
        is_cancelled: the caller has just been cancelled, and will raise that itself.
        on_cancel: called when the caller is cancelled, to make the steps quicker.
        then: called after the last step. If the caller still waits, that is in its turn of the loop,
            so that it goes on before the tasks that `then` wakes.
    """
    has_begun = False

    async def run() -> None:
        nonlocal has_begun
        has_begun = True
        await run_steps(*steps)

    def begin() -> asyncio.Task[None]:
        task = start_task(run())
        _RUNNING.add(task)
        task.add_done_callback(_RUNNING.discard)
        return task

    with sparing(set()):
        task = begin()
        try:
            if not is_cancelled:
                await asyncio.wait([task])
        except asyncio.CancelledError:
            is_cancelled = True
            raise
        finally:
            if is_cancelled:
                on_cancel()
                await _wait_despite_cancels(task)
                if task.cancelled() and not has_begun:  # the end of `asyncio.run` cancels all tasks
                    task = begin()
                    await _wait_despite_cancels(task)
                task.add_done_callback(_log_failure)
            if task.done():
                then()
            else:
                task.add_done_callback(lambda _: then())
    if not is_cancelled:
        task.result()


async def _wait_despite_cancels(task: asyncio.Task[None]) -> None:
    """Wait up to `CANCELLED_WAIT`, even in a cancelled scope of anyio.

    Such a scope cancels its tasks at every turn of the loop, and the loop never sleeps until they have
    left it. That spin is anyio's own, so a future that refuses the cancellation would not end it. But
    virtual time advances only while the loop sleeps. There the deadline would never come, and only
    counting the cancellations ends the wait.
    """
    clock = asyncio.get_running_loop().time
    deadline = clock() + CANCELLED_WAIT
    for _ in range(MAX_CANCELS):
        if task.done() or clock() >= deadline:
            return
        with suppress(asyncio.CancelledError):
            await asyncio.wait([task], timeout=deadline - clock())


def _log_failure(task: asyncio.Task[None]) -> None:
    if not task.cancelled() and (error := task.exception()) is not None:
        logger.error("a step of a cancelled stop failed", exc_info=error)
