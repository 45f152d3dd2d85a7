"""Retries a join with exponential backoff."""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING

from gossip.errors import JoinError

if TYPE_CHECKING:
    import random
    from collections.abc import Awaitable, Callable

__all__ = ["FIRST_PAUSE", "join_until_answered"]

logger = logging.getLogger(__name__)

FIRST_PAUSE = 1.0
"""Longest pause after the first failure, in seconds. It doubles with each attempt."""


async def join_until_answered(
    join: Callable[[], Awaitable[int]],
    *,
    hopeless: Callable[[], bool],
    closed: asyncio.Future[None],
    max_pause: float,
    dice: random.Random,
) -> int:
    """Call `join` until it succeeds.

    Args:
        join: one attempt; gives the number of nodes reached, or raises JoinError.
        hopeless: whether no further attempt can succeed; the last error is raised then.
        closed: ends a pause early, so that `join` can raise its reason.
        max_pause: longest pause between attempts, seconds.
        dice: spreads the attempts of nodes that were started together.
    """
    attempt, pause = 1, min(FIRST_PAUSE, max_pause)
    while True:
        try:
            reached = await join()
        except JoinError as error:
            if hopeless():
                raise
            wait = dice.uniform(0.5, 1.0) * pause
            reason = "; ".join(str(error).split("\n\t* ")[1:]) or error
            logger.warning(
                "join failed, next attempt in %.1f s attempt=%d error=%s", wait, attempt, reason
            )
            await asyncio.wait([closed], timeout=wait)
        else:
            logger.info("joined nodes=%d attempt=%d", reached, attempt)
            return reached
        attempt, pause = attempt + 1, min(2 * pause, max_pause)
