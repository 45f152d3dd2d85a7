"""How long the others take to list a node at its new address.

The others reserve a name for its old address, and go on listing it alive there. Their views then
have the right names and statuses, which is all that `agreement.settled` and expectations ask for.
Times until agreement must also wait for the address.

That can take about a minute, and the run does not wait for it. If the run ends first, the figure is
a lower bound, and ``complete`` is false under ``moves`` in ``report.json``.
"""

from dataclasses import dataclass
from itertools import groupby
from math import inf
from typing import Any
lazy from collections.abc import Iterator

lazy from simulations.cluster.results.moves import Listing, Move, View
lazy from simulations.cluster.results.record import Record

__all__ = ["Acceptance", "acceptances", "behind_in_the_end"]


@dataclass(frozen=True, slots=True)
class Acceptance:
    """What the other running nodes made of one move."""

    move: "Move"
    seconds: float
    """Until all listed the node alive at its new address. Only a lower bound unless `is_complete`."""
    pending: list[tuple[float, float]]
    """The intervals in which the node ran, and some view lacked its address."""
    behind: list[str]
    """The nodes that lack the address in the end."""
    is_complete: bool
    """False if the run ended first, or the node stopped or moved again."""

    def to_dict(self) -> dict[str, Any]:
        """Return a JSON-serialisable dict."""
        return {
            "at": self.move.at,
            "node": self.move.name,
            "address": self.move.address,
            "step": self.move.step,
            "seconds": self.seconds,
            "complete": self.is_complete,
            "behind": self.behind,
        }


def acceptances(record: Record) -> list[Acceptance]:
    """Return the outcome of each move. One that no other node could notice is omitted."""
    found = (_acceptance(record, move) for move in record.moves.made if move.name in record.lives)
    return [one for one in found if one is not None]


def behind_in_the_end(record: Record) -> dict[str, list[str]]:
    """Return the nodes that still lack a new address, by the node that has moved."""
    return {one.move.name: one.behind for one in acceptances(record) if one.behind}


def _acceptance(record: Record, move: Move) -> Acceptance | None:
    accepted: float | None = None
    pending: list[tuple[float, float]] = []
    since: float | None = None
    behind: set[View] = set()
    for at, watching, knowing in _moments(record, move):
        behind = watching - knowing
        if behind and since is None:
            since = at
        elif not behind and since is not None:
            pending.append((since, at))
            since = None
        if watching and not behind and accepted is None:
            accepted = at
    if since is not None:
        pending.append((since, inf))
    nodes = sorted({node for node, _ in behind})
    if accepted is not None:
        return Acceptance(move, accepted - move.at, pending, nodes, is_complete=True)
    if not pending:
        return None
    waited = min(pending[-1][1], record.length) - move.at
    return Acceptance(move, max(0.0, waited), pending, nodes, is_complete=False)


def _moments(record: Record, move: Move) -> Iterator[tuple[float, set[View], set[View]]]:
    """Yield each time of a change, the views that should have the address then, and those that do.

    No view needs the address while the node is stopped, or after its next move.
    """
    later = (one.at for one in record.moves.made if one.name == move.name and one.at > move.at)
    end = min(later, default=inf)
    views = record.views_of(move.name)
    changes: list[tuple[float, Listing | None]] = [(move.at, None)]
    changes += [(one.at, one) for one in record.moves.listings.get(move.name, ())]
    for node in {move.name, *(node for node, _ in views)}:
        for life in record.lives[node]:
            changes += [(at, None) for at in (life.began, life.ended) if at is not None]
    changes = sorted((one for one in changes if move.at <= one[0] < end), key=lambda one: one[0])
    watching: set[View] = set()
    knowing: set[View] = set()
    for at, simultaneous in groupby(changes, key=lambda one: one[0]):
        for _, listing in simultaneous:
            if listing is None:  # a process has started or ended
                runs = record.running(move.name, at)
                watching = {view for view in views if runs and record.running(view[0], at)}
            elif listing.address == move.address:
                knowing.add(listing.view)
            else:
                knowing.discard(listing.view)
        yield at, watching, knowing
    if end < inf:
        yield end, set(), set()
