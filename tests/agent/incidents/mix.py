"""The sorts of story that ``-mix`` and the nightly search draw. Pure."""

from typing import NamedTuple
lazy from collections.abc import Callable, Sequence

from tests.agent.incidents.plan import (
    Kind,
    draw,
    with_applications,
    with_days,
    with_five_checks,
    with_recurrence,
    with_slow_boots,
)
lazy from tests.agent.incidents.plan import Plan

__all__ = ["EXTRAS", "MIX", "Recipe"]

EXTRAS: dict[str, Callable[[Plan], Plan]] = {
    "recurring": with_recurrence,
    "slow-boots": with_slow_boots,
    "applications": with_applications,
    "five-checks": with_five_checks,
    "days": with_days,
}
"""What each flag does to a plan. Recurrence is first, since the others build on its faults."""


class Recipe(NamedTuple):
    """How a seed becomes a plan. `extras` are keys of `EXTRAS`, in their order."""

    faults: int
    extras: Sequence[str] = ()
    kinds: Sequence[Kind] = tuple(Kind)

    def draw(self, seed: int, size: int | None = None) -> Plan:
        """Return the plan of a seed."""
        plan = draw(seed, self.kinds, self.faults, size)
        for name in self.extras:
            plan = EXTRAS[name](plan)
        return plan


_SHARING_IDS = (*[Kind.BLACKOUT] * 3, Kind.SHUTDOWN, Kind.CRASH_LOOP)

MIX = (
    Recipe(3, ["applications"]),
    Recipe(1, ["applications"]),
    Recipe(2, ["slow-boots", "applications"]),
    Recipe(1, ["five-checks"]),
    Recipe(1, kinds=[Kind.SPLIT]),
    Recipe(1, kinds=[Kind.SPLIT]),
    Recipe(2, ["days"]),
    Recipe(2, ["recurring", "days"]),
    Recipe(2, ["recurring", "slow-boots"]),
    Recipe(2, ["recurring", "slow-boots"], _SHARING_IDS),
)
"""By the last digit of the seed."""
