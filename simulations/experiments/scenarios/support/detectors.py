"""The variants of failure detection that scenarios compare."""

from enum import StrEnum

from simulations.world.switches import Component

__all__ = ["Detector"]


class Detector(StrEnum):
    """A variant of failure detection."""

    BASELINE = "baseline"
    """No examinations: the suspicion decides every death."""
    CURRENT = "current"
    NO_BACKOFF = "without back-off"
    """Only the health score slows probes."""

    @property
    def lacks(self) -> set[Component]:
        """The components to switch off."""
        return {
            Detector.BASELINE: {Component.EARLY_VERDICT},
            Detector.CURRENT: set(),
            Detector.NO_BACKOFF: {Component.LATE_NACKS},
        }[self]
