"""Network coordinates, which estimate the round trip between any two members.

Each node keeps a point in eight dimensions. A probe that takes longer than predicted moves the
point away from the probed member, and a faster one moves it closer (Vivaldi; Dabek et al., 2004).
The height models the node's access link. The adjustment term is from Lee et al., 2010. The latency
filter and gravity, which prevents drift, are from Ledlie et al., 2007. The constants are Serf's,
for compatibility.

Unlike Serf, we reject implausible coordinates. A single one would displace this node, and then
every node that probes it.
"""

from math import dist, fsum, inf, isfinite
from typing import Final
lazy from random import Random

from gossip.wire.coordinate import Coordinate

__all__ = [
    "ORIGIN",
    "RTT_MAX",
    "Coordinate",
    "CoordinateClient",
    "MemberCoordinate",
    "distance",
    "is_usable",
]

DIMENSIONS: Final = 8
RTT_MAX: Final = 10.0
"""Longest round trip accepted, in seconds."""
FAR: Final = 100.0
"""Largest accepted distance from the origin, height and adjustment: ten times `RTT_MAX`."""
RECENT: Final = 3
"""Round trips kept per member; their median counts."""

_ERROR_MAX: Final = 1.5
_HEIGHT_MIN: Final = 1e-5
_ZERO: Final = 1e-6
_CE: Final = 0.25  # how much one answer changes the error
_CC: Final = 0.25  # how much one answer moves us
_WINDOW: Final = 20  # answers that the adjustment is taken from
_RHO: Final = 150.0  # larger values weaken gravity

ORIGIN: Final = Coordinate((0.0,) * DIMENSIONS, _ERROR_MAX, 0.0, _HEIGHT_MIN)
"""The initial coordinate."""


def distance(a: Coordinate, b: Coordinate) -> float:
    """The estimated round trip between two nodes, seconds, in whole nanoseconds; never a NaN.

    Raises:
        ValueError: the coordinates have different dimensions.
    """
    return _round_trip(dist(a.vec, b.vec), a, b)


def _round_trip(apart: float, a: Coordinate, b: Coordinate) -> float:
    raw = apart + a.height + b.height
    adjusted = raw + a.adjustment + b.adjustment
    nanoseconds = (adjusted if adjusted > 0 else raw) * 1e9
    return int(nanoseconds) / 1e9 if isfinite(nanoseconds) else inf


def is_usable(coordinate: Coordinate) -> bool:
    """Whether a coordinate is plausible. NaN and infinity fail the comparisons."""
    return (
        len(coordinate.vec) == DIMENSIONS
        and dist(coordinate.vec, ORIGIN.vec) <= FAR
        and -FAR <= coordinate.adjustment <= FAR
        and 0 <= coordinate.error <= FAR
        and 0 <= coordinate.height <= FAR
    )


class MemberCoordinate:
    """A member's latest coordinate and recent round-trip times."""

    __slots__ = ("coordinate", "recent")

    def __init__(self, coordinate: Coordinate, recent: list[float]) -> None:
        self.coordinate = coordinate
        self.recent = recent


class CoordinateClient:
    """Keeps our own coordinate, fed by the answers to our probes.

    Args:
        rng: picks the direction that separates two nodes at the same point.

    Attributes:
        own: our coordinate; always usable.
        resets: how often the coordinate became unusable and was reset.
    """

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._samples = [0.0] * _WINDOW
        self._next_sample = 0
        self.own = ORIGIN
        self.resets = 0

    def update(self, other: Coordinate, rtt: float, recent: list[float]) -> bool:
        """Update our coordinate from a member's answer to a probe.

        Args:
            other: its coordinate.
            rtt: how long the answer took, seconds.
            recent: its latest round trips, at first empty; kept by the caller, changed here.

        Returns:
            False, with nothing changed, if the coordinate or round trip is implausible.
        """
        if not (0 <= rtt <= RTT_MAX and is_usable(other)):
            return False
        recent.append(rtt)
        del recent[:-RECENT]
        usual = sorted(recent)[len(recent) // 2]
        moved = self._moved(other, usual)
        out = dist(moved.vec, ORIGIN.vec)
        pull = _round_trip(out, ORIGIN, moved) / _RHO
        vec, height = self._pushed(moved, ORIGIN, out, -pull * pull)
        own = Coordinate(vec, moved.error, moved.adjustment, height)
        if is_usable(own):
            self.own = own
        else:
            self.own = ORIGIN
            self.resets += 1
        return True

    def _moved(self, other: Coordinate, rtt: float) -> Coordinate:
        """Apply one Vivaldi step. The larger our share of the error, the further we move."""
        own = self.own
        apart = dist(own.vec, other.vec)
        expected, taken = _round_trip(apart, own, other), max(rtt, _ZERO)
        wrong = abs(expected - taken) / taken
        weight = own.error / max(own.error + other.error, _ZERO)
        error = min(_CE * weight * wrong + own.error * (1 - _CE * weight), _ERROR_MAX)
        force = _CC * weight * (taken - expected)
        vec, height = self._pushed(own, other, apart, force)
        # The adjustment is our half of the residual, averaged over the window.
        self._samples[self._next_sample] = rtt - (dist(vec, other.vec) + height + other.height)
        self._next_sample = (self._next_sample + 1) % _WINDOW
        return Coordinate(vec, error, fsum(self._samples) / (2 * _WINDOW), height)

    def _pushed(
        self, one: Coordinate, other: Coordinate, apart: float, force: float
    ) -> tuple[tuple[float, ...], float]:
        """Move one away from the other by `force` seconds; towards it when that is negative.

        `apart` is how far their points are from each other.
        """
        vec, height = one.vec, one.height
        if apart > _ZERO:
            share = force / apart
            height = max((height + other.height) * share + height, _HEIGHT_MIN)
            pairs = zip(vec, other.vec, strict=True)
            return tuple([mine + (mine - theirs) * share for mine, theirs in pairs]), height
        direction = self._random_direction()
        return tuple([a + part * force for a, part in zip(vec, direction, strict=True)]), height

    def _random_direction(self) -> list[float]:
        while True:
            direction = [self._rng.random() - 0.5 for _ in range(DIMENSIONS)]
            length = dist(direction, ORIGIN.vec)
            if length > _ZERO:
                return [number / length for number in direction]
