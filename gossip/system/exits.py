"""Makes the exit of the process wait for running handlers, and closes the workers of `multiprocessing`.

Handlers run in daemon threads, which Python would kill. So an exit has these steps:

1. The main thread returns, and the other threads that keep the process alive end.
2. The *first wait*, for the handlers that run at that moment. Python's own executor waits here too.
   They can still use an open cluster, start threads, and rely on what `atexit` functions clean up.
   So `atexit` is too late to tell a handler to stop. Do that before the main thread returns.
3. The `atexit` functions run. One of them closes each `SyncCluster`. One with `seeds` or `workers`
   leaves first, and closes only after its event handlers, so that their receipts can be asked for.
4. The *last wait*, for the handlers that began meanwhile. Those that outlast it are logged as errors.

A child of `multiprocessing` may skip `atexit`. There, the thread of step 2 also takes steps 3 and 4.

The waits also cover a handler whose query or call has timed out, and each handler is named in a
warning after 0.1 s. A forked child waits for its own handlers, not for its parent's. A coroutine's
`asyncio.to_thread` is waited for like a plain handler in a `SyncCluster`, and by `asyncio.run` in a
`Cluster`.

There is no last wait if the first has reached the limit. Step 3 happens even with an
``exit_timeout`` of 0 or after Ctrl-C, and adds 5 s if the handler of an event or call hangs. At
Ctrl-C, Python prints a harmless traceback from ``threading._shutdown``.

A `ThreadPoolExecutor` takes no more work during the waits.
"""

import atexit
import logging
import os
import sys
import threading
import time
from contextlib import suppress
from dataclasses import dataclass, field
lazy from collections.abc import Callable

from gossip.system.log_values import Value

__all__ = [
    "EXIT_TIMEOUT",
    "POLL_INTERVAL",
    "ExitWait",
    "Hold",
    "at_child_exit",
    "is_last_wait",
    "wait_for",
]

logger = logging.getLogger(__name__)

EXIT_TIMEOUT = 60.0
"""The default limit of a wait, in seconds."""
QUIET_TIME = 0.1
"""Seconds of a wait before it is logged. A handler that is just returning is no news."""
POLL_INTERVAL = 0.01
"""A wait polls, because a lock would have to survive forks and gevent's patching."""
_BEFORE_ATEXIT = (
    "atexit functions run only after this wait;"
    " to end a handler sooner, tell it to stop before the main thread returns"
)


@dataclass(slots=True)
class ExitWait:
    """How the exit waits for the handlers of one member.

    Attributes:
        member: its name.
        timeout: the limit of each wait, in seconds.
        leaves_first: skip the first wait. A server kills a worker that is slow to exit, and by then
            the worker should have left its pool.
        has_expired: a wait has reached the limit, so there is no further one.
    """

    member: str
    timeout: float = EXIT_TIMEOUT
    leaves_first: bool = False
    has_expired: bool = False

    def holds(self, kind: str) -> list[Hold]:
        """Return the member's running handlers of one `Hold.kind`."""
        return [hold for hold in _exit.holds.copy() if hold.wait is self and hold.kind == kind]


@dataclass(slots=True, eq=False)
class Hold:
    """A handler's work in a thread. The exit waits for it from `take` until `release`."""

    wait: ExitWait
    kind: str
    name: str
    is_logged: bool = False

    def __str__(self) -> str:
        return f"{self.kind}={Value(self.name)} member={Value(self.wait.member)}"

    def take(self) -> None:
        """Call this before the work can begin."""
        _exit.holds[self] = None

    def release(self) -> None:
        """Idempotent."""
        _exit.holds.pop(self, None)


@dataclass(slots=True)
class _Exit:
    """The state of this process. A forked child starts afresh, because it has none of the threads."""

    holds: dict[Hold, None] = field(default_factory=dict)
    child_functions: list[Callable[[], None]] = field(default_factory=list)
    is_interrupted: bool = False
    is_last_wait: bool = False


_exit = _Exit()


def at_child_exit(function: Callable[[], None]) -> None:
    """Call `function` when this child's target and its threads have ended. Elsewhere, do nothing."""
    if _is_child():
        _exit.child_functions.append(function)


def is_last_wait() -> bool:
    """Whether the exit would kill a handler that begins now."""
    return _exit.is_last_wait


def _is_child() -> bool:
    multiprocessing = sys.modules.get("multiprocessing")
    return multiprocessing is not None and multiprocessing.parent_process() is not None


def _main_has_returned() -> None:
    if not _exit.holds and not _is_child():
        return
    # In a thread, because others may serve for days yet, or wait for the main thread's end.
    try:
        threading.Thread(target=_after_other_threads, name="gossip-exit", daemon=False).start()
    except RuntimeError:  # the system's limit of threads
        _first_wait()


def _after_other_threads() -> None:
    # The main thread has returned, but under gevent it stays alive for as long as it waits for us.
    ended = {threading.current_thread(), threading.main_thread()}
    while others := [
        thread
        for thread in threading.enumerate()
        if not thread.daemon and thread not in ended and thread.is_alive()
    ]:
        others[0].join()
    # Ctrl-C reaches only the main thread, which then stops waiting for this one and runs `atexit`.
    atexit.register(_interrupt)
    _first_wait()
    atexit.unregister(_interrupt)
    if _is_child():
        while _exit.child_functions:
            _exit.child_functions.pop()()
        _last_wait()


def _interrupt() -> None:
    _exit.is_interrupted = True


def _first_wait() -> None:
    holds = [hold for hold in _exit.holds.copy() if not hold.wait.leaves_first]
    wait_for(holds, advice=_BEFORE_ATEXIT)


def _last_wait() -> None:
    _exit.is_last_wait = True
    wait_for(list(_exit.holds.copy()))
    for hold in _exit.holds.copy():
        hold.release()
        if _exit.is_interrupted:
            cause = "the wait was interrupted"
        elif hold.wait.has_expired:
            cause = f"exit_timeout of {hold.wait.timeout:g} s has passed"
        else:
            cause = "it began after the wait"
        logger.error("the exit kills a running handler, because %s: %s", cause, hold)
    _exit.is_last_wait = False  # later `atexit` functions may still need handlers


def wait_for(holds: list[Hold], advice: str = "") -> None:
    """Wait until each one is released or has reached its limit.

    `advice` is logged once, after the first warning.
    """
    began = time.monotonic()
    try:
        while holds and not _exit.is_interrupted:
            time.sleep(POLL_INTERVAL)
            waited = time.monotonic() - began
            holds = [hold for hold in holds if hold in _exit.holds and not hold.wait.has_expired]
            for hold in holds:
                if waited >= hold.wait.timeout:
                    hold.wait.has_expired = True
                elif waited >= QUIET_TIME and not hold.is_logged:
                    hold.is_logged = True
                    text = "the exit waits up to %g s for a running handler: %s"
                    logger.warning(text, hold.wait.timeout, hold)
                    if advice:
                        logger.warning(advice)
                        advice = ""
    except KeyboardInterrupt, SystemExit:  # the latter from a signal handler, such as gunicorn's
        _interrupt()


def _forget_parent() -> None:
    global _exit  # noqa: PLW0603 - there is one for each process
    _exit = _Exit()


os.register_at_fork(after_in_child=_forget_parent)
# At the import, so that it runs after each `SyncCluster.close` and before `logging.shutdown`.
atexit.register(_last_wait)
with suppress(RuntimeError):  # imported after the main thread has returned
    threading._register_atexit(_main_has_returned)  # type: ignore[attr-defined]  # noqa: SLF001 - as Python's executor does
