"""Follows which live members report a lasting failure, and how they group; see `agent.model.fail_tag`.

Members that fail together should be one message, and no agent coordinates that. So a new incident
ID first *gathers*: any member that turns unhealthy meanwhile takes it instead of making one.

    first seen --> gathering --no further member for `QUIET`, or after `MAX_GATHERING`--> settled

A settled ID opens its incident. A pool without the tag costs one look-up for each change of a member.
"""

import time
from dataclasses import dataclass, field
lazy from collections.abc import Callable, Collection

from agent.model.fail_tag import KeyState, keys_in, made_at
from gossip.events import Gap, MemberStatus
lazy from agent.pools.pool import Pool
lazy from gossip.events import MemberEvent

__all__ = ["Group", "UnhealthyMembers"]

QUIET = 13.0
"""Seconds without a further member after which an ID settles. Most checks run every 5 or 10 s."""
MAX_GATHERING = 48.0
"""Seconds after its first member by which an incident ID settles at the latest."""
MARGIN = 3.0
"""Seconds before that in which no member takes the ID, so that all agents name the same members."""
NEWS_TIME = 6.0
"""Seconds in which a new incident ID reaches a member that is not cut off."""


@dataclass(slots=True)
class Group:
    """The live members that carry one incident ID as failing. Times are monotonic.

    Attributes:
        is_witnessed: this agent saw the ID when it was new. Otherwise it may have settled elsewhere.
        members: each with the time at which it was first seen with the incident ID.
    """

    seen_at: float
    settles_at: float
    is_witnessed: bool
    members: dict[str, float] = field(default_factory=dict)

    def add(self, name: str, now: float) -> None:
        """Add a member. A group that is still gathering then waits for more."""
        self.members[name] = now
        if now < self.settles_at:
            self.settles_at = min(now + QUIET, self.seen_at + MAX_GATHERING)


class UnhealthyMembers:
    """The unhealthy members of the LAN pool, this agent included.

    Attributes:
        groups: by incident ID.
        restored: by incident ID, the live members that carry it from before their start.
        listeners: called after each change.
    """

    def __init__(self, pool: Pool) -> None:
        self.groups: dict[str, Group] = {}
        self.restored: dict[str, set[str]] = {}
        self.listeners: list[Callable[[], None]] = []
        self._pool = pool
        self._keys: dict[str, dict[str, KeyState]] = {}  # by member; none has recovered

    @property
    def names(self) -> Collection[str]:
        """The live members that have reported a check or a deployment, and no recovery yet."""
        return self._keys.keys()

    def gathering(self) -> list[str]:
        """Return the incident IDs that a member may still take, and be named in their message."""
        deadline = time.monotonic() + MARGIN
        groups = self.groups.items()
        return [key for key, one in groups if one.is_witnessed and one.settles_at > deadline]

    def follow(self, event: MemberEvent | Gap) -> None:
        """Take a change of the pool's members."""
        if isinstance(event, Gap):
            for name in {*self._keys, *(one.name for one in self._pool.cluster.members())}:
                self._look_at(name)
        elif event.member.name in self._keys or keys_in(event.member.tags):
            self._look_at(event.member.name)

    def _look_at(self, name: str) -> None:
        member = self._pool.cluster.member(name)
        found = keys_in(member.tags) if member and member.status is MemberStatus.ALIVE else {}
        keys: dict[str, KeyState] = {
            key: state for key, state in found.items() if state is not KeyState.RECOVERED
        }
        before = self._keys.pop(name, {})
        if keys:
            self._keys[name] = keys
        for key in _failing(before) - _failing(keys):
            del self.groups[key].members[name]
            if not self.groups[key].members:
                del self.groups[key]
        self._follow_restored(name, before, keys)
        now = time.monotonic()
        for key in sorted(_failing(keys) - _failing(before)):
            if key not in self.groups:
                is_new = key not in before and self._is_new(key, now)  # else it was restored
                self.groups[key] = Group(now, now + QUIET, is_new)
            self.groups[key].add(name, now)
        if keys != before:
            for listener in self.listeners:
                listener()

    def _follow_restored(
        self, name: str, before: dict[str, KeyState], keys: dict[str, KeyState]
    ) -> None:
        for key in before.keys() - _failing(before):
            self.restored[key].remove(name)
            if not self.restored[key]:
                del self.restored[key]
        for key in keys.keys() - _failing(keys):
            self.restored.setdefault(key, set()).add(name)

    def _is_new(self, key: str, now: float) -> bool:
        """Whether an incident ID that has just arrived was also just made.

        Its time tells that if the clocks agree. Otherwise a calm pool does: an agent that was cut
        off or has just joined has seen members change.
        """
        if abs(time.time() - made_at(key)) < NEWS_TIME:
            return True
        newest = self._pool.history.census().newest
        return newest is not None and now - newest.at > MAX_GATHERING


def _failing(keys: dict[str, KeyState]) -> set[str]:
    return {key for key, state in keys.items() if state is KeyState.FAILING}
