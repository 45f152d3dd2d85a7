"""Lets many readers of the same events share the work of encoding them."""

import asyncio
from collections import OrderedDict
from typing import Any, AnyStr
from weakref import WeakKeyDictionary
lazy from collections.abc import Callable, Hashable

from agent.acl.node_filters import reads_all_nodes
lazy from agent.acl.rights import Rights
lazy from gossip.delivery.event_feed import EventFeed
lazy from gossip.serf.event_log.entries import Entry

__all__ = ["SharedJson", "entry_key", "shared_json"]

MAX_BYTES = 16 * 1024 * 1024
"""Maximum size of the cache. It holds the largest page of the feed together with its entries."""
MAX_VALUES = 4096
"""Maximum number of values: four pages of the feed, or 16 batches of a stream.

`MAX_BYTES` alone would keep 40,000 small events, long after the last reader has had them.
"""
OVERHEAD = 256
"""Bytes that a cached value counts for, besides its length."""


class SharedJson:
    """A cache that drops the least recently used value, and a queue for the readers that use it."""

    def __init__(self) -> None:
        self._values: OrderedDict[Hashable, Any] = OrderedDict()
        self._size = 0
        self._working = asyncio.Lock()

    async def wait_turn(self) -> None:
        """Admit one reader per turn of the loop, so that probes are answered between them."""
        async with self._working:
            await asyncio.sleep(0)

    def get(self, key: Hashable, make: Callable[[], AnyStr]) -> AnyStr:
        """Return the value of a key. `make` is called if it is not cached."""
        value: AnyStr | None = self._values.get(key)
        if value is not None:
            self._values.move_to_end(key)
            return value
        value = self._values[key] = make()
        self._size += OVERHEAD + len(value)
        while self._size > MAX_BYTES or len(self._values) > MAX_VALUES:
            self._size -= OVERHEAD + len(self._values.popitem(last=False)[1])
        return value


_BY_LOG: WeakKeyDictionary[EventFeed, SharedJson] = WeakKeyDictionary()


def shared_json(log: EventFeed) -> SharedJson:
    """Return what the readers of one agent's log share."""
    return _BY_LOG.get(log) or _BY_LOG.setdefault(log, SharedJson())


def entry_key(entry: Entry, rights: Rights | None) -> Hashable:
    """Return a key that is equal only for tokens to which an entry of the log looks the same.

    A token's rights on nodes decide whether it sees the entry's origin and its node filter.
    """
    # A gap has the cursor of the last entry that it stands for.
    missed = getattr(entry, "missed", None)
    return entry.cursor, missed, None if reads_all_nodes(rights) else rights
