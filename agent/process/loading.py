"""Fast on-demand import of large modules."""

import gc
import os
import sys
from importlib import import_module
lazy from types import ModuleType

__all__ = ["load"]

_WHILE_LOADING = {
    # aiohttp would parse the system's CA file twice, in a sixth of the startup time, for default TLS
    # contexts that we never use: each of our clients passes its own context.
    "SSL_CERT_FILE": os.devnull,
    # This extension would load the C++ runtime, 1 MiB, for aiohttp's signals, which we never use.
    "FROZENLIST_NO_EXTENSIONS": "1",
}
"""Environment variables that are set during the import only, so no child program inherits them."""


def load(name: str) -> ModuleType:
    """Import a module with garbage collection disabled, then exempt its objects from collection.

    Module contents live until exit, and scanning them would take a tenth of the startup time.
    """
    if name in sys.modules:
        return sys.modules[name]
    before = {key: os.environ[key] for key in _WHILE_LOADING if key in os.environ}
    os.environ.update(_WHILE_LOADING)
    gc.disable()
    try:
        return import_module(name)
    finally:
        gc.freeze()
        gc.enable()
        for key in _WHILE_LOADING:
            del os.environ[key]
        os.environ.update(before)
