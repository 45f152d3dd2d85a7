"""Counters and samples for metrics. The protocol never reads them."""

from collections import Counter
from dataclasses import dataclass, field
from operator import mul

__all__ = ["Meter", "Sample"]

RECENT_VALUES = 128
"""Values kept per sample, for quantiles and extremes."""
MAX_EVENT_NAMES = 64
"""User event names that are counted separately."""


@dataclass(slots=True)
class Sample:
    """The count, sum and sum of squares of all values, and the latest values, oldest first."""

    count: int = 0
    total: float = 0.0
    squares: float = 0.0
    recent: list[float] = field(default_factory=list)


class Meter:
    """Measurements by name, as listed in `gossip.telemetry`. A disabled meter stays empty."""

    def __init__(self, *, enabled: bool = True) -> None:
        self.enabled = enabled
        self.counters: Counter[str] = Counter()
        self.events: Counter[str] = Counter()
        self.samples: dict[str, Sample] = {}

    def count(self, name: str) -> None:
        """Add one to a counter."""
        if self.enabled:
            self.counters[name] += 1

    def count_event(self, name: str) -> None:
        """Count a user event."""
        self.count("events")
        if self.enabled and (name in self.events or len(self.events) < MAX_EVENT_NAMES):
            self.events[name] += 1

    def observe(self, name: str, value: float) -> None:
        """Add a value to a sample."""
        if not self.enabled:
            return
        sample = self.samples.get(name)
        if sample is None:
            sample = self.samples[name] = Sample()
        sample.count += 1
        sample.total += value
        sample.squares += value * value
        sample.recent.append(value)
        if sample.count > RECENT_VALUES:
            del sample.recent[0]

    def observe_all(self, name: str, values: list[int]) -> None:
        """Add several values, which costs much less than adding each."""
        if len(values) == 1:
            self.observe(name, values[0])
        elif values and self.enabled:
            sample = self.samples.get(name) or self.samples.setdefault(name, Sample())
            sample.count += len(values)
            sample.total += sum(values)
            sample.squares += sum(map(mul, values, values, strict=True))
            sample.recent += values
            del sample.recent[:-RECENT_VALUES]
