"""A fake wall clock. The monotonic clock is unaffected (R-10)."""

import itertools
import time
lazy from collections.abc import Callable

lazy import pytest

__all__ = ["TEN_YEARS", "jumps", "set_wall_clock"]

TEN_YEARS = 10 * 365 * 86400.0

_real = time.time
_steps = itertools.cycle([0.0, TEN_YEARS, -TEN_YEARS])


def jumps() -> float:
    """A time ten years ahead or behind, which jumps at every read."""
    return _real() + next(_steps)


def set_wall_clock(monkeypatch: pytest.MonkeyPatch, now: Callable[[], float]) -> None:
    """Patch the wall clock to return this time, in seconds since 1970."""
    monkeypatch.setattr(time, "time", now)
    monkeypatch.setattr(time, "time_ns", lambda: int(now() * 1e9))
