"""Run a command as a user without root who cannot have network namespaces, in one of several ways.

``python no_namespaces.py WAY COMMAND...`` changes only its own process, and then becomes the command.
"""

import ctypes
import errno
import os
import platform
import struct
import sys
from pathlib import Path

WAYS = {
    "denied": "unshare is refused, as in a default container",
    "unconfigurable": "the namespace is made but its loopback stays down, as on Ubuntu 24.04",
    "read-only": "/proc/sys is read-only, as in a container without its filter of system calls",
    "no nftables": "the kernel lacks the driver",
}
"""All but the first need a machine that has namespaces."""

_CALLS = {
    "x86_64": {"unshare": 272, "ioctl": 16, "socket": 41},
    "aarch64": {"unshare": 97, "ioctl": 29, "socket": 198},
}
_USER = 1000
_NEW_USER, _NEW_MOUNTS = 0x1000_0000, 0x2_0000
_BIND, _RECURSIVE, _REMOUNT = 0x1000, 0x4000, 0x20
_READ_ONLY_AS_PROC = 0x1 | 0x2 | 0x4 | 0x8  # also nosuid, nodev and noexec, which must stay
_SIOCSIFFLAGS, _NETLINK_NETFILTER = 0x8914, 12
_NO_NEW_PRIVILEGES, _SET_SECCOMP, _FILTER = 38, 22, 2
_LOAD, _JUMP_IF_EQUAL, _RETURN = 0x20, 0x15, 0x06
_ALLOW, _FAIL = 0x7FFF_0000, 0x5_0000


def without_namespaces(way="denied"):
    """Return the start of a command line that runs the rest without namespaces."""
    return [sys.executable, "-I", "-S", __file__, way]


def is_supported():
    """Whether this module knows the machine's system calls."""
    return sys.platform == "linux" and platform.machine() in _CALLS


def _call(name, *arguments):
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments):
        raise OSError(ctypes.get_errno(), name)


def _become_a_user(flags=0):
    """Take an ordinary ID in a new user namespace. The next exec drops all capabilities."""
    user, group = os.getuid(), os.getgid()
    _call("unshare", _NEW_USER | flags)
    Path("/proc/self/setgroups").write_text("deny")
    Path("/proc/self/uid_map").write_text(f"{_USER} {user} 1")
    Path("/proc/self/gid_map").write_text(f"{_USER} {group} 1")


def _refuse(call, error, argument=None, value=None):
    """Make a system call fail for good: always, or if the argument with this index has `value`."""
    program = [(_LOAD, 0, 0, 0)]
    number = _CALLS[platform.machine()][call]
    if argument is None:
        program.append((_JUMP_IF_EQUAL, 0, 1, number))
    else:
        program.append((_JUMP_IF_EQUAL, 0, 3, number))
        program += [(_LOAD, 0, 0, 16 + 8 * argument), (_JUMP_IF_EQUAL, 0, 1, value)]
    program += [(_RETURN, 0, 0, _FAIL | error), (_RETURN, 0, 0, _ALLOW)]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *line) for line in program))
    _call("prctl", _NO_NEW_PRIVILEGES, 1, 0, 0, 0)
    _call("prctl", _SET_SECCOMP, _FILTER, struct.pack("HP", len(program), ctypes.addressof(code)))


def _restrict(way):
    if way == "read-only":
        _become_a_user(_NEW_MOUNTS)
        _call("mount", b"/proc/sys", b"/proc/sys", None, _BIND | _RECURSIVE, None)
        _call("mount", None, b"/proc/sys", None, _BIND | _REMOUNT | _READ_ONLY_AS_PROC, None)
        return
    if os.getuid() == 0:
        try:
            _become_a_user()
        except PermissionError:  # root in a container, who has no namespaces either
            return
    if way == "denied":
        _refuse("unshare", errno.EPERM)
    elif way == "unconfigurable":
        _refuse("ioctl", errno.EPERM, 1, _SIOCSIFFLAGS)
    elif way == "no nftables":
        _refuse("socket", errno.EPROTONOSUPPORT, 2, _NETLINK_NETFILTER)
    else:
        sys.exit(f"the ways are {', '.join(WAYS)}")


if __name__ == "__main__":
    _restrict(sys.argv[1])
    os.execvp(sys.argv[2], sys.argv[2:])  # noqa: S606 - that is this program's job
