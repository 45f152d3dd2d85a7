"""How a version behaves. The suffix of its name says so, as in ``v3-late``. Pure."""

from math import inf
from typing import NamedTuple

__all__ = [
    "BROKEN", "CRASHES", "FLAPS", "GONE", "HALTS", "LATE", "LATER", "LIMPS", "LOOPS", "QUITS",
    "REAPED", "SICK", "SUFFIXES", "Loop", "crashes_after", "fails_after", "is_ill", "suffix_of",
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

CRASHES = "-crashes"
"""Its application crashes every few seconds, for ever."""
QUITS = "-quits"
"""Its application crashes so often that its supervisor gives up."""
LIMPS = "-limps"
"""Its application outlives a short ``-healthy``, and its check passes before each crash."""


class Loop(NamedTuple):
    """An application crashes after `life` seconds, and is restarted after `pause`."""

    life: float
    pause: float
    max_starts: float = inf


LOOPS = {CRASHES: Loop(2.0, 0.1), QUITS: Loop(1.2, 0.1, max_starts=5), LIMPS: Loop(14.0, 0.1)}
"""These are not among `SUFFIXES`, because only the check of a unit can be relied on to see them."""

_FAILS_AFTER = {SICK: 0.0, REAPED: 0.0, LATE: 2.5, LATER: 5.0}
_FLAPS = (0.4, 2.6), (7.0, 9.5), (14.0, 16.5)
"""From when to when a flapping application fails. A frequent check sees each time."""


def suffix_of(version: str) -> str:
    """Return one of `SUFFIXES` or `LOOPS`, or an empty string for a good version."""
    return next(filter(version.endswith, (*SUFFIXES, *LOOPS)), "")


def fails_after(version: str) -> float:
    """Return the seconds from the end of the handler until the application fails for good."""
    return _FAILS_AFTER.get(suffix_of(version), inf)


def crashes_after(version: str) -> float:
    """Return the seconds from the end of the handler until the first crash of a loop."""
    loop = LOOPS.get(suffix_of(version))
    return loop.life if loop else inf


def is_ill(version: str, age: float) -> bool:
    """Whether a running application fails, `age` seconds after the end of its handler."""
    if version.endswith(FLAPS):
        return any(start <= age < end for start, end in _FLAPS)
    return age >= fails_after(version)
