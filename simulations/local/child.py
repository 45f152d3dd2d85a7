"""What a new child process does first, whether it goes on to exec or not."""

import ctypes
import os
import signal
import sys

from simulations.local.namespace import drop_capabilities

__all__ = ["prepare_child"]

_PR_SET_PDEATHSIG = 1
_libc = ctypes.CDLL(None, use_errno=True) if sys.platform == "linux" else None


def prepare_child(parent: int, namespace: int | None = None) -> None:
    """Have Linux kill this process when `parent` dies, and enter `namespace`, a descriptor."""
    if _libc is not None:
        _libc.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
        if namespace is not None:
            if _libc.setns(namespace, 0):
                raise OSError(ctypes.get_errno(), "cannot enter the namespace")
            drop_capabilities(_libc)
    if os.getppid() != parent:  # the parent died before prctl
        os._exit(1)
