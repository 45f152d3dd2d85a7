"""Fast on-demand import of large modules."""

from __future__ import annotations

import gc
import os
import sys
from importlib import import_module

TYPE_CHECKING = False
if TYPE_CHECKING:
    from types import ModuleType

__all__ = ["load"]


def load(name: str) -> ModuleType:
    """Import a module with garbage collection disabled, then exempt its objects from collection.

    Module contents live until exit, and scanning them would take a tenth of the startup time.

    The system's CA file is hidden meanwhile. aiohttp would parse it twice, in a sixth of the startup
    time, for default TLS contexts that we never use: each of our clients passes its own context.
    """
    if name in sys.modules:
        return sys.modules[name]
    ca_file = os.environ.get("SSL_CERT_FILE")
    os.environ["SSL_CERT_FILE"] = os.devnull
    gc.disable()
    try:
        return import_module(name)
    finally:
        gc.freeze()
        gc.enable()
        if ca_file is None:
            del os.environ["SSL_CERT_FILE"]
        else:
            os.environ["SSL_CERT_FILE"] = ca_file
