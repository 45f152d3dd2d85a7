"""The timer of a TTL check, whose status a client must report regularly."""

import asyncio
lazy from collections.abc import Callable

__all__ = ["TtlClock"]


class TtlClock:
    """Calls `expire` once, `ttl` seconds after creation or the last restart."""

    def __init__(self, ttl: float, expire: Callable[[], None]) -> None:
        self._ttl = ttl
        self._expire = expire
        self._timer = asyncio.get_running_loop().call_later(ttl, expire)

    def restart(self, seconds: float = 0.0) -> None:
        """Restart the timer, even if it has expired. `seconds` replaces the TTL for this once."""
        self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(seconds or self._ttl, self._expire)

    def stop(self) -> None:
        """Cancel the timer."""
        self._timer.cancel()
