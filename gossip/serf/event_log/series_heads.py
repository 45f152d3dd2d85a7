"""The head of each series: the last sequence number that was delivered or given up.

The *digest* hashes the heads, so that two members can compare them in 8 bytes, as in Scuttlebutt.
Only *advertised* series are in the digest and offered to others. An old one is only *remembered*:

    A sees                   head   advertised
    B's event 1 at hour 0    1      True
    B's event 2 at hour 10   2      True
    hour 81                  2      True
    hour 82                  2      False
    hour 1000                2      False

Age alone never removes a head: a member that was frozen, or whose clock stood still, can offer a
series at any later time, and a member without its head would deliver it again. There is room for
`MAX_ADVERTISED` advertised series and as many remembered ones, of which `MAX_ANCIENT` may be
*ancient*: at least twice `ADVERTISED_FOR` old. The oldest go first.
"""

from hashlib import blake2b
from heapq import heappop, heappush, heapreplace
from itertools import islice, takewhile
from typing import NamedTuple
lazy from collections.abc import Iterator

__all__ = [
    "ADVERTISED_FOR",
    "MAX_ADVERTISED",
    "MAX_ANCIENT",
    "Series",
    "SeriesHeads",
    "hash_number",
]

ADVERTISED_FOR = 72 * 3600.0
"""Seconds after a series' last event for which it is in the digest. Later, a member must ask for it."""
MAX_ADVERTISED = 8192
MAX_ANCIENT = 1024
"""Ancient series that are remembered. Each adds 16 bytes to every pull."""
LONG_STALL = 6 * 3600.0
"""Seconds from which a stall counts towards the age of series."""
KNOWN_DIGESTS = 1024
"""Digests kept that need no pull."""


class Series(NamedTuple):
    """The state of one series. It is a tuple because a flight record can hold only so many objects.

    Attributes:
        expired: the highest number that has expired.
        last_at: the local time of the series' last event.
        date: the Unix time at which its sender fired that event, or 0 if this member never had it.
    """

    origin: str
    head: int
    expired: int
    last_at: float
    date: float


class SeriesHeads:
    """The series that this member knows, by their IDs.

    Attributes:
        advertised: read only.
        changed: the series that the log file lacks. It is cleared by whoever writes the file.
        updates: counts the times that a head has moved.
    """

    def __init__(self) -> None:
        self.advertised: dict[bytes, Series] = {}
        self.changed: dict[bytes, None] = {}
        self.digest = 0
        self.updates = 0
        self._remembered: dict[bytes, Series] = {}  # oldest first
        # A heap. A series may be younger than its item there.
        self._by_age: list[tuple[float, bytes]] = []
        self._known_digests: dict[int, None] = {}

    def __len__(self) -> int:
        return len(self.advertised) + len(self._remembered)

    def __iter__(self) -> Iterator[tuple[bytes, Series]]:
        yield from self._remembered.items()
        yield from self.advertised.items()

    def old(self) -> Iterator[tuple[bytes, Series]]:
        """Yield the series that are only remembered."""
        return iter(self._remembered.items())

    def get(self, ident: bytes) -> Series | None:
        """Return a series, whether advertised or only remembered."""
        return self.advertised.get(ident) or self._remembered.get(ident)

    def head(self, ident: bytes) -> int:
        """Return a series' head, or 0."""
        series = self.advertised.get(ident) or self._remembered.get(ident)
        return series.head if series else 0

    def may_have_forgotten(self, ident: bytes, last_at: float) -> bool:
        """Whether an unknown series is older than all remembered ones, and there is no room for more.

        A member that was away while many series began still advertises old ones.
        """
        return (
            len(self._remembered) >= MAX_ADVERTISED
            and last_at < next(iter(self._remembered.values())).last_at
            and self.get(ident) is None
        )

    def advance(
        self, ident: bytes, origin: str, head: int, last_at: float, date: float = 0.0
    ) -> None:
        """Move a series' head, and advertise it. Call `trim` afterwards."""
        expired = 0
        if series := self.advertised.get(ident):
            self.digest ^= hash_number(ident, series.head)
        else:
            series = self._remembered.pop(ident, None)
            heappush(self._by_age, (last_at, ident))
        if series:
            origin, expired, last_at = series.origin, series.expired, max(last_at, series.last_at)
        self.advertised[ident] = Series(origin, head, expired, last_at, date)
        self.changed[ident] = None
        self.updates += 1
        self.digest ^= hash_number(ident, head)
        self.note_digest(self.digest)

    def expire(self, ident: bytes, seq: int) -> None:
        """Note that an event has expired."""
        table = self.advertised if ident in self.advertised else self._remembered
        if (series := table.get(ident)) and seq > series.expired:
            table[ident] = Series(series.origin, series.head, seq, series.last_at, series.date)
            self.changed[ident] = None

    def stalled(self, seconds: float, now: float) -> None:
        """Age all series by a long stall, as by a downtime. Local time does not count it.

        We would otherwise advertise series that the others have forgotten meanwhile.
        """
        if seconds < LONG_STALL:
            return
        seconds = min(seconds, ADVERTISED_FOR)
        for table in (self.advertised, self._remembered):
            for ident, series in table.items():
                table[ident] = series._replace(last_at=series.last_at - seconds)
                self.changed[ident] = None
        self._by_age = sorted((series.last_at, ident) for ident, series in self.advertised.items())
        self.trim(now)

    def trim(self, now: float) -> None:
        """Stop advertising old series, and forget the oldest if there are too many."""
        heap, oldest = self._by_age, now - ADVERTISED_FOR
        while heap and (heap[0][0] <= oldest or len(heap) > MAX_ADVERTISED):
            at, ident = heap[0]
            series = self.advertised[ident]
            if series.last_at > at:
                heapreplace(heap, (series.last_at, ident))
                continue
            heappop(heap)
            self._remembered[ident] = self.advertised.pop(ident)
            self.digest ^= hash_number(ident, series.head)
            self.note_digest(self.digest)
        self._forget(oldest - ADVERTISED_FOR, MAX_ANCIENT)

    def _forget(self, ancient_at: float, max_ancient: int) -> None:
        if len(self._remembered) <= min(max_ancient, MAX_ADVERTISED):
            return
        beyond = islice(self._remembered.values(), max_ancient, None)
        excess = sum(1 for _ in takewhile(lambda series: series.last_at <= ancient_at, beyond))
        while self._remembered:
            ident, series = next(iter(self._remembered.items()))
            is_excess = excess > 0 and series.last_at <= ancient_at
            if not is_excess and len(self._remembered) <= MAX_ADVERTISED:
                break
            excess -= 1
            del self._remembered[ident]
            self.changed.pop(ident, None)

    def note_digest(self, digest: int) -> None:
        """Remember a digest that was ours, or whose events we have pulled completely."""
        known = self._known_digests
        known[digest] = None
        if len(known) > KNOWN_DIGESTS:
            del known[next(iter(known))]

    def covers(self, digest: int) -> bool:
        """Whether this digest needs no pull: it is 0, ours, or noted."""
        return digest in {0, self.digest} or digest in self._known_digests


def hash_number(ident: bytes, seq: int) -> int:
    """Return the 64-bit hash of a number of a series."""
    return int.from_bytes(blake2b(ident + seq.to_bytes(8), digest_size=8).digest())
