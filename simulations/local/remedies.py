"""The one command that helps when the system refuses a namespace, a device or root's rights.

The kernel answers "Operation not permitted" for most causes, so these functions read the system's
settings to tell them apart. Each returns the advice that ends a refusal.
"""

import errno
import os
import sys
from pathlib import Path

from gossip.system.paths import may_exist

__all__ = ["in_container", "remedy_for_device", "remedy_for_namespaces", "remedy_for_root"]

_SYSTEM = Path("/")
"""The folder below which the settings are read."""
_CONTAINER_MARKS = (".dockerenv", "run/.containerenv")
_DOCKER_OPTIONS = "--security-opt seccomp=unconfined --security-opt systempaths=unconfined"
"""The first allows ``unshare``, and the second makes /proc/sys writable."""
_USER_NAMESPACE_SWITCHES = (
    # The setting, the value that forbids them, and one that allows them.
    ("user.max_user_namespaces", "0", "15000"),
    ("kernel.unprivileged_userns_clone", "0", "1"),  # Debian's kernels
    ("kernel.apparmor_restrict_unprivileged_userns", "1", "0"),  # Ubuntu since 24.04
)


def remedy_for_namespaces(error: OSError) -> str:
    """Say why the attempt to make network namespaces ended in `error`, and what allows them."""
    if sys.platform != "linux":
        return "only Linux has them, so use a Linux container or virtual machine"
    if error.filename == "ip":
        install = (
            "apt-get install iproute2" if os.geteuid() == 0 else "sudo apt-get install iproute2"
        )
        return f"the command `ip` is not on the PATH, so install iproute2, as with `{install}`"
    if error.filename == "nftables":
        command = _as_administrator("modprobe nf_tables")
        return f"nftables does not work ({error.strerror}), so load its driver with {command}"
    if error.errno == errno.EROFS or _container_forbids_namespaces():
        return f"this container forbids them, so start it with `docker run {_DOCKER_OPTIONS}`"
    for setting, forbids, allows in _USER_NAMESPACE_SWITCHES:
        if _read(f"proc/sys/{setting.replace('.', '/')}") == forbids:
            command = _as_administrator(f"sysctl -w {setting}={allows}")
            return f"this system forbids user namespaces, so allow them with {command}"
    return f"the system refuses them ({error.strerror or error}), so {remedy_for_root()}"


def remedy_for_device(device: str, module: str) -> str:
    """Say why this process cannot open `device`, which the kernel's `module` provides, and what helps."""
    is_there = may_exist(_SYSTEM / device.lstrip("/"))
    if is_there and os.geteuid() != 0:
        return f"this user may not open it, so {remedy_for_root()}"
    if in_container():
        options = f"--device {device}"
        if _container_forbids_namespaces():  # or that refusal would come next
            options += f" {_DOCKER_OPTIONS}"
        return f"this container was not given it, so start it with `docker run {options}`"
    if is_there:
        return f"even root may not open it here, so {remedy_for_root()}"
    return f"it is missing, so load its driver with {_as_administrator(f'modprobe {module}')}"


def remedy_for_root() -> str:
    """Say how to get all of root's rights. In a container, root lacks most of them."""
    if in_container():
        return "start the container with `docker run --privileged -u 0`"
    if os.geteuid() == 0:
        return "run it outside the sandbox that limits root's rights"
    # The PATH of sudo lacks virtual environments and the folder of pipx.
    return 'run it as root, with `sudo "$(command -v gossip)"` in place of `gossip`'


def _as_administrator(command: str) -> str:
    """Quote a command that changes the kernel's settings."""
    if in_container():
        return f"`sudo {command}` on the container's host"
    return f"`{command}`" if os.geteuid() == 0 else f"`sudo {command}`"


def in_container() -> bool:
    """Whether this process runs under Docker, Podman or the like."""
    # Hides errors: a mark that we cannot see only leads to the general advice.
    return any((_SYSTEM / mark).exists() for mark in _CONTAINER_MARKS) or _settings_are_read_only()


def _container_forbids_namespaces() -> bool:
    """Whether this is a container that lacks one of `_DOCKER_OPTIONS`."""
    filters_system_calls = "Seccomp:\t2" in _read("proc/self/status")
    return in_container() and (filters_system_calls or _settings_are_read_only())


def _settings_are_read_only() -> bool:
    try:
        return bool(os.statvfs(_SYSTEM / "proc/sys").f_flag & os.ST_RDONLY)
    except OSError:
        return False


def _read(path: str) -> str:
    """Return the text of a system's file, or an empty string if this system has none."""
    try:
        return (_SYSTEM / path).read_text(errors="replace").strip()
    except OSError:
        return ""
