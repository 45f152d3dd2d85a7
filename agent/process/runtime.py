"""Platform information in the format of Serf's and Consul's statistics."""

import os
import platform
from functools import cache

__all__ = ["runtime_stats"]

GO_NAMES = {"x86_64": "amd64", "aarch64": "arm64"}
"""Go's names for architectures, where they differ from the system's."""


@cache  # the values are constant, and counting cores is slow
def runtime_stats() -> dict[str, str]:
    """Return the ``runtime`` section. Go clients require every value to be a string."""
    machine = platform.machine()
    return {
        "arch": GO_NAMES.get(machine, machine),
        "cpu_count": str(os.cpu_count() or 1),
        "os": platform.system().lower(),
        "version": f"python{platform.python_version()}",
    }
