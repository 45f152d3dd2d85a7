"""A series of a metric, and the arithmetic that turns running totals into intervals."""

from dataclasses import dataclass
from typing import Literal

from gossip.swim.meter import Sample

__all__ = ["Key", "Labels", "Series", "counter", "gauge"]

type Labels = tuple[tuple[str, str], ...]
type Key = tuple[str, Labels]


@dataclass(slots=True)
class Series:
    """One series at one instant.

    Attributes:
        name: dotted, as in the JSON format.
        parts: running totals that add up to the series, such as one per pool.
        scale: converts the values of `parts` to the unit of the metric.
        event: the user event that a token must be allowed to read, if the name reveals one.
    """

    kind: Literal["gauge", "counter", "summary"]
    name: str
    parts: list[Sample]
    labels: Labels = ()
    scale: float = 1
    event: str | None = None

    @property
    def key(self) -> Key:
        """Identifies the series across scrapes."""
        return self.name, self.labels

    @property
    def value(self) -> float:
        """The value of a gauge, or the sum since the start."""
        return self.scale * sum(part.total for part in self.parts)

    def since(self, earlier: Series | None) -> Sample:
        """Return the values added after an earlier reading, or after the start if it is None."""
        added = Sample()
        for position, part in enumerate(self.parts):
            old = earlier.parts[position] if earlier else Sample()
            if (count := part.count - old.count) > 0:
                added.count += count
                added.total += (part.total - old.total) * self.scale
                added.squares += (part.squares - old.squares) * self.scale**2
                added.recent += [value * self.scale for value in part.recent[-count:]]
        return added


def gauge(name: str, value: float, **labels: str) -> Series:
    """Return a series with a current value."""
    return Series("gauge", name, [Sample(total=value)], tuple(labels.items()))


def counter(name: str, count: int, *, event: str | None = None, **labels: str) -> Series:
    """Return a series that has grown by one `count` times."""
    ones = Sample(count, count, count, [1])
    return Series("counter", name, [ones], tuple(labels.items()), event=event)
