"""Fast on-demand import of large modules."""

from __future__ import annotations

import gc
import sys
from importlib import import_module

TYPE_CHECKING = False
if TYPE_CHECKING:
    from types import ModuleType

__all__ = ["load"]


def load(name: str) -> ModuleType:
    """Import a module with garbage collection disabled, then exempt its objects from collection.

    Module contents live until exit, and scanning them would take a tenth of the startup time.
    """
    if name in sys.modules:
        return sys.modules[name]
    gc.disable()
    try:
        return import_module(name)
    finally:
        gc.freeze()
        gc.enable()
