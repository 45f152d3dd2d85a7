"""Poll a condition until a deadline."""

from __future__ import annotations

import asyncio
import inspect
from typing import TYPE_CHECKING, TypeVar, overload

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

__all__ = ["eventually"]

T = TypeVar("T")


@overload
async def eventually(
    condition: Callable[[], Awaitable[T]],
    *,
    within: float,
    what: str | Callable[[], str],
    every: float = ...,
) -> T: ...


@overload
async def eventually(
    condition: Callable[[], T],
    *,
    within: float,
    what: str | Callable[[], str],
    every: float = ...,
) -> T: ...


async def eventually(
    condition: Callable[[], T | Awaitable[T]],
    *,
    within: float,
    what: str | Callable[[], str],
    every: float = 0.02,
) -> T:
    """Evaluate `condition` until it is truthy and return that value.

    Args:
        condition: a plain or coroutine function. OSError and TimeoutError count as false.
        within: the timeout, in seconds of loop time.
        what: a description for the error message, or a function that returns one.
        every: the polling interval, in seconds.

    Raises:
        TimeoutError: naming what was waited for, the bound and the last error.
    """
    now = asyncio.get_running_loop().time
    deadline = now() + within
    error: Exception | None = None
    while True:
        try:
            async with asyncio.timeout_at(now() + within):
                value = condition()
                result = await value if inspect.isawaitable(value) else value
            if result:
                return result
            error = None
        except OSError as caught:  # includes TimeoutError
            error = caught
        if now() >= deadline:
            text = what if isinstance(what, str) else what()
            reason = f" (last error: {error})" if error else ""
            raise TimeoutError(f"not within {within:g} s: {text}{reason}") from error
        await asyncio.sleep(every)
