"""Spreads a burst of queries over rounds of the event loop, so that probes are answered between."""

import asyncio

__all__ = ["PER_ROUND", "Throttle"]

PER_ROUND = 8
"""Queries, or slices of long answers, in one round of the event loop."""


class Throttle:
    """Lets `PER_ROUND` tasks continue in each round, in the order of their arrival."""

    def __init__(self) -> None:
        self._slots = asyncio.Semaphore(PER_ROUND)

    async def wait(self) -> None:
        """Return in a later round."""
        async with self._slots:
            await asyncio.sleep(0)
