"""Folders and files that the test's own process may not use, with or without root."""

import ctypes
import os
import sys
from contextlib import ExitStack, contextmanager

import pytest

_VERSION_3 = 0x20080522
_IGNORES_MODES = 0b110
"""CAP_DAC_OVERRIDE and CAP_DAC_READ_SEARCH."""


@contextmanager
def _obeying_modes():
    """Make this thread, and the threads that it starts, obey file modes. Child programs do not."""
    if sys.platform != "linux":
        yield
        return
    libc = ctypes.CDLL(None, use_errno=True)
    header = (ctypes.c_uint32 * 2)(_VERSION_3, 0)
    sets = (ctypes.c_uint32 * 6)()  # the first word has the effective capabilities 0 to 31

    def call(function):
        if function(header, sets):
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))

    call(libc.capget)
    usual = sets[0]
    sets[0] &= ~_IGNORES_MODES
    call(libc.capset)
    try:
        yield
    finally:
        sets[0] = usual
        call(libc.capset)


@pytest.fixture
def forbid():
    """`forbid(path)` takes all rights on a path away until the test ends, or gives it another mode."""
    with _obeying_modes(), ExitStack() as undo:

        def change(path, mode=0):
            undo.callback(path.absolute().chmod, path.stat().st_mode)
            path.chmod(mode)

        yield change
