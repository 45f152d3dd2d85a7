"""The containers in which the nodes of a large converged pool share identical state.

All N views of a converged pool are equal. A `Roster` stores that view once, and each node stores
only its differences. The production core runs unchanged, with these containers replacing the dicts
and lists of its member table, registry and gossip ring.

    roster (one per world):  position -> Record alive@1, SerfMember alive
    node:                    records touched lately or different, entries of its orders that moved

A record is copied on access, because the core may modify it. Unreferenced copies that equal the
roster's record are dropped periodically.
"""

import sys
from collections.abc import Iterator, MutableMapping, MutableSequence
from itertools import count
from math import gcd
from operator import attrgetter
from typing import Any, NamedTuple, cast
lazy from collections.abc import Callable
lazy from random import Random

from gossip.events import MemberStatus
from gossip.serf.status.members import SerfMember
from gossip.swim.members import NodeInfo, Record, Status
lazy from gossip.serf.node import Node

__all__ = ["Overlays", "Roster", "share"]

JOIN_LTIME = 1
"""The Lamport time of every initial member's join intent."""
COMPACT_ABOVE = 64
"""The number of copies above which a node drops the unchanged ones."""


class Roster:
    """The shared view of a converged pool, with all members alive since virtual time `now`."""

    def __init__(self, infos: list[NodeInfo], now: float) -> None:
        self.infos = infos
        self.index = {info.name: position for position, info in enumerate(infos)}
        self.records = [_alive(info, now) for info in infos]
        self.members = [_member(info) for info in infos]


def _alive(info: NodeInfo, now: float) -> Record:
    record = Record(info, now)
    record.incarnation = 1
    record.status = Status.ALIVE
    record.in_gossip_ring = True
    return record


def _member(info: NodeInfo) -> SerfMember:
    member = SerfMember(info)
    member.status = MemberStatus.ALIVE
    member.status_ltime = JOIN_LTIME
    return member


class SharedRows[Row: (Record, SerfMember)](MutableMapping[str, Row]):
    """A mapping of names to rows that overlays one node's changes on the roster."""

    def __init__(self, index: dict[str, int], rows: list[Row], copy: Callable[[Row], Row]) -> None:
        self._index = index
        self._rows: list[Row] = rows
        self._values_of = attrgetter(*type(rows[0]).__slots__)
        self._copy: Callable[[Row], Row] = copy
        self._own: dict[str, Row] = {}
        self._gone: set[str] = set()
        self.removed: dict[str, Row] = {}
        """The rows of roster members at the time this node removed them. They may rejoin."""
        self._limit = COMPACT_ABOVE
        self._length = len(rows)

    def __len__(self) -> int:
        return self._length

    def __getitem__(self, name: str) -> Row:
        row: Row | None = self.get(name)
        if row is None:
            raise KeyError(name)
        return row

    def get(self, name: str, default: Any = None) -> Any:
        """Return this node's mutable copy of a row."""
        row = self._own.get(name)
        if row is not None:
            return row
        position = self._index.get(name)
        if position is None or name in self._gone:
            return default
        row = self._own[name] = self._copy(self._rows[position])
        if len(self._own) > self._limit:
            self.compact()
        return row

    def __contains__(self, name: object) -> bool:
        return name in self._own or (name in self._index and name not in self._gone)

    def __setitem__(self, name: str, row: Row) -> None:
        self._length += name not in self
        self._own[name] = row
        self._gone.discard(name)

    def __delitem__(self, name: str) -> None:
        if name not in self:
            raise KeyError(name)
        row: Row = self.get(name)
        self._own.pop(name, None)
        self._length -= 1
        if name in self._index:
            self._gone.add(name)
            self.removed.setdefault(name, row)

    def __iter__(self) -> Iterator[str]:
        for name in self._index:
            if name not in self._gone:
                yield name
        for name in list(self._own):
            if name not in self._index:
                yield name

    def values(self) -> Any:
        """Iterate over the rows without copying. Do not modify them."""
        if not self._gone and self._length == len(self._rows):  # exactly the roster's members
            return map(self._own.get, self._index, self._rows, strict=True)
        return self._values()

    def _values(self) -> Iterator[Row]:
        own, gone = self._own, self._gone
        for row in self._rows:
            name = row.info.name
            if name in own:
                yield own[name]
            elif name not in gone:
                yield row
        index = self._index
        for name, row in list(own.items()):
            if name not in index:
                yield row

    def items(self) -> Any:
        """Iterate over (name, row) pairs. Do not modify the rows."""
        return ((row.info.name, row) for row in self.values())

    def is_original(self, name: str) -> bool:
        """Whether a member is in the roster and was never removed. `removed` keeps only such rows."""
        return name in self._index and name not in self.removed

    def own_rows(self) -> int:
        """How many rows this node holds itself."""
        return len(self._own)

    def changes(self, fields: Callable[[Row], object]) -> dict[int, Row | None]:
        """Return the rows that differ from the roster in `fields`, in the order of `values`.

        The keys are positions in the roster, and added rows count on from its end. A removed row is
        None. Do not modify the rows.
        """
        index, rows = self._index, self._rows
        found: dict[int, Row | None] = {index[name]: None for name in self._gone}
        added = count(len(rows))
        for name, row in self._own.items():
            position = index.get(name)
            if position is None:
                found[next(added)] = row
            elif fields(row) != fields(rows[position]):
                found[position] = row
        return {position: found[position] for position in sorted(found)}

    def _equal(self, one: Row, other: Row) -> bool:
        return self._values_of(one) == self._values_of(other)

    def compact(self) -> None:
        """Drop unreferenced copies that equal the roster's row."""
        index, rows = self._index, self._rows
        kept: dict[str, Row] = {}
        names = list(self._own)
        probe = object()
        unused = sys.getrefcount(probe)  # the count of a mere local depends on Python's version
        for name in names:
            row = self._own.pop(name)
            position = index.get(name)
            if (
                position is None
                or sys.getrefcount(row) > unused
                or not self._equal(row, rows[position])
            ):
                kept[name] = row
        self._own = kept
        self._limit = max(COMPACT_ABOVE, 2 * len(kept))


def _copied(row: Record) -> Record:
    copy = Record.__new__(Record)
    copy.info = row.info
    copy.incarnation = row.incarnation
    copy.former = row.former
    copy.status = row.status
    copy.changed_at = row.changed_at
    copy.in_gossip_ring = row.in_gossip_ring
    return copy


def _copied_member(row: SerfMember) -> SerfMember:
    copy = SerfMember.__new__(SerfMember)
    copy.info = row.info
    copy.status = row.status
    copy.status_ltime = row.status_ltime
    copy.gone_at = row.gone_at
    copy.intent_ltime = row.intent_ltime
    copy.departure = row.departure
    copy.farewell = row.farewell
    copy.left_at = row.left_at
    copy.outlived = row.outlived
    copy.view = row.view
    copy.coordinate = row.coordinate
    return copy


class SharedOrder(MutableSequence[Record]):
    """A random order of the roster that stores only the moved entries.

    Other positions map to the roster through ``(position * step + first) mod N``, a permutation
    drawn for each node.
    """

    def __init__(self, rows: SharedRows[Record], infos: list[NodeInfo], rng: Random) -> None:
        self._rows = rows
        self._infos = infos
        self._size = len(infos)
        self._first = rng.randrange(self._size)
        self._step = 1 + rng.randrange(self._size)
        while gcd(self._step, self._size) != 1:
            self._step = 1 + rng.randrange(self._size)
        self._moved: dict[int, str | Record] = {}
        self._length = self._size

    def __len__(self) -> int:
        return self._length

    def __bool__(self) -> bool:
        return self._length > 0

    def _position(self, index: int) -> int:
        if index < 0:
            index += self._length
        if not 0 <= index < self._length:
            raise IndexError(index)
        return index

    def __getitem__(self, index: Any) -> Any:
        if isinstance(index, slice):
            return [self[i] for i in range(*index.indices(self._length))]
        if not 0 <= index < self._length:
            index = self._position(index)
        entry = self._moved.get(index)
        if entry is None:
            entry = self._infos[(index * self._step + self._first) % self._size].name
        elif isinstance(entry, Record):
            return entry
        rows = self._rows
        return (rows.removed and rows.removed.get(entry)) or rows.get(entry)

    def __setitem__(self, index: Any, record: Any) -> None:
        # Store the name if possible, so that this list does not keep the copy alive.
        name = record.info.name
        held = self._rows.is_original(name) and self._rows.get(name) is record
        self._moved[self._position(index)] = name if held else record

    def __delitem__(self, index: Any) -> None:
        if self._position(index) != self._length - 1:
            raise IndexError("only the last entry can be removed")
        self._moved.pop(self._length - 1, None)
        self._length -= 1

    def insert(self, index: int, record: Record) -> None:
        """Add at the end, which is all that the core does."""
        if index != self._length:
            raise IndexError("entries are added at the end only")
        self._length += 1
        self[index] = record

    def pop(self, index: int = -1) -> Record:
        """Remove the last entry."""
        record: Record = self[index]
        del self[index]
        return record

    def leave_out(self, info: NodeInfo) -> None:
        """Remove a member. No entry may have moved yet."""
        position = self._infos.index(info)
        index = (position - self._first) * pow(self._step, -1, self._size) % self._size
        self[index] = self[-1]
        self.pop()


class Overlays(NamedTuple):
    """Some of the containers that `share` has given to a node."""

    records: SharedRows[Record]
    members: SharedRows[SerfMember]
    gossip_targets: SharedOrder


def share(node: Node, roster: Roster, rng: Random, bases: Iterator[list[NodeInfo]]) -> Overlays:
    """Turn a lone node into a converged member of the roster's pool.

    The node must be in the roster. It keeps its own record and registry entry. Each of its
    `SharedOrder` lists is derived from the next of `bases`, which list the roster in any order.
    """
    for queue in node.membership.dissemination.queues:
        queue.prune(0, node.local_time)
    membership, table, own = node.membership, node.membership.table, node.membership.own
    size, name = len(roster.infos), own.info.name
    rows = SharedRows(roster.index, roster.records, _copied)
    rows[name] = own
    members = SharedRows(roster.index, roster.members, _copied_member)
    registered = node.members.get(name)
    assert registered is not None  # noqa: S101 - a node knows itself from its start
    registered.status_ltime = JOIN_LTIME
    members[name] = registered
    # These containers are private because only the simulator replaces them.
    table._by_name = cast("dict[str, Record]", rows)  # noqa: SLF001
    table._pool = cast("list[Record]", SharedOrder(rows, next(bases), rng))  # noqa: SLF001
    table._probe_order = cast(  # noqa: SLF001
        "list[Record]", SharedOrder(rows, next(bases), rng)
    )
    table.alive = size
    ring = membership.dissemination.ring
    targets = SharedOrder(rows, next(bases), rng)
    ring._ring = cast("list[Record]", targets)  # noqa: SLF001
    node.members._members = cast("dict[str, SerfMember]", members)  # noqa: SLF001
    node.members.counts[MemberStatus.ALIVE] = size
    node.member_clock.witness(JOIN_LTIME)
    node.past.begin_at(1)
    membership.dissemination.resize(nodes=size, members=size)
    return Overlays(rows, members, targets)
