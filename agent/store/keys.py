"""The mirror of the keys, with the index of every key and prefix.

The index of a prefix is the last write or deletion under it. Deleted keys leave a tombstone so that this
index never goes back. Tombstones are bounded and do not survive a restart; the highest index that a lost
one may have had becomes the floor for all prefixes. At worst, one blocking query returns without news.
"""

from bisect import bisect_left, insort
from itertools import chain
lazy from collections.abc import Callable

from agent.model.entries import PREFIX_END, KeyEntry
lazy from agent.store.changes import KeysRemoved

__all__ = ["Keys"]

MAX_TOMBSTONES = 16384
"""Deletions that are remembered. Beyond this number, the older half is dropped."""
MAX_CACHED_PREFIXES = 1024
"""Prefixes whose index is cached until the next change, so that many waiters cost one scan."""


class Keys:
    """All keys. Lists are sorted by code point, which is also the order of their UTF-8 bytes.

    Attributes:
        newest: index of the last change to any key.
    """

    def __init__(self) -> None:
        self._entries: dict[str, KeyEntry] = {}
        self._names: list[str] = []
        self._tombstones: dict[str, int] = {}  # oldest first
        self._deleted_names: list[str] = []
        self._floor = self.newest = 1
        self._prefix_indexes: dict[str, int] = {}

    def __len__(self) -> int:
        return len(self._entries)

    def get(self, key: str) -> KeyEntry | None:
        """Return one key, or None."""
        return self._entries.get(key)

    def tree(self, prefix: str) -> list[KeyEntry]:
        """Return every key that starts with a prefix."""
        return list(map(self._entries.__getitem__, self._names[_span(self._names, prefix)]))

    def has_any(self, prefix: str, accepts: Callable[[KeyEntry], bool] | None = None) -> bool:
        """Whether any key starts with a prefix and passes a test."""
        span = _span(self._names, prefix)
        entries = (self._entries[self._names[at]] for at in range(span.start, span.stop))
        return any(accepts is None or accepts(entry) for entry in entries)

    def is_unused(self, prefix: str) -> bool:
        """Whether a prefix has neither keys nor tombstones."""
        deleted = _span(self._deleted_names, prefix)
        return deleted.start == deleted.stop and not self.has_any(prefix)

    def index(self, key: str) -> int:
        """Return the index of the last change to a key, whether or not the key exists."""
        entry = self._entries.get(key)
        return entry.modify_index if entry else max(self._tombstones.get(key, 0), self._floor)

    def tree_index(self, prefix: str) -> int:
        """Return the index of the last change under a prefix."""
        if prefix not in self._prefix_indexes:
            if len(self._prefix_indexes) >= MAX_CACHED_PREFIXES:
                self._prefix_indexes.clear()
            written = [entry.modify_index for entry in self.tree(prefix)]
            names = self._deleted_names[_span(self._deleted_names, prefix)]
            deleted = map(self._tombstones.__getitem__, names)
            self._prefix_indexes[prefix] = max(chain(written, deleted, [self._floor]))
        return self._prefix_indexes[prefix]

    def start_at(self, index: int) -> None:
        """Assume that any key may have been deleted up to this index."""
        self._floor = max(self._floor, index)
        self.newest = max(self.newest, index)
        self._prefix_indexes.clear()

    def put(self, entry: KeyEntry) -> None:
        """Add or replace a key."""
        if entry.key not in self._entries:
            insort(self._names, entry.key)
        self._entries[entry.key] = entry
        self.newest = max(self.newest, entry.modify_index)
        self._prefix_indexes.clear()

    def remove(self, change: KeysRemoved, index: int) -> list[str]:
        """Apply a deletion and return the names of the deleted keys."""
        span = _span(self._names, change.key, recurse=change.recurse)
        names = self._names[span]
        del self._names[span]
        self.newest = index
        new = [name for name in names if name not in self._tombstones]
        for name in names:
            del self._entries[name]
            self._tombstones.pop(name, None)  # moves it to the end
            self._tombstones[name] = index
        span = _span(self._deleted_names, change.key, recurse=change.recurse)
        self._deleted_names[span] = sorted(self._deleted_names[span] + new)
        self._prefix_indexes.clear()
        if len(self._tombstones) > MAX_TOMBSTONES:
            (_, newest_dropped), *kept = list(self._tombstones.items())[-MAX_TOMBSTONES // 2 - 1 :]
            self._tombstones = dict(kept)
            self._deleted_names = sorted(self._tombstones)
            self.start_at(newest_dropped)
        return names


def _span(names: list[str], key: str, *, recurse: bool = True) -> slice:
    """Locate a prefix, or one key, in a sorted list."""
    end = key + (PREFIX_END if recurse else "\0")
    return slice(bisect_left(names, key), bisect_left(names, end))
