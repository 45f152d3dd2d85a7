"""How a version behaves. The suffix of its name says so, as in ``v3-late``. Pure."""

from __future__ import annotations

from math import inf

__all__ = [
    "BROKEN", "FLAPS", "GONE", "HALTS", "LATE", "LATER", "REAPED", "SICK", "SUFFIXES",
    "fails_after", "is_ill", "suffix_of",
]  # fmt: skip

BROKEN = "-broken"
"""Its handler fails. With all others, it succeeds."""
SICK = "-sick"
"""Its application never works."""
LATE = "-late"
"""Its application fails near the end of ``-healthy``."""
LATER = "-later"
"""Its application fails after its turn."""
FLAPS = "-flaps"
"""Its application fails and recovers a few times."""
GONE = "-gone"
"""It deregisters its service, whatever the check says."""
REAPED = "-reaped"
"""Its application never works, and its service is removed once the check is critical."""
HALTS = "-halts"
"""It stops its machine, once."""
SUFFIXES = BROKEN, SICK, LATE, LATER, FLAPS, GONE, REAPED, HALTS

_FAILS_AFTER = {SICK: 0.0, REAPED: 0.0, LATE: 2.5, LATER: 5.0}
_FLAPS = (0.4, 2.6), (7.0, 9.5), (14.0, 16.5)
"""From when to when a flapping application fails. A frequent check sees each time."""


def suffix_of(version: str) -> str:
    """Return one of `SUFFIXES`, or an empty string for a good version."""
    return next(filter(version.endswith, SUFFIXES), "")


def fails_after(version: str) -> float:
    """Return the seconds from the end of the handler until the application fails for good."""
    return _FAILS_AFTER.get(suffix_of(version), inf)


def is_ill(version: str, age: float) -> bool:
    """Whether the application fails, `age` seconds after the end of its handler."""
    if version.endswith(FLAPS):
        return any(start <= age < end for start, end in _FLAPS)
    return age >= fails_after(version)
