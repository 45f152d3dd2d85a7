"""A private network namespace, so that all loopback traffic belongs to the experiment.

The kernel removes the namespace when its last process exits, so it needs no cleanup.
"""

import ctypes
import errno
import fcntl
import os
import socket
import struct
import sys
import time
from pathlib import Path

__all__ = [
    "drop_capabilities",
    "enter_namespace",
    "expect_freed_namespaces",
    "isolate",
    "system_call",
    "unshare",
]

_CLONE_NEWUSER, _CLONE_NEWNET = 0x1000_0000, 0x4000_0000
_SIOCSIFFLAGS, _IFF_UP, _IFF_RUNNING = 0x8914, 0x1, 0x40
_PR_CAP_AMBIENT, _PR_CAP_AMBIENT_RAISE = 47, 2
_THIS_THREAD = struct.pack("Ii", 0x2008_0522, 0)
"""The header of ``capget`` and ``capset``: version 3, and no other process."""
_libc = ctypes.CDLL(None, use_errno=True) if sys.platform == "linux" else None
_FREED_WITHIN = 3.0
"""Seconds after a process's end in which the kernel frees its namespaces."""
_freed_by = 0.0


class _NotCreatedError(OSError):
    """The system refused to create a namespace, so this process is still where it was."""


def isolate(*, keep_user: bool = False) -> bool:
    """Call `enter_namespace`, but return False if the system creates no namespace.

    The experiment's packets then cannot be distinguished from other loopback traffic.
    """
    try:
        enter_namespace(keep_user=keep_user)
    except _NotCreatedError:
        return False
    return True


def enter_namespace(*, keep_user: bool = False) -> None:
    """Move this process into a new network namespace. Call this before starting threads.

    Without root, fall back to a user namespace. Raise OSError if the system allows neither, or if it
    creates one that cannot be configured, as Ubuntu does. This process cannot leave that one.

    In a user namespace this process becomes root. With `keep_user` it keeps its IDs instead, and
    its children inherit the right to manage the namespace until they call `drop_capabilities`.
    """
    if sys.platform != "linux":
        raise _NotCreatedError("namespaces need Linux")
    libc = ctypes.CDLL(None, use_errno=True)
    user, group = os.getuid(), os.getgid()
    try:
        unshare(_CLONE_NEWNET)
    except OSError:
        try:
            unshare(_CLONE_NEWUSER | _CLONE_NEWNET)
        except OSError as error:
            raise _NotCreatedError(error.errno, error.strerror) from None
        Path("/proc/self/setgroups").write_text("deny")
        Path("/proc/self/uid_map").write_text(f"{user if keep_user else 0} {user} 1")
        Path("/proc/self/gid_map").write_text(f"{group if keep_user else 0} {group} 1")
        if keep_user:
            _pass_on_capabilities(libc)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as handle:
        request = struct.pack("16sh14x", b"lo", _IFF_UP | _IFF_RUNNING)
        fcntl.ioctl(handle, _SIOCSIFFLAGS, request)


def expect_freed_namespaces() -> None:
    """Let `unshare` wait for the namespaces of a child that has just ended. They count until freed."""
    global _freed_by  # noqa: PLW0603 - like the quota, it concerns the whole process
    _freed_by = time.monotonic() + _FREED_WITHIN


def unshare(flags: int) -> None:
    """Enter new namespaces. Raise OSError if the system refuses."""
    while True:
        try:
            return system_call("unshare", flags)
        except OSError as error:
            if error.errno != errno.ENOSPC or time.monotonic() > _freed_by:
                raise
        time.sleep(0.05)


def drop_capabilities(libc: ctypes.CDLL) -> None:
    """Leave a user other than root with only the ordinary rights."""
    if os.getuid():
        libc.capset(_THIS_THREAD, bytes(24))


def system_call(name: str, *arguments: object) -> None:
    """Make a system call through libc. Raise OSError if it fails."""
    if _libc is None:
        raise OSError(f"{name} needs Linux")
    if getattr(_libc, name)(*arguments) != 0:
        error = ctypes.get_errno()
        raise OSError(error, f"{name}: {os.strerror(error)}")


def _pass_on_capabilities(libc: ctypes.CDLL) -> None:
    """Make all capabilities ambient. Otherwise only root keeps them across exec."""
    sets = (ctypes.c_uint32 * 6)()  # effective, permitted and inheritable, in two halves
    libc.capget(_THIS_THREAD, sets)
    sets[2], sets[5] = sets[1], sets[4]
    if libc.capset(_THIS_THREAD, sets):
        raise OSError(ctypes.get_errno(), "cannot pass on capabilities")
    for capability in range(64):  # those that the kernel lacks are refused
        libc.prctl(_PR_CAP_AMBIENT, _PR_CAP_AMBIENT_RAISE, capability, 0, 0)
