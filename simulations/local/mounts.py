"""Mounts in a private namespace. The kernel removes them all when its last process exits."""

from pathlib import Path

from simulations.local.namespace import system_call

__all__ = ["mount_ext4", "mount_file", "mount_memory", "private_mounts", "unmount"]

_NEW_MOUNTS = 0x0002_0000
_PRIVATE_AND_BELOW = 0x0004_4000
_REMOUNT = 0x20
_BIND = 0x1000
_DETACH = 0x2
_private: set[int] = set()
"""The mount namespaces that this process has made."""


def private_mounts() -> None:
    """Move this thread, and those that it starts, into a private mount namespace.

    Raises OSError without the right to do so.
    """
    system_call("unshare", _NEW_MOUNTS)
    system_call("mount", b"none", b"/", None, _PRIVATE_AND_BELOW, None)
    _private.add(_namespace())


def mount_memory(folder: Path, size: int, *, resize: bool = False) -> None:
    """Mount a tmpfs of `size` bytes at `folder`, or `resize` that one. Raises OSError."""
    flags = _REMOUNT if resize else 0
    system_call("mount", b"none", bytes(folder), b"tmpfs", flags, b"size=%d" % size)


def mount_file(source: Path, target: Path) -> None:
    """Show `source` in place of `target`, or raise OSError. Call `private_mounts` first."""
    system_call("mount", bytes(source), bytes(target), None, _BIND, None)


def mount_ext4(device: Path, folder: Path, options: str) -> None:
    """Mount a device, or raise OSError. Refuses outside `private_mounts`, where it would stay."""
    if _namespace() not in _private:
        raise OSError(f"{folder} is not mounted: this thread has no private mount namespace")
    system_call("mount", bytes(device), bytes(folder), b"ext4", 0, options.encode())


def unmount(target: Path) -> None:
    """Remove the latest mount at `target`, even if it is in use. Raises OSError."""
    system_call("umount2", bytes(target), _DETACH)


def _namespace() -> int:
    return Path("/proc/thread-self/ns/mnt").stat().st_ino
