"""A write in progress: its database transaction, its index and its changes so far."""

import sys
from dataclasses import dataclass, field, replace
from typing import Any
lazy import sqlite3
lazy from collections.abc import Callable

from agent.model.entries import CheckEntry, NodeEntry, ServiceEntry, TokenEntry
from agent.store.tables import execute
lazy from agent.store.changes import Change

__all__ = ["Draft"]


@dataclass(slots=True)
class Draft:
    """One uncommitted write.

    Attributes:
        db: has an open transaction, which the engine ends.
        index: the write gets this index if it changes anything.
        changes: in the order in which they were made.
        room: ending sessions free no more locks once it is negative. An engine that limits it must
            not commit all changes of such a draft. See `agent.store.rules.keys.free_locks`.
    """

    db: "sqlite3.Connection"
    index: int
    changes: list[Change] = field(default_factory=list)
    room: int = sys.maxsize

    def find[T](self, decode: Callable[[Any], T], query: str, *values: str) -> T | None:
        """Return the first row of a query, decoded, or None."""
        row = self.db.execute(query, values).fetchone()
        return None if row is None else decode(row)

    def make(self, change: Change) -> None:
        """Write a change to the tables, and record it if it had an effect."""
        if execute(self.db, change):
            self.changes.append(change)

    def record[E: (NodeEntry, ServiceEntry, CheckEntry, TokenEntry)](
        self, entry: E, old: E | None
    ) -> E | None:
        """Store an entry and return it with its indexes; None if it equals `old`."""
        if old is not None:
            entry = replace(entry, create_index=old.create_index, modify_index=old.modify_index)
            if entry == old:
                return None
        created = self.index if old is None else old.create_index
        entry = replace(entry, create_index=created, modify_index=self.index)
        self.make(entry)
        return entry
