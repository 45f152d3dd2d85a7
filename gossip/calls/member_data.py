"""Data that belongs to a member: a digest travels in its tags, and readers fetch the bytes.

The cache is indexed by the digest of the bytes that arrived, never by a member's name. So an entry
is used only while some member's tags announce exactly these bytes.
"""

import asyncio
import logging
from hashlib import blake2b
from weakref import WeakValueDictionary
lazy from collections import Counter
lazy from collections.abc import Awaitable, Callable, Mapping

from gossip.arguments import checked_payload, checked_seconds, checked_text
from gossip.errors import (
    AskTimeoutError,
    ConfigError,
    LimitError,
    MemberUnavailableError,
    TooLargeError,
)
from gossip.events import MemberStatus
from gossip.serf.queries.incoming import INTERNAL_PREFIX
lazy from gossip.events import Member, QueryReceived

__all__ = ["DATA_QUERY", "DATA_TAG", "MemberData", "without_digest"]

logger = logging.getLogger(__name__)

DATA_TAG = "_gossip_data"
DATA_QUERY = INTERNAL_PREFIX + "data"
TAG_SIZE = 48
"""Bytes that the tag and its digest add to the encoded tags."""
MAX_DATA = 64 * 1024
MAX_CACHED_BYTES = 16 * 1024 * 1024
MAX_CACHED_ENTRIES = 16384


def _digest(data: bytes) -> str:
    return blake2b(data, digest_size=16).hexdigest() if data else ""


def without_digest(tags: Mapping[str, str], expected: str = "") -> dict[str, str]:
    """Remove the reserved tag. A copy from an earlier time would announce data that is gone."""
    if tags.get(DATA_TAG, expected) != expected:
        logger.warning("the tag %s is ignored: only set_data changes it", DATA_TAG)
    return {name: value for name, value in tags.items() if name != DATA_TAG}


class MemberData:
    """This member's data, and the cache of the others' data.

    Args:
        name: this member's name.
        member: returns a member by name.
        announce: replaces this member's tags, or raises `ConfigError`.
        ask: calls a member with a query, a payload and a timeout.
        stats: counts the fetches and evictions.
    """

    def __init__(
        self,
        name: str,
        member: Callable[[str], Member | None],
        announce: Callable[[Mapping[str, str]], None],
        ask: Callable[[str, str, bytes, float], Awaitable[bytes]],
        stats: Counter[str],
    ) -> None:
        self._name = name
        self._member = member
        self._announce = announce
        self._ask = ask
        self._stats = stats
        self._data, self._digest = b"", ""
        self._cache: dict[str, bytes] = {}  # the last used is last
        self._cached_bytes = 0
        self._fetching: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    def set_tags(self, tags: Mapping[str, str]) -> None:
        """Replace all tags but the digest; see `gossip.Cluster.set_tags`."""
        self._publish(tags, self._digest, ConfigError)

    def set_data(self, data: bytes, tags: Mapping[str, str]) -> None:
        """Replace the data and its digest in our present `tags`; see `gossip.Cluster.set_data`."""
        data = checked_payload("data", data)
        if len(data) > MAX_DATA:
            raise LimitError(f"data of {len(data)} bytes exceeds the limit of {MAX_DATA}")
        if (digest := _digest(data)) != self._digest:
            self._publish(tags, digest, LimitError)
            self._data, self._digest = data, digest

    async def answer(self, _query: QueryReceived) -> bytes:
        """Return the present data, whichever digest the reader has seen."""
        return self._data

    async def data_of(self, name: str, timeout: float) -> bytes:  # noqa: ASYNC109 - the member gets it too
        """Return a member's data; see `gossip.Cluster.data_of`."""
        checked_seconds("timeout", timeout)
        if (data := self._known(checked_text("member name", name))) is not None:
            return data
        try:  # one fetch at a time, so that callers who wait find its result in the cache
            async with asyncio.timeout(timeout), self._fetching.setdefault(name, asyncio.Lock()):
                data = self._known(name)
                return await self._fetch(name, timeout) if data is None else data
        except TimeoutError:
            message = f"member {name!r} did not send its data within {timeout:g} s"
            raise AskTimeoutError(message) from None

    def _publish(self, tags: Mapping[str, str], digest: str, too_large: type[Exception]) -> None:
        wanted = without_digest(tags, self._digest)
        try:
            self._announce({**wanted, DATA_TAG: digest} if digest else wanted)
        except ConfigError as error:
            if not digest:
                raise
            raise too_large(f"{error}; the digest of set_data takes {TAG_SIZE} of them") from None

    def _known(self, name: str) -> bytes | None:
        """Return the data that a member's tags announce, or None if it has to be fetched."""
        member = self._member(name)
        if member is None or member.status not in {MemberStatus.ALIVE, MemberStatus.LEAVING}:
            reason = "is unknown" if member is None else f"has {member.status.name.lower()}"
            raise MemberUnavailableError(f"member {name!r} {reason}")
        if name == self._name:
            return self._data
        if not (digest := member.tags.get(DATA_TAG)):
            return b""
        if digest in self._cache:
            self._cache[digest] = self._cache.pop(digest)
        return self._cache.get(digest)

    async def _fetch(self, name: str, seconds: float) -> bytes:
        self._stats["data_fetches"] += 1
        data = await self._ask(name, DATA_QUERY, b"", seconds)
        if len(data) > MAX_DATA:
            raise TooLargeError(f"member {name!r} sent data of over {MAX_DATA} bytes")
        if (digest := _digest(data)) not in self._cache:
            self._cache[digest] = data
            self._cached_bytes += len(data)
        while self._cached_bytes > MAX_CACHED_BYTES or len(self._cache) > MAX_CACHED_ENTRIES:
            self._cached_bytes -= len(self._cache.pop(next(iter(self._cache))))
            self._stats["data_evicted"] += 1
        return data
