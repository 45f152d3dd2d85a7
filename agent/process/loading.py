"""Fast on-demand import of large modules."""

from __future__ import annotations

import gc
import os
import sys
from contextlib import contextmanager
from importlib import import_module

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator
    from types import ModuleType

__all__ = ["load", "without_ca_file"]


def load(name: str) -> ModuleType:
    """Import a module with garbage collection disabled, then exempt its objects from collection.

    Module contents live until exit, and scanning them would take a tenth of the startup time.
    """
    if name in sys.modules:
        return sys.modules[name]
    gc.disable()
    try:
        with without_ca_file():
            return import_module(name)
    finally:
        gc.freeze()
        gc.enable()


@contextmanager
def without_ca_file() -> Iterator[None]:
    """Hide the system's CA file, for an import of aiohttp.

    aiohttp would parse it twice, in a sixth of the startup time, for default TLS contexts that we
    never use: each of our clients passes its own context.
    """
    ca_file = os.environ.get("SSL_CERT_FILE")
    os.environ["SSL_CERT_FILE"] = os.devnull
    try:
        yield
    finally:
        if ca_file is None:
            del os.environ["SSL_CERT_FILE"]
        else:
            os.environ["SSL_CERT_FILE"] = ca_file
