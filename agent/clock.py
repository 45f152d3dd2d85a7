"""The clock for leases. Unlike the event loop's, it keeps running while the machine is suspended."""

import time

__all__ = ["now"]

_CLOCK = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)


def now() -> float:
    """Return monotonic seconds."""
    return time.clock_gettime(_CLOCK)
