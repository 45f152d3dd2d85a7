"""The last event that a member has delivered of each recent series. The snapshot stores it.

A member without an event log forgets its heads at a restart, and takes them from the first peer that
answers. That peer may lack events that the member had. Lamport times cannot show which, because a
sender behind a cut fires new events with low times. Sequence numbers can.
"""

import re

__all__ = ["MAX_SERIES", "Delivered"]

MAX_SERIES = 256
"""Most series that are kept: those with the latest events."""
_VALUE = re.compile(rb"((?:[0-9a-f]{2}){1,32}) ([0-9]{1,19})")


class Delivered:
    """The ``#had`` lines of one snapshot.

    Attributes:
        last: the highest delivered number of each series, least recent first; read only.
        unsaved: the series whose line the file lacks. Whoever writes the file clears it.
    """

    def __init__(self) -> None:
        self.last: dict[bytes, int] = {}
        self.unsaved: set[bytes] = set()

    def note(self, series: bytes, seq: int) -> None:
        """Note the delivery of an event."""
        self._put(series, seq)
        self.unsaved.add(series)

    def replay(self, value: bytes) -> bool:
        """Read the value of a line, and return whether it is valid."""
        found = _VALUE.fullmatch(value)
        if found:
            self._put(bytes.fromhex(found[1].decode()), int(found[2]))
        return found is not None

    def lines(self, *, only_unsaved: bool = False) -> list[bytes]:
        """Return the lines, in the order that restores which series are the latest."""
        return [
            b"#had: %s %d" % (series.hex().encode(), seq)
            for series, seq in self.last.items()
            if series in self.unsaved or not only_unsaved
        ]

    def _put(self, series: bytes, seq: int) -> None:
        former = self.last.pop(series, 0)
        self.last[series] = max(former, seq)
        if len(self.last) > MAX_SERIES:
            oldest = next(iter(self.last))
            del self.last[oldest]
            self.unsaved.discard(oldest)
