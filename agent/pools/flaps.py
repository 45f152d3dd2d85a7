"""Finds the members that keep failing and returning. The counts outlast the journal's ring.

Leaves, announced restarts and refuted suspicions do not count. The counts cover up to 16,384
members per pool, and end with the process.
"""

import logging
from dataclasses import dataclass

from gossip.stories import flapping, stray_ping
from gossip.swim.evidence import State
lazy from gossip.stories import Story
lazy from gossip.swim.evidence import Change

__all__ = ["Episode", "Flaps"]

log = logging.getLogger(__name__)

THRESHOLD = 3
"""Returns from a failure within `WINDOW` that make a member flapping."""
WINDOW = 120.0
"""Seconds."""
STEADY = 300.0
"""Seconds without a failure or a return that end an episode."""
MAX_EPISODES = 16384
"""Members whose returns are counted at one time. The one that has been steady longest gives way."""


@dataclass(slots=True)
class Episode:
    """The recent returns of one member.

    Attributes:
        returns: the times of the last returns; fixed once the member is flapping.
        count: the returns since the first of those, or 0 while the member is not flapping.
        last_at: the time of the last failure or return.
        stray: that change, if a stray ping explains the failure.
    """

    returns: tuple[float, ...] = ()
    count: int = 0
    last_at: float = 0.0
    stray: Change | None = None

    def story(self, name: str, *, wan: bool = False) -> Story:
        """Explain the flapping of the member with this name."""
        cause = stray_ping(self.stray, wan=wan) if self.stray else None
        return flapping(name, self.count, self.last_at - self.returns[0], STEADY, cause)


class Flaps:
    """The episodes of one pool. `add` must get the changes in order."""

    def __init__(self) -> None:
        self._episodes: dict[str, Episode] = {}  # by `last_at`, oldest first

    def add(self, change: Change) -> None:
        """Count a failure or a return from one. Announced restarts and other changes are ignored."""
        if change.planned:
            return
        episodes, name, at = self._episodes, change.member, change.at
        self._expire(at)
        returned = change.before is State.FAILED and change.after in {State.ALIVE, State.SUSPECT}
        if not returned and not (change.after is State.FAILED and name in episodes):
            return
        episode = episodes[name] = episodes.pop(name, Episode())
        episode.last_at = at
        episode.stray = change if change.sent_from else None
        if returned and episode.count:
            episode.count += 1
        elif returned:
            episode.returns = (*(then for then in episode.returns if at - then <= WINDOW), at)
            episode.count = THRESHOLD if len(episode.returns) == THRESHOLD else 0
        if len(episodes) > MAX_EPISODES:
            del episodes[next(iter(episodes))]
            log.warning("too many members have returned to count all flaps limit=%d", MAX_EPISODES)

    def forget(self, name: str) -> None:
        """End the episode of a member that is gone."""
        self._episodes.pop(name, None)

    def flapping(self, now: float) -> dict[str, Episode]:
        """Return the episodes of the members that are flapping."""
        self._expire(now)
        return {name: episode for name, episode in self._episodes.items() if episode.count}

    def _expire(self, now: float) -> None:
        while self._episodes:
            name = next(iter(self._episodes))
            if now - self._episodes[name].last_at < STEADY:
                return
            del self._episodes[name]
