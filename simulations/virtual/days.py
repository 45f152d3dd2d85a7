"""Lets days pass for quiet agents, at the cost of seconds.

Time *hops*: all timers of the next hours fire at once, and the agents then run for a moment. So a
deadline comes up to a hop late. This affects all agents on the loop, with all their pools.
"""

import asyncio
from contextlib import contextmanager
from math import inf
from unittest.mock import patch
lazy from collections.abc import Iterator

from gossip.swim.detection.stall_clock import LocalClock
from simulations.world.hooks import named, replaced
lazy from simulations.virtual.loop import VirtualLoop

__all__ = ["pass_days"]

DAY = 24 * 3600.0
HOP = 11 * 3600.0
"""Agents run at least twice within each period of a day."""
WEEK = 7 * DAY
"""All periods of the protocol end within this. Later, each hop quadruples the time so far."""
BETWEEN_HOPS = 2.0
MOMENT = 0.001
"""Seconds in which the overdue timers fire, or a packet is answered."""


async def pass_days(loop: VirtualLoop, days: float) -> None:
    """Advance all clocks. No packet is on its way during a hop, so no probe fails."""
    began_at = loop.time()
    end = began_at + days * DAY
    while loop.time() < end:
        while loop.time() <= loop.busy_until:  # noqa: ASYNC110 - the time is known
            await asyncio.sleep(loop.busy_until - loop.time() + MOMENT)
        passed = loop.time() - began_at
        with _no_stalls():
            loop.jump_to(min(loop.time() + (3 * passed if passed > WEEK else HOP), end))
            await asyncio.sleep(MOMENT)
        await asyncio.sleep(BETWEEN_HOPS)


@contextmanager
def _no_stalls() -> Iterator[None]:
    """Keep running agents from taking a hop for a stall, in which nothing would age.

    A paused agent wakes later, and rightly finds one.
    """
    enter = LocalClock.enter
    with (
        replaced(named(LocalClock).enter, lambda clock, now, _due: enter(clock, now, None)),
        patch("gossip.driver.stalls.MIN_LATE", inf),
        patch("agent.monitoring.incidents.tracker.Tracker._add_stall", lambda *_: None),
    ):
        yield
