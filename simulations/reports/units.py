"""Number formatting and time units for reports."""

from math import isfinite, isnan
lazy from collections.abc import Iterable

__all__ = ["duration", "number", "unit_of"]

READABLE = 0.01
"""Shorter times have too many zeros in seconds."""


def number(value: str | float | None) -> str:
    """Format with at least three significant digits. None and NaN become a dash."""
    if isinstance(value, str):
        return value
    if value is None or isnan(value):
        return "-"
    if abs(value) >= 100 or value == int(value):
        return f"{value:,.0f}"
    return f"{value:.3g}"


def duration(seconds: float) -> str:
    """Format a time with its unit."""
    unit, factor = unit_of([seconds])
    return f"{number(seconds * factor)} {unit}"


def unit_of(seconds: Iterable[float | None]) -> tuple[str, float]:
    """Return a readable unit for these times, and the factor that converts seconds to it."""
    times = [abs(time) for time in seconds if time and isfinite(time)]
    if times and (min(times) < READABLE or max(times) < 1):
        return "ms", 1000.0
    return "s", 1.0
