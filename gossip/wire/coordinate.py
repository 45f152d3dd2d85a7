"""The network coordinate type, kept apart from its encoding so that it loads without msgpack."""

from typing import NamedTuple

__all__ = ["Coordinate"]


class Coordinate(NamedTuple):
    """A node's position in Vivaldi space. All fields except `error` are in seconds.

    The round trip between two nodes is about the distance between their `vec`, plus both heights
    (access link delays) and both adjustments; see `gossip.serf.coordinates.distance`.
    """

    vec: tuple[float, ...]
    error: float
    """The coordinate's uncertainty: 1.5 at first, near 0 once it has converged."""
    adjustment: float
    height: float
