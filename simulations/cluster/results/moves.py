"""Nodes that restart at a new address, and the addresses at which the others list them."""

from dataclasses import dataclass
lazy from collections.abc import Callable

__all__ = ["Listing", "Move", "Moves", "View"]

type View = tuple[str, bool]
"""A member list: the node that has it, and whether it is that of the WAN pool."""


@dataclass(frozen=True, slots=True)
class Move:
    """A restart at a new address."""

    at: float
    name: str
    address: str
    step: int | None


@dataclass(frozen=True, slots=True)
class Listing:
    """The address at which one view lists a member from time `at` on."""

    at: float
    view: View
    address: str
    """Empty if the view does not have the member alive."""


class Moves:
    """The moves of a run, and the addresses at which the views have listed those nodes since."""

    def __init__(self) -> None:
        self.made: list[Move] = []
        self.listings: dict[str, list[Listing]] = {}
        """By the node that has moved."""
        self._latest: dict[View, dict[str, str]] = {}

    def note_view(self, view: View, address_of: Callable[[str], str], at: float) -> None:
        """Record what has changed in a view. `address_of` is empty for a member that is not alive."""
        for move in self.made:
            latest = self._latest.setdefault(view, {})
            address = address_of(move.name)
            if latest.get(move.name, "") != address:
                latest[move.name] = address
                self.listings.setdefault(move.name, []).append(Listing(at, view, address))

    def note_start(self, node: str, at: float) -> None:
        """Record that a new process lists nobody."""
        for wan in (False, True):
            self.note_view((node, wan), lambda _name: "", at)
