"""The retained events that a member has brought from what may be another pool.

Only an adoption puts them into the table, so no member's word can make them leak. If the pool is the
same after all, or another member adopts them, they arrive like any entry and are dropped here.

They have a file of their own.

An event also needs no decision if the pool holds a later one with the same name and selector.
"""

from typing import NamedTuple
lazy from pathlib import Path

from gossip.retained.damage import check_encodable, check_listable
from gossip.system.record_file import WholeFile
lazy from gossip.retained.table import Table
lazy from gossip.wire.retained import RetainedEvent

__all__ = ["Aside"]


class Batch(NamedTuple):
    """What is left of one table that was set aside, and the ID of its history."""

    reason: str
    pool: int
    entries: "tuple[RetainedEvent, ...]"


class _Moves(NamedTuple):
    """How often the member has moved. Earlier runs count for `names`, or all if it `is_undone`."""

    number: int = 0
    names: tuple[str, ...] = ()
    is_undone: bool = False


class _Line(NamedTuple):
    """A line of the file. It has one of the two."""

    moves: _Moves | None = None
    batch: Batch | None = None


class _LoadedLine(_Line):
    """A line from the file. It raises `ValueError` if it is damaged."""

    __slots__ = ()

    def __init__(self, **_fields: object) -> None:
        if self.batch is not None:
            check_encodable(self.batch.reason)
            for entry in self.batch.entries:
                check_listable(entry)


class Aside:
    """What was taken out of one member's `table`. Without a `path`, it is kept in memory only.

    Attributes:
        batches: oldest first.
    """

    def __init__(self, table: Table, path: Path | None) -> None:
        self.batches: list[Batch] = []
        self.file: WholeFile[_Line] = WholeFile(path, _LoadedLine, self._lines)
        self._table = table
        self._moves = _Moves()

    async def open(self, *, stores_payloads: bool) -> None:
        """Load what earlier starts have set aside."""
        self.file.keeps_copy = stores_payloads
        await self.file.load(self._take_line)
        if self.batches and not stores_payloads:
            self.file.rewrite()

    @property
    def events(self) -> list[RetainedEvent]:
        """The events that are worth adopting, because the pool has no later one in their place."""
        return [one for batch in self.batches for one in batch.entries if self._is_wanted(one)]

    @property
    def reason(self) -> str:
        """Why `events` were set aside. Empty if there are none."""
        reasons = (one.reason for one in self.batches if any(map(self._is_wanted, one.entries)))
        return "; ".join(dict.fromkeys(reasons))

    @property
    def moves(self) -> int:
        """How often the handlers' runs were set aside too. Each run is stored with this number."""
        return self._moves.number

    def counts(self, name: str, moves: int) -> bool:
        """Whether a run that was stored with this number of `moves` belongs to the present pool."""
        return moves >= self.moves or self._moves.is_undone or name in self._moves.names

    def take_table(self, reason: str, pool: int, *, with_runs: bool) -> None:
        """Move all entries here. Repeating this after a kill adds none twice."""
        if with_runs:
            self._moves = _Moves(self.moves + 1)
        if entries := tuple(self._table.entries()):
            others = (batch for batch in self.batches if batch.entries != entries)
            self.batches = [*others, Batch(reason, pool, entries)]
        for entry in entries:
            self._table.remove((entry.name, entry.selector))
        self.file.rewrite()

    def drop_returned(self, pool: int) -> None:
        """Drop what the table, whose history is `pool`, has again. Its runs then count again."""
        for index, batch in enumerate(self.batches):
            returned = {one for one in batch.entries if self._has_returned(one, batch, pool)}
            if not returned:
                continue
            left = tuple(one for one in batch.entries if one not in returned)
            self.batches[index] = batch._replace(entries=left)
            if index == len(self.batches) - 1:  # the last runs were made in that pool
                names = sorted({*self._moves.names, *(one.name for one in returned)})
                self._moves = _Moves(self.moves, tuple(names), is_undone=not left)
            self.file.rewrite()

    def adopt_runs(self) -> None:
        """Let all earlier runs count again. `clear` stores that."""
        self._moves = _Moves(self.moves, is_undone=True)

    def clear(self) -> None:
        """Drop all entries."""
        if self.batches or self.moves:
            self.batches = []
            self.file.rewrite()

    def _has_returned(self, entry: RetainedEvent, batch: Batch, pool: int) -> bool:
        held = self._table.entry((entry.name, entry.selector))
        if held is None:
            return False
        return held.id == entry.id or (pool == batch.pool and held.rank > entry.rank)

    def _is_wanted(self, entry: RetainedEvent) -> bool:
        held = self._table.entry((entry.name, entry.selector))
        is_outdated = held is not None and (held.id == entry.id or held.fired_at > entry.fired_at)
        return not (entry.forgotten or is_outdated)

    def _take_line(self, line: _Line) -> None:
        self._moves = line.moves or self._moves
        if line.batch is not None:
            self.batches.append(line.batch)

    def _lines(self) -> list[_Line]:
        batches = self.batches if self.file.keeps_copy else ()
        return [_Line(moves=self._moves), *(_Line(batch=batch) for batch in batches)]
