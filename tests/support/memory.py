"""Finds the objects that a member or an agent keeps alive."""

import asyncio
import gc
import logging
import sys
from types import ModuleType


def objects_of(root):
    """Return the objects that `root` keeps alive, without the loop, the simulator and modules."""
    seen = {id(vars(module)) for module in list(sys.modules.values()) if module}
    shared = (type, ModuleType, asyncio.AbstractEventLoop, logging.Logger)
    waiting = [root]
    found = []
    while waiting:
        one = waiting.pop()
        simulated = type(one).__module__.startswith("simulations")
        if id(one) not in seen and not isinstance(one, shared) and not simulated:
            seen.add(id(one))
            found.append(one)
            waiting += gc.get_referents(one)
            if isinstance(one, dict):
                waiting += one  # the collector skips the keys if all are strings
    return found
