"""Finds the series that grew old on the other side of a partition.

Members that are cut off together still exchange states, so they notice no `Absence`. And after 72
hours no digest shows what the other side has fired. So a state also has a checksum of its sender's
old series. A member pulls once for each checksum that it does not know, and takes a series only if
its last event is dated after the member's entry. Here A entered on day 0, and C on day 2:

    A hears of an old series   A takes it   C takes it
    last event on day 1        yes          no
    last event on day 3        yes          yes
    last event unknown         no           no

A member that may have forgotten a series cannot tell it from one that it has never had. Forgetting leaves
at least `MAX_ANCIENT` series, so a member with that many does not ask. Nor does it send a checksum,
which would be costly.
"""

from gossip.serf.event_log.series_heads import ADVERTISED_FOR, MAX_ANCIENT, hash_number
lazy from gossip.serf.event_log.past import Past
lazy from gossip.serf.event_log.series_heads import SeriesHeads
lazy from gossip.wire.pull import RunState

__all__ = ["OldSeries"]

MAX_COMPARED = 1024
"""Checksums of other members that are remembered. A forgotten one costs a pull."""


class OldSeries:
    """What one node knows of the old series of others. `at` is the driver's time.

    Attributes:
        wanted: the member to ask next and its checksum, or None.
    """

    def __init__(self, heads: SeriesHeads, past: Past) -> None:
        self.wanted: tuple[str, int] | None = None
        self._heads = heads
        self._past = past
        self._compared: dict[int, None] = {}

    @property
    def _is_complete(self) -> bool:
        return len(self._heads) < MAX_ANCIENT

    def checksum(self) -> int:
        """Sum up the old series whose date we can tell."""
        total = 0
        for ident, series in self._heads.old() if self._is_complete else ():
            if series.date:
                total ^= hash_number(ident, series.head)
        return total

    def see_checksum(self, member: str, checksum: int, at: float) -> None:
        """Want a pull if a state's checksum is new, and a series can have grown old since our entry."""
        if not checksum or checksum in self._compared or not self._is_complete:
            return
        if self._past.since_entry(at) > ADVERTISED_FOR and checksum != self.checksum():
            self.wanted = member, checksum

    def note_compared(self, checksum: int) -> None:
        """Note that we have had the whole answer of a member with this checksum."""
        self._compared[checksum] = None
        if len(self._compared) > MAX_COMPARED:
            del self._compared[next(iter(self._compared))]

    def is_owed(self, state: RunState, at: float) -> bool:
        """Whether the date and the age of an answer's series both show an event after our entry."""
        past = self._past
        is_later = 0 < past.entry_milliseconds < state.date
        return is_later and state.age / 1000 < past.since_entry(at) and self._is_complete
