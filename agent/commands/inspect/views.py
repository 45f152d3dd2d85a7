"""Views, which are the member lists of single nodes, and the pools that they describe."""

from collections import Counter
from contextlib import suppress
from dataclasses import dataclass
from typing import NamedTuple
lazy from collections.abc import Iterable, Iterator

from gossip.errors import WireError
from gossip.wire.address import format_address, is_usable, join_host_port
from gossip.wire.messages import NodeState
from gossip.wire.serf import SerfType
from gossip.wire.state import decode_state
lazy from gossip.wire.address import Address
lazy from gossip.wire.messages import PushPull

__all__ = ["Pool", "Record", "View", "pools_of", "records_of"]

_STATUS: dict[int, str] = {
    NodeState.ALIVE: "alive",
    NodeState.SUSPECT: "suspect",
    NodeState.DEAD: "failed",
    NodeState.LEFT: "left",
}
_PRECEDENCE = ("failed", "left", "alive", "suspect")
"""Where views differ, the later status is shown."""


class Record(NamedTuple):
    """One member in one view. `address` is None if the view has none that can be dialed."""

    name: str
    address: Address | None
    meta: bytes
    status: str

    @property
    def live(self) -> bool:
        """Whether it is alive or suspect."""
        return self.status in {"alive", "suspect"}

    @property
    def identity(self) -> tuple[str, Address | None]:
        """Name and address, because separate pools may use the same names."""
        return self.name, self.address

    @property
    def where(self) -> str:
        """The address as text, or nothing."""
        return join_host_port(*self.address) if self.address else ""


def records_of(state: PushPull) -> Iterator[Record]:
    """Yield the members of a state.

    memberlist soon forgets those that failed or left. Serf's part of the state keeps their names.
    """
    names: set[str] = set()
    left: set[str] = set()
    if state.user_state[:1] == bytes((SerfType.PUSH_PULL,)):
        with suppress(WireError):  # another application's state may begin with the same byte
            serf = decode_state(state.user_state[1:])
            names, left = set(serf.status_ltimes), set(serf.left_members)
    for node in state.nodes:
        names.discard(node.name)
        address = format_address(node.addr, node.port) if is_usable(node.addr, node.port) else None
        has_left = node.state == NodeState.DEAD and node.name in left
        yield Record(node.name, address, node.meta, "left" if has_left else _STATUS[node.state])
    for name in names & left if state.skipped else names:  # a skipped member may be alive
        yield Record(name, None, b"", "left" if name in left else "failed")


@dataclass(frozen=True, slots=True)
class View:
    """The answer of one node.

    Attributes:
        owner: the node's name, or the address that was dialed if the view does not list it.
        records: by name.
        skipped: records that were dropped for an empty or oversized name, or oversized metadata.
    """

    owner: str
    records: dict[str, Record]
    skipped: int


class Pool:
    """Views that have live members in common.

    Attributes:
        members: one record for each name, in the order of the names.
        disputed: the names that are live in some views only, or with another address or metadata.
    """

    def __init__(self, views: list[View]) -> None:
        self.views = sorted(views, key=lambda view: view.owner)
        votes = Counter(record for view in self.views for record in view.records.values())
        ranked = sorted(votes, key=lambda r: (_PRECEDENCE.index(r.status), bool(r.where), votes[r]))
        self.members = sorted({record.name: record for record in ranked}.values())
        live: Counter[Record] = Counter()
        for record, count in votes.items():
            if record.live:
                live[record._replace(status="alive")] += count
        self.disputed = {record.name for record, count in live.items() if count < len(views)}

    def names(self, *statuses: str) -> list[str]:
        """Return the names of the members with one of these statuses."""
        return [member.name for member in self.members if member.status in statuses]


def pools_of(views: Iterable[View]) -> list[Pool]:
    """Group views into pools, the largest first."""
    groups: list[tuple[set[object], list[View]]] = []
    for view in views:
        live: set[object] = {record.identity for record in view.records.values() if record.live}
        joined, apart = [view], []
        for members, others in groups:
            if members.isdisjoint(live):
                apart.append((members, others))
            else:
                live |= members
                joined += others
        groups = [*apart, (live, joined)]
    return [Pool(joined) for _, joined in sorted(groups, key=lambda group: -len(group[0]))]
