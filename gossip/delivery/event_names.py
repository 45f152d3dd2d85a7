"""Finds the log's events of one name, at a cost that does not depend on the other events.

The indexes are caches, which each search brings up to date. So logging an event costs nothing here,
and each event is looked at once. They hold only numbers and names, and keep no payload alive.
"""

from bisect import bisect_right
lazy from collections.abc import Callable, Collection, Iterable, Iterator

from gossip.consul_events import name_of
from gossip.events import UserEvent
lazy from gossip.serf.event_log.entries import Entries, Entry, Numbered

__all__ = ["EventNames"]

INDEXED_PER_TURN = 4096
"""Entries that `EventNames.catch_up` indexes before other tasks should run."""
SPARE = 256
"""An index forgets the entries that the log has dropped once they outnumber the others by this.

So it holds at most twice the log's entries, plus this many.
"""


class _Index:
    """The ascending numbers of a sequence's entries, by key. The sequence loses its oldest ones.

    Attributes:
        end: the number of the last entry that was indexed or skipped.
    """

    def __init__(self, key_of: Callable[[Entry], str | None]) -> None:
        self._key_of = key_of
        self._numbers: dict[str | None, list[int]] = {}
        self._start = 0
        self.end = 0

    def forget(self, until: int) -> None:
        """Note that the entries up to this number are gone."""
        self.end = max(self.end, until)
        if until - self._start > self.end - until + SPARE:
            self._start = until
            self._numbers = {
                key: numbers[bisect_right(numbers, until) :]
                for key, numbers in self._numbers.items()
                if numbers[-1] > until
            }

    def extend(self, entries: Iterable[Entry]) -> None:
        """Index the entries that follow `end`."""
        for entry in entries:
            self.end += 1
            self._numbers.setdefault(self._key_of(entry), []).append(self.end)

    def find(self, key: str | None, after: int, limit: int) -> list[int]:
        """Return up to `limit` numbers above `after` that have this key."""
        numbers = self._numbers.get(key, [])
        first = bisect_right(numbers, after)
        return numbers[first : first + limit]


class EventNames:
    """The two indexes of one log. In both, notices have the key None.

    Readers with a cursor need the visible entries by position, under the name that they are shown
    with. Verdicts on deployments need hidden events too, under the name that was gossiped.
    """

    def __init__(self, entries: Entries) -> None:
        self._entries = entries
        self._visible = _Index(_shown_name)
        self._retained = _Index(_gossiped_name)

    def catch_up(self) -> bool:
        """Index some more of the visible entries. Return whether all are indexed now."""
        entries = self._entries
        index = self._visible
        index.forget(entries.first)
        until = min(entries.end, index.end + INDEXED_PER_TURN)
        index.extend(entries.between(index.end, until))
        return until == entries.end

    def read(
        self, name: str, after: str, until: int, limit: int, also: Iterable[int]
    ) -> list[Entry]:
        """Like `Entries.read`, but omit the events of other names. `catch_up` must be done.

        The entry at `until` is never omitted, so that a reader's cursor passes all that it has
        skipped. Neither are those at the positions in `also`.
        """
        start, found = self._entries.resume(after)
        positions = {
            *self._visible.find(name, start, limit),
            *self._visible.find(None, start, limit),
            *also,
            until,
        }
        wanted = sorted(position for position in positions if start < position <= until)
        found += map(self._entries.at, wanted[: limit - len(found)])
        return found

    def events(self, names: Collection[str]) -> list[UserEvent]:
        """Return those of `Entries.events` that were gossiped under these names, in that order."""
        found = [entry for _, (_, entry) in self.unexpired(names)]
        found += self._entries.lingering()
        return [one for one in found if type(one) is UserEvent and one.name in names]

    def unexpired(self, names: Collection[str]) -> Iterator[Numbered]:
        """Yield those of `Entries.unexpired` that were gossiped under these names, in that order."""
        entries = self._entries
        index = self._retained
        expired = entries.appended - len(entries.retained)
        index.forget(expired)
        index.extend(reversed(list(entries.newest(entries.appended - index.end))))
        numbers = [one for name in names for one in index.find(name, expired, len(entries))]
        for number in sorted(numbers, reverse=True):
            yield number, entries.retained[number - expired - 1]


def _shown_name(entry: Entry) -> str | None:
    return name_of(entry) if type(entry) is UserEvent else None


def _gossiped_name(entry: Entry) -> str | None:
    return entry.name if type(entry) is UserEvent else None
