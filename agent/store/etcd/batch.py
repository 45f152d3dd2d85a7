"""Runs queued writes through the rules, to find the transaction that commits them.

The rules work on the replica's SQLite copy, which is rolled back afterwards. Only what etcd has
committed changes that copy for good.
"""

lazy import sqlite3
lazy from collections.abc import Sequence

from agent.model.entries import Deregistration, DiskError, KeyEntry, StoreError
from agent.store import sqlite
from agent.store.changes import KeysRemoved, LockDelay, SessionEnded
from agent.store.engine import Committed, Outcome, Pending
from agent.store.etcd.client import LARGE
from agent.store.etcd.transaction import MAX_BYTES, Transaction
from agent.store.writes import Txn
lazy from agent.store.changes import Change
lazy from agent.store.etcd.replica import Replica
lazy from agent.store.watch import Topic

__all__ = ["Batch"]

ROOM = MAX_BYTES // 3
"""Freed locks beyond this `Draft.room` never fit, because `Transaction.add` counts each key thrice.

The rules stop there. Otherwise every step of `Batch._shrink` would go through all remaining locks.
"""
MANY_ROWS = 256
"""etcd needs about 5 ms for the events of this many records, more than for a new watch with TLS."""


class Batch:
    """As many of the queued writes as fit into one transaction.

    Attributes:
        outcomes: of the first writes. They hold only if the replica's head is still etcd's.
        index: after these writes.
        is_fenced: some of them are decisions of the leader in `term`.
    """

    def __init__(self, queue: Sequence[Pending], replica: Replica, root: bytes, term: int) -> None:
        self.transaction = Transaction(root, replica.mirror.keys.get)
        self.outcomes: list[Outcome] = []
        self.index = replica.head.index
        self.is_fenced = False
        self._db = replica.db
        self._size = _size(self._db)
        rows_before = self._db.total_changes
        self._db.execute("BEGIN")
        try:
            for pending in queue:
                if pending.term is not None and (
                    pending.done.done() or not 0 < term == pending.term
                ):
                    self.outcomes.append(StoreError("this server no longer leads"))
                elif not self._add(pending):
                    break
        finally:
            self._db.execute("ROLLBACK")
        self._rows = self._db.total_changes - rows_before

    @property
    def is_large(self) -> bool:
        """Whether the events of the transaction cost more than a new watch.

        The rows that changed in SQLite stand for the records, since one range can delete any number.
        """
        return self.transaction.size > LARGE or self._rows >= MANY_ROWS

    def affects(self, topic: Topic) -> bool:
        """Whether the batch may change a topic. Only keys are told apart."""
        is_key = topic.kind in {"key", "prefix"}
        for outcome in self.outcomes:
            for change in outcome.changes if isinstance(outcome, Committed) else ():
                if not isinstance(change, KeyEntry | KeysRemoved):
                    if not is_key:
                        return True
                elif is_key and (
                    change.key.startswith(topic.name) or topic.name.startswith(change.key)
                ):
                    return True
        return not self.outcomes

    def _add(self, pending: Pending) -> bool:
        """Return False if the batch has to end, because the copy has changes that are left out."""
        self.is_fenced |= pending.term is not None
        outcome = sqlite.attempt(self._db, pending.write, self.index, ROOM)
        if isinstance(outcome, Committed):
            if (
                self._size > sqlite.MAX_BYTES
                and pending.term is None
                and _size(self._db) > self._size
            ):
                self.outcomes.append(
                    DiskError(f"the store is full: it exceeds {sqlite.MAX_BYTES} bytes")
                )
                return False
            if not self.transaction.add(outcome.changes):
                if not self.transaction:
                    self._shrink(pending, outcome)
                return False
            self.index = outcome.index
        self.outcomes.append(outcome)
        return True

    def _shrink(self, pending: Pending, outcome: Committed) -> None:
        """Handle a write that is too large on its own.

        Sessions must be able to end however many locks they hold. So some of the locks are freed
        first, and the write stays queued. The checks of a deregistered service go in steps too, after
        their sessions. Any other write is rejected.
        """
        ending = LockDelay | KeyEntry | KeysRemoved | SessionEnded
        steps: list[Change] = [change for change in outcome.changes if isinstance(change, ending)]
        rest = [change for change in outcome.changes if not isinstance(change, ending)]
        if isinstance(pending.write, Deregistration):
            steps += rest
        elif isinstance(pending.write, Txn) or not Transaction(self.transaction.root).add(rest):
            steps = []
        for change in steps:
            if not self.transaction.add([change]):
                break
        if self.transaction:
            self.index = outcome.index
        else:
            self.outcomes.append(
                StoreError(f"the write changes more than the limit of {MAX_BYTES} bytes")
            )


def _size(db: sqlite3.Connection) -> int:
    (pages,), (free,) = (
        db.execute("PRAGMA page_count").fetchone(),
        db.execute("PRAGMA freelist_count").fetchone(),
    )
    return int(pages - free) * sqlite.PAGE
