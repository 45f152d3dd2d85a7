"""Decides where the past ends, which a newcomer skips.

A join dials all seeds at once, and one may answer seconds after the others. Its event clock then
also counts events that were fired since the join. So an answer is one of two kinds:

* No earlier answer listed its sender. We enter the sender's pool only now, as when our first
  contact was a newcomer too. All its events are the past.
* An earlier answer listed its sender. We have been in its pool since then, so only events that are
  older than that answer are the past. There are some if our first contact lagged behind.

Serf and Consul do not name themselves in a state, so their answers are of the first kind.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from gossip.wire.limits import PUSH_PULL_NODES_MAX

if TYPE_CHECKING:
    from collections.abc import Iterator

    from gossip.wire.state import StateSync

__all__ = ["Past"]

PROMPT = 0.25
"""Seconds within which seeds answer together. A large event that only one of them has is then old."""


class Past:
    """What the answers to one newcomer's joins have shown."""

    def __init__(self, own_name: str) -> None:
        self._own_name = own_name
        self._listed_at: dict[str, float] = {}

    def end(self, state: StateSync, now: float) -> int:
        """Note an answer, and return the Lamport time before which its events are skipped.

        `now` is the driver's time, because the events also age while this process is stalled.
        """
        joined_at = self._listed_at.get(state.sender)
        known = {self._own_name, *self._listed_at, *state.left_members}
        if len(self._listed_at) < PUSH_PULL_NODES_MAX:
            self._listed_at = dict.fromkeys(state.status_ltimes, now) | self._listed_at
        if joined_at is None:
            return state.event_ltime
        recent = [ltime for ltime, age in _least_ages(state) if age <= now - joined_at]
        limit = min([state.event_ltime, *recent])
        if now - joined_at < PROMPT:
            return limit
        if not state.digest or not known.issuperset(state.status_ltimes):
            # The sender may have just joined others, whose past is in its clock but not in its ring.
            return limit
        # Otherwise, a time that the ring lacks may be that of a recent large event.
        return max((ltime + 1 for ltime, _ in state.events if ltime < limit), default=0)


def _least_ages(state: StateSync) -> Iterator[tuple[int, float]]:
    """Yield the Lamport time of each stamped event, and the seconds that it is old at least.

    A stamp has the age of its series' last event. The dates within a series are of one clock.
    """
    last_fired: dict[bytes, float] = {}
    for (ltime, _), (stamp, age, _) in sorted(state.stamps.items(), reverse=True):
        yield ltime, age + last_fired.setdefault(stamp.series, stamp.fired_at) - stamp.fired_at
