"""Coroutines whose timers take no time, on the simulator's event loop."""

import asyncio
from typing import Any
lazy from collections.abc import Coroutine

from simulations.virtual import VirtualLoop

__all__ = ["in_virtual_time"]


def in_virtual_time[T](work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine to its end."""
    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        return runner.run(work)
