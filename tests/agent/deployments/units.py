"""An application under a supervisor like systemd, and the check that ``gossip init`` writes for it. Pure.

The handler's restart begins a new count, so a unit depends only on the version and its age.
"""

from typing import NamedTuple

from tests.agent.deployments.versions import LOOPS, suffix_of

__all__ = ["UNIT_INTERVAL", "Unit", "is_critical", "unit_of"]

UNIT_INTERVAL = 5.0
"""Seconds between two runs of the check."""
RECENT = 10.0
"""Seconds for which the check reports a restart by the supervisor."""


class Unit(NamedTuple):
    """What the supervisor says of an application.

    Attributes:
        restarts: its own, since the one by the handler.
        uptime: seconds since the last start.
    """

    is_active: bool
    restarts: int
    uptime: float


def unit_of(version: str, age: float) -> Unit:
    """Return the unit of a version, `age` seconds after the end of its handler."""
    loop = LOOPS.get(suffix_of(version))
    if loop is None:
        return Unit(is_active=True, restarts=0, uptime=age)
    cycle = loop.life + loop.pause
    restarts = int(min(age // cycle, loop.max_starts - 1))
    uptime = age - restarts * cycle
    return Unit(is_active=uptime < loop.life, restarts=restarts, uptime=uptime)


def is_critical(unit: Unit) -> bool:
    """Whether the check fails."""
    has_just_crashed = unit.restarts > 0 and unit.uptime <= RECENT
    return not unit.is_active or has_just_crashed
