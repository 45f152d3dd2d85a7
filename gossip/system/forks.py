"""Keeps child processes from holding a member's sockets, and from becoming members by accident.

The danger depends on how the child was made.

**A fork of the member's process inherits every socket.** After the member has ended, its port would
stay taken and its callers would wait, as if it had only stalled. So with the start method ``fork``, a
child of `multiprocessing` gives up the sockets and locked files of every member. After a plain
`os.fork`, only the sockets of workers are given up, because a daemon may carry on with its member in
the child.

**With ``forkserver``, the default on Linux, and with ``spawn``, a child inherits no socket.** It comes
from a new interpreter, which imports the main module again, and also the module of each function
that the child gets. If such a module starts a member, the program has one member too many, and runs
each handler twice. `importing_start_method` recognizes these imports. `SyncCluster.start` then defers
the start under ``forkserver``, and `Cluster.start` warns of every member that starts nevertheless.
"""

import os
import sys
import threading
from functools import partial
from inspect import currentframe
from typing import Protocol
from weakref import WeakSet
lazy from collections.abc import Iterable
lazy from types import FrameType

__all__ = ["NOT_INHERITED", "NOT_IN_MULTIPROCESSING", "importing_start_method"]

_START_METHODS = {
    ("multiprocessing.forkserver", "main"): "forkserver",
    ("multiprocessing.spawn", "spawn_main"): "spawn",
}
"""The module and function that a new interpreter runs first, for each start method."""
_UNPICKLERS = {"multiprocessing.queues", "multiprocessing.connection"}
"""The modules that unpickle the tasks of a running child, and so import the tasks' modules."""


class Holder(Protocol):
    """Has file descriptors that a child must give up."""

    def descriptors(self) -> Iterable[int]:
        """Return them. Negative ones are closed already."""


# Weak, so that a cluster that was never closed still frees its port when it is collected.
NOT_INHERITED: WeakSet[Holder] = WeakSet()
"""Every child gives up their descriptors."""
NOT_IN_MULTIPROCESSING: WeakSet[Holder] = WeakSet()
"""A child of `multiprocessing` gives up their descriptors."""


def _release(holders: Iterable[Holder]) -> None:
    for holder in holders:
        for descriptor in holder.descriptors():
            if descriptor >= 0:
                # Replaced, not closed: its socket object will close that number again.
                nothing = os.open(os.devnull, os.O_RDWR)
                os.dup2(nothing, descriptor, inheritable=False)
                os.close(nothing)


def _release_in(process: int, holder: Holder) -> None:
    # The children of a daemon inherit this hook, but the daemon may have reused those numbers.
    if os.getpid() == process:
        _release([holder])


def _after_fork() -> None:
    _release(NOT_INHERITED)
    # It is loaded if it has made this fork. It then runs its hooks before the child's target.
    if util := sys.modules.get("multiprocessing.util"):
        for holder in NOT_IN_MULTIPROCESSING:
            util.register_after_fork(holder, partial(_release_in, os.getpid()))
    NOT_INHERITED.clear()
    NOT_IN_MULTIPROCESSING.clear()


os.register_at_fork(after_in_child=_after_fork)


def importing_start_method() -> str:
    """Return "forkserver" or "spawn" if `multiprocessing` is loading code for a child, or else "".

    That is so in the fork server at all times, in a child until its target begins, and later while
    the child unpickles a task. An import by the target or by a task is the program's own decision,
    and does not count. For example, uvicorn's workers import the application in their target.

    Only the stack shows all this. The flag that `multiprocessing` sets during its import of the main
    module is not set for the modules of `set_forkserver_preload`, or for those of tasks.
    """
    multiprocessing = sys.modules.get("multiprocessing")
    if multiprocessing is None:
        return ""
    stack = _main_stack()
    method = next((_START_METHODS[call] for call in stack if call in _START_METHODS), "")
    if not method or multiprocessing.parent_process() is None:  # it is set just before the target
        return method
    is_importing = False
    for module, function in stack:
        if module.startswith("multiprocessing."):
            return method if is_importing and module in _UNPICKLERS else ""
        if function == "<module>":
            is_importing = True
    return ""


def _main_stack() -> list[tuple[str, str]]:
    """Return the module and function of each call on the main thread, the innermost first.

    `multiprocessing` imports on the main thread, but a module may start its member in another one.
    """
    frames = sys._current_frames()  # noqa: SLF001 - documented, despite its name
    # Under gevent, a thread's ID is that of a greenlet, and the caller is on the real main thread.
    frame: FrameType | None = frames.get(threading.main_thread().ident or 0) or currentframe()
    stack = []
    while frame is not None:
        stack.append((str(frame.f_globals.get("__name__")), frame.f_code.co_name))
        frame = frame.f_back
    return stack
