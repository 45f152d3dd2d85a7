"""A disk that can lose its power: a real ext4 on a loop device, so that we own no model of one.

``EXT4_IOC_SHUTDOWN`` stops a file system without writing its journal or its cache. The next mount
recovers it as after a power cut. **On any other folder, that call would stop a file system of the
real machine.** So it is made in one place, never with a path, and only with a descriptor that the
kernel has just traced back to our own image.

Nothing is left after ``kill -9``. The image has no name, the mount is in a private namespace, and
the kernel frees the loop device when its last user is gone.

A cut can keep more than a real one. A full disk writes data back at once, and the sync of one file
also saves the names of the others. But unlike with ext4's defaults, a file that replaces another by
a rename can be empty afterwards, unless it was synced.
"""

import contextlib
import errno
import fcntl
import os
import shutil
import struct
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Final

from simulations.local.mounts import mount_ext4, private_mounts, unmount
from simulations.local.remedies import in_container, remedy_for_device, remedy_for_root

__all__ = ["PowerDisk", "check_power_disks", "private_mounts"]

RELEASE_WITHIN = 10.0
"""Seconds for the killed processes to let go of a disk."""
_OPTIONS = "commit=600,noauto_da_alloc,noinit_itable"
"""ext4 otherwise saves its journal every 5 s, and a file that replaces another, without a sync."""
_SMALLEST = 8 << 20
_LOOP_CONTROL = "/dev/loop-control"
_LOOP_CTL_GET_FREE, _LOOP_CONFIGURE, _LOOP_GET_STATUS64 = 0x4C82, 0x4C0A, 0x4C05
_AUTOCLEAR = 4
_LOOP_CONFIG: Final = struct.Struct("=I56xI240x")
"""``struct loop_config``: the image's descriptor, and the flags."""
_LOOP_INFO: Final = struct.Struct("=QQ216x")
"""``struct loop_info64``: the device and the inode of the image."""
_ATTACH_TRIES = 100
_SHUTDOWN = 0x8004587D
_WITHOUT_FLUSH = struct.pack("I", 2)


def check_power_disks() -> None:
    """Raise OSError with the cause if this process cannot make a `PowerDisk`. Mounts nothing."""
    if sys.platform != "linux":
        raise OSError("it needs root on Linux")
    if os.geteuid() != 0:
        raise OSError(f"it needs root, so {remedy_for_root()}")
    _mkfs()
    if not os.access(_LOOP_CONTROL, os.R_OK | os.W_OK):
        # A container needs more than this one device, so only all of root's rights help there.
        remedy = remedy_for_root() if in_container() else remedy_for_device(_LOOP_CONTROL, "loop")
        raise OSError(f"it needs loop devices, and cannot open {_LOOP_CONTROL}: {remedy}")
    with tempfile.TemporaryFile() as image:
        image.truncate(_SMALLEST)
        os.close(_attach(image.fileno())[1])


class PowerDisk:
    """An empty ext4 of `size` bytes at `folder`. Only the part that is in use takes space.

    Call `private_mounts` first. All methods block, and raise OSError. Always call `close`.
    """

    def __init__(self, folder: Path, size: int) -> None:
        self.folder = folder
        self._root: int | None = None
        """The descriptor of the mounted file system. Unlike a path, it cannot come to mean another."""
        folder.mkdir(parents=True, exist_ok=True)
        with contextlib.ExitStack() as stack:
            self._image = stack.enter_context(tempfile.TemporaryFile(dir=folder.parent)).fileno()
            os.ftruncate(self._image, size)
            _format(self._image)
            self._device_path, self._device = _attach(self._image)
            stack.callback(os.close, self._device)
            stack.callback(self._unmount)
            self._mount()
            (folder / "lost+found").rmdir()
            self.sync()
            self._stack = stack.pop_all()

    def sync(self) -> None:
        """Save the names of all files and folders, so that a cut does not undo our own changes."""
        os.fsync(self._verified_root())

    def cut(self) -> None:
        """Drop all that was not synced. Every access fails until `restore`."""
        fcntl.ioctl(self._verified_root(), _SHUTDOWN, _WITHOUT_FLUSH)

    def restore(self) -> None:
        """Mount the disk again. The processes that used it must have been killed."""
        self._unmount()
        deadline = time.monotonic() + RELEASE_WITHIN
        while self._is_in_use():  # a mount would only return the stopped file system
            if time.monotonic() > deadline:
                raise OSError(f"a process that has survived the power cut still uses {self.folder}")
            time.sleep(0.01)
        self._mount()

    def close(self) -> None:
        """Remove the disk with its contents. Safe to call twice."""
        self._stack.close()

    def _verified_root(self) -> int:
        """Return the descriptor, if its file system is on the loop device that has our image."""
        if self._root is None:
            raise OSError(f"{self.folder} is not mounted")
        image = os.fstat(self._image)
        status = fcntl.ioctl(self._device, _LOOP_GET_STATUS64, bytes(_LOOP_INFO.size))
        is_on_our_device = os.fstat(self._root).st_dev == os.fstat(self._device).st_rdev
        has_our_image = _LOOP_INFO.unpack(status) == (image.st_dev, image.st_ino)
        if not (is_on_our_device and has_our_image):
            raise OSError(f"{self.folder} is not on the image that this run made")
        return self._root

    def _mount(self) -> None:
        mount_ext4(self._device_path, self.folder, _OPTIONS)
        self._root = os.open(self.folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)

    def _unmount(self) -> None:
        if self._root is not None:
            os.close(self._root)
            self._root = None
            unmount(self.folder)

    def _is_in_use(self) -> bool:
        try:
            os.close(os.open(self._device_path, os.O_RDONLY | os.O_EXCL))
        except OSError as error:
            if error.errno == errno.EBUSY:
                return True
            raise
        return False


def _mkfs() -> str:
    path = os.pathsep.join((os.environ.get("PATH", os.defpath), "/usr/sbin", "/sbin"))
    if found := shutil.which("mkfs.ext4", path=path):
        return found
    raise OSError("it needs mkfs.ext4, from the package e2fsprogs")


def _format(image: int) -> None:
    """Make the file system. No blocks are kept for root, so a full disk is full for every user."""
    lazy = "lazy_itable_init=1,lazy_journal_init=1,nodiscard"
    command = [_mkfs(), "-q", "-m", "0", "-b", "4096", "-E", lazy, f"/proc/self/fd/{image}"]
    done = subprocess.run(command, pass_fds=[image], capture_output=True, text=True, check=False)
    if done.returncode:
        raise OSError(f"mkfs.ext4: {done.stderr.strip()}")


def _attach(image: int) -> tuple[Path, int]:
    """Put the image behind a free loop device. Return the device's path and its descriptor."""
    try:
        for _ in range(_ATTACH_TRIES):
            if attached := _try_to_attach(image):
                return attached
    except OSError as error:
        raise OSError(f"it needs loop devices and Linux 5.8 or newer: {error}") from None
    raise OSError("other programs keep taking the free loop device")


def _try_to_attach(image: int) -> tuple[Path, int] | None:
    """Return None if another process took the free device first."""
    with Path(_LOOP_CONTROL).open("rb", buffering=0) as control:
        path = Path(f"/dev/loop{fcntl.ioctl(control, _LOOP_CTL_GET_FREE)}")
    device = os.open(path, os.O_RDWR)
    try:
        fcntl.ioctl(device, _LOOP_CONFIGURE, _LOOP_CONFIG.pack(image, _AUTOCLEAR))
    except OSError as error:
        os.close(device)
        if error.errno == errno.EBUSY:
            return None
        raise
    return path, device
