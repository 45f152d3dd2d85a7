"""Finds and signals the process groups in a program's session.

No system call signals a session, so this searches the table of processes. Outside Linux, only the
leader's group is known. The kernel does not reuse a session's ID while any of its processes exists.
Callers must forget the ID once they have found the session empty.
"""

import signal

from agent.process.table import processes_in_session
from agent.process.watchdog import signal_group

__all__ = ["is_group_running", "is_session_running", "signal_session"]

MAX_KILL_ROUNDS = 5
"""Searches for groups that were made while the earlier ones were being killed."""


def signal_session(session: int, number: int) -> bool:
    """Signal each group of a session once. Return False if no process received the signal."""
    received: dict[int, bool] = {}
    # After any other signal, a new group may be part of the program's cleanup.
    for _ in range(MAX_KILL_ROUNDS if number == signal.SIGKILL else 1):
        new = [group for group in _groups(session) if group not in received]
        received |= {group: signal_group(group, number) for group in new}
        if not any(received[group] for group in new):
            break
    return any(received.values())


def is_session_running(session: int) -> bool:
    """Whether a session has a process that we may signal, other than zombies."""
    return any(is_alive and signal_group(group, 0) for group, is_alive in _groups(session).items())


def is_group_running(session: int) -> bool:
    """Like `is_session_running`, but only for the leader's group."""
    return signal_group(session, 0) and _groups(session)[session]


def _groups(session: int) -> dict[int, bool]:
    """Return a session's groups, and whether each may have more than zombies.

    A container's init may never reap those. The leader's group comes first, and is always listed.
    """
    found: dict[int, bool] = {}
    for process in processes_in_session(session):
        found[process.group] = found.get(process.group, False) or not process.is_zombie
    return {session: True} | found
