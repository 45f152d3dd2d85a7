"""The members of a pool by their state, at one position of the journal."""

from __future__ import annotations

from operator import attrgetter
from typing import TYPE_CHECKING

from gossip.swim.evidence import State

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from gossip.swim.evidence import Change

__all__ = ["Census"]


class Census:
    """Groups the last changes of the members that `shows` accepts; None accepts all.

    Attributes:
        last: the last change of each member.
        counts: the number of members in each state.
        newest: the newest change, or None without members.
    """

    def __init__(self, latest: Mapping[str, Change], shows: Callable[[str], bool] | None) -> None:
        self.last = {name: latest[name] for name in filter(shows, latest)}
        self._by_state: dict[State, list[Change]] = {state: [] for state in State}
        for change in self.last.values():
            self._by_state[change.after].append(change)
        self.counts = {state: len(changes) for state, changes in self._by_state.items()}
        self.newest = max(self.last.values(), key=attrgetter("at"), default=None)

    def changes_to(self, *states: State) -> list[Change]:
        """Return the last changes of the members in these states, oldest first."""
        found = (change for state in states for change in self._by_state[state])
        return sorted(found, key=attrgetter("at", "number"))
