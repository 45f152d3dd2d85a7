"""The delivered events and notices, in order, and the cursors that point between them.

Unexpired entries are on disk and given to other members. Local readers also get the lingering ones.

A cursor is ``START-POSITION``: the ID of the process start that issued it, and the number of
entries before it. The log knows where each start ended. A cursor from another log, or from a part
that was lost, is therefore recognized, and never points at other entries.
"""

import re
from collections import deque
from itertools import chain, islice
from operator import itemgetter
lazy from collections.abc import Iterable, Iterator

from gossip.errors import CursorError
from gossip.events import EventsMissed, Gap, UserEvent

__all__ = ["MAX_STARTS", "Entries", "Entry", "Extent", "Numbered", "check_cursor", "size_of"]

OVERHEAD = 256
"""Bytes that an entry counts for, besides its name and payload."""
LINGERING = 4096
"""Expired entries linger while there are at most this many visible ones."""
HIDDEN_LINGERING = 256
"""Small hidden events that linger. With a short retention, receipts need them."""
MAX_STARTS = 1024
"""Earlier starts whose cursors stay valid."""
_ENTRY = itemgetter(1)
_CURSOR = re.compile("([0-9a-f]{16})-(0|[1-9][0-9]{0,18})")

type Entry = UserEvent | EventsMissed | Gap
"""A `Gap` in the log marks where a damaged file ended."""
type Extent = tuple[int, int]
"""How far the log had grown at one moment: `Entries.appended` and `Entries.end`."""
type Numbered = tuple[int, tuple[float, Entry]]
"""An item of `Entries.retained`, after the value that it gave to `Entries.appended`."""


def size_of(entry: Entry) -> int:
    """Return the bytes that an entry counts for."""
    if type(entry) is UserEvent:
        return OVERHEAD + len(entry.name) + len(entry.payload)
    return OVERHEAD


def check_cursor(cursor: str) -> tuple[str, int]:
    """Return the start and the position of a cursor, or raise `CursorError`."""
    if not (found := _CURSOR.fullmatch(cursor)):
        raise CursorError(f"{cursor[:60]!r} is not a cursor")
    return found[1], int(found[2])


class Entries:
    """The entries of one member. `start` is the ID of this process start.

    Attributes:
        retained: each unexpired entry with the local time of its delivery; read only.
        size: the bytes that the unexpired entries count for.
        appended: the number of entries ever appended, hidden ones too.
        first: the position before the oldest visible entry.
        end: the position after the newest.
        starts: where the earlier starts ended, oldest first.
    """

    def __init__(self, start: str) -> None:
        self.start = start
        self.starts: dict[str, int] = {}
        self.retained: deque[tuple[float, Entry]] = deque()
        self.size = self.appended = 0
        self.first = self.end = 0
        self._visible: deque[Entry] = deque()
        self._lingering = self._lingering_size = 0
        # The hidden events that linger.
        self._unshown: deque[Entry] = deque(maxlen=HIDDEN_LINGERING)

    @property
    def extent(self) -> Extent:
        """How far the log has grown."""
        return self.appended, self.end

    def cursor(self, position: int) -> str:
        """Return a cursor for a position."""
        return f"{self.start}-{position}"

    def append(self, entry: Entry, now: float) -> None:
        """Add an entry. Unless it is hidden, it must have the cursor for ``end + 1``."""
        self.retained.append((now, entry))
        self.size += size_of(entry)
        self.appended += 1
        if entry.cursor is not None:
            self._visible.append(entry)
            self.end += 1

    def trim(self, oldest: float, room: int) -> Iterator[Entry]:
        """Drop what was delivered until `oldest` or exceeds `room` bytes. Yield what expires."""
        retained = self.retained
        while retained and (retained[0][0] <= oldest or self.size > room):
            _, entry = retained.popleft()
            size = size_of(entry)
            self.size -= size
            if entry.cursor is not None:
                self._lingering += 1
                self._lingering_size += size
            elif type(entry) is UserEvent and not entry.large:
                self._unshown.append(entry)
            yield entry
        while self._lingering and (
            len(self._visible) > LINGERING or self.size + self._lingering_size > room
        ):
            self._lingering -= 1
            self._lingering_size -= size_of(self._visible.popleft())
            self.first += 1

    def __len__(self) -> int:
        return len(self.retained) + self._lingering + len(self._unshown)

    def events(self) -> Iterator[UserEvent]:
        """Yield every event that is still here, hidden ones too. The newest come first."""
        for entry in chain(map(_ENTRY, reversed(self.retained)), self.lingering()):
            if type(entry) is UserEvent:
                yield entry

    def is_reported_missed(self, event: UserEvent) -> bool:
        """Whether a logged event is hidden and has a notice, because its filter has failed."""
        if event.cursor is not None:
            return False
        for entry in chain(map(_ENTRY, reversed(self.retained)), self.lingering()):
            if entry is event:  # its notice is newer
                break
            if type(entry) is EventsMissed and (entry.run, entry.last) == (event.run, event.seq):
                return True
        return False

    def unexpired(self) -> Iterator[Numbered]:
        """Yield the unexpired entries, hidden ones too. The newest come first."""
        return zip(range(self.appended, 0, -1), reversed(self.retained), strict=False)

    def lingering(self) -> Iterator[Entry]:
        """Yield the expired entries that are still here: the visible, then the hidden, newest first."""
        yield from reversed(list(islice(self._visible, self._lingering)))
        yield from reversed(self._unshown)

    def newest(self, count: int) -> Iterable[Entry]:
        """Return what is left of the last `count` entries appended, newest first.

        If some of them have expired, the order is any, and older lingering entries may be included.
        """
        if count <= len(self.retained):
            return map(_ENTRY, islice(reversed(self.retained), count))
        lingering = (islice(reversed(part), count) for part in (self._visible, self._unshown))
        return chain(map(_ENTRY, self.retained), *lingering)

    def position(self, cursor: str) -> int | None:
        """Return the position of a cursor, or None if it does not belong to this log.

        Raises:
            CursorError: it is malformed.
        """
        start, position = check_cursor(cursor)
        end = self.end if start == self.start else self.starts.get(start, -1)
        return position if position <= end else None

    def read(self, after: str, until: int, limit: int) -> list[Entry]:
        """Return up to `limit` entries from a cursor to a position. "" is the oldest entry.

        A `Gap` comes first if entries after the cursor are gone.
        """
        position, found = self.resume(after)
        found += self.between(position, min(until, position + limit - len(found)))
        return found

    def resume(self, after: str) -> tuple[int, list[Entry]]:
        """Return the position at which a cursor's reader goes on, and the `Gap` before it, if any."""
        position = self.position(after) if after else self.first
        if position is not None and position >= self.first:
            return position, []
        missed = 0 if position is None else self.first - position
        return self.first, [Gap(missed, cursor=self.cursor(self.first))]

    def between(self, start: int, end: int) -> list[Entry]:
        """Return the visible entries between two positions, which must not be before `first`."""
        return [self._visible[index] for index in range(start - self.first, end - self.first)]

    def at(self, position: int) -> Entry:
        """Return the visible entry whose cursor has this position, which must be after `first`."""
        return self._visible[position - self.first - 1]
