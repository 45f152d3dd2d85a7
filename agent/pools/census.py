"""The members of a pool by their state, at one position of the journal."""

from itertools import islice
from operator import attrgetter
lazy from collections.abc import Callable, Mapping, Sequence

from gossip.swim.evidence import State
lazy from gossip.swim.evidence import Change

__all__ = ["Census"]


class Census:
    """Groups the last changes of the members that `shows` accepts; None accepts all.

    Attributes:
        last: the last change of each member.
        counts: the number of members in each state.
        newest: the newest change, or the `journal`'s last removal if that is newer; None without any.
    """

    def __init__(
        self,
        latest: Mapping[str, Change],
        shows: Callable[[str], bool] | None,
        journal: Sequence[Change] = (),
    ) -> None:
        self.last = {name: latest[name] for name in filter(shows, latest)}
        self._by_state: dict[State, list[Change]] = {state: [] for state in State}
        for change in self.last.values():
            self._by_state[change.after].append(change)
        self.counts = {state: len(changes) for state, changes in self._by_state.items()}
        removals = (one for one in reversed(journal) if one.after is State.FORGOTTEN)
        shown = (one for one in removals if shows is None or shows(one.member))
        self.newest = max(
            [*self.last.values(), *islice(shown, 1)], key=attrgetter("at"), default=None
        )

    def changes_to(self, *states: State) -> list[Change]:
        """Return the last changes of the members in these states, oldest first."""
        found = (change for state in states for change in self._by_state[state])
        return sorted(found, key=attrgetter("at", "number"))
