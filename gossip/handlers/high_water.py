"""Recognizes the events that a handler has had, whatever their positions in the log.

A full disk lets a progress file be overwritten while the log cannot grow. After a restart, other
members supply the lost entries again. The file therefore has a high-water mark for each recent
series: the highest sequence number that the handler got. An event without a stamp has its own mark.
"""

from hashlib import blake2b
lazy from collections.abc import Iterable, Mapping

lazy from gossip.events import EventsMissed, UserEvent

__all__ = ["HighWaterMarks", "count_above", "is_covered", "raised"]

MAX_MARKS = 80
"""The oldest marks are dropped beyond this, so that a progress file fits one block of the disk."""

type HighWaterMarks = tuple[tuple[str, int], ...]


def raised(marks: HighWaterMarks, events: Iterable[UserEvent]) -> HighWaterMarks:
    """Return the marks with those of some more events."""
    numbers = dict(marks)
    for key, number in map(_mark, events):
        numbers[key] = max(numbers.pop(key, 0), number)
    return tuple(numbers.items())[-MAX_MARKS:]


def is_covered(marks: Mapping[str, int], event: UserEvent) -> bool:
    """Whether the handler has had an event."""
    key, number = _mark(event)
    return number <= marks.get(key, 0)


def count_above(marks: Mapping[str, int], notice: EventsMissed) -> int:
    """Return how many events of a notice come after those that the handler has had."""
    return max(min(notice.count, notice.last - marks.get(_key(notice.run), 0)), 0)


def _mark(event: UserEvent) -> tuple[str, int]:
    if event.run is not None and event.seq:
        return _key(event.run), event.seq
    name = event.name.encode("utf-8", "surrogateescape")
    return _key(b"%d\0%b\0%b" % (event.ltime, name, event.payload)), 1


def _key(data: bytes) -> str:
    return blake2b(data, digest_size=8).hexdigest()
