"""Decides whether the store in etcd has all the writes that a server has seen.

A server accepts no store that lacks them, because its replica may be the last copy. Only an operator
accepts such a loss, with ``gossip store restored`` or ``gossip store copy``. Both continue the indexes
from the clock, so far above `INDEX_GAP`, while a store that a server begins counts from 1.

Server A has seen the store X up to index 20, which the writer W wrote. It then finds in etcd:

    X at 25, W last at 20 or 22 the same store
    X at 25, W last at 8        another server has written 11 to 25 on a disk that ended at 10: refused
    X at 10                     an outdated disk: refused
    Y at 3, or at 25            a new server has begun Y on an emptied etcd: refused
    X or Y at 1798833752929400  a restore or a copy: accepted

A writer is one run of a server, and never continues a store that lacks its writes. So its last
transaction in `Head.writers` vouches for all that came before. Each transaction replaces the head
anyway, so this mark costs no request, and etcd always has it before a server can note it.

The head cannot tell once `MAX_WRITERS` others have written after W, or if W runs release 0.9.9. The
store is then accepted, unless a running server finds from its records that it `is_forked`.
"""

from enum import Enum, auto
lazy from collections.abc import Iterable, Mapping

from agent.model.entries import NodeEntry
from agent.store.catalog_file import INDEX_GAP
from agent.store.changes import BootstrapClosed, LockDelay
from agent.store.etcd.records import MAX_WRITERS, index_in, name_of
from agent.store.etcd.unused import is_unused
lazy from agent.store.etcd.records import Head, Record
lazy from agent.store.etcd.seen import Seen
lazy from agent.store.etcd.snapshot import Snapshot

__all__ = ["Found", "compare", "is_forked"]


class Found(Enum):
    """How the store in etcd relates to the one that was seen."""

    SAME = auto()
    """It continues that store, as far as its head can tell."""
    SUCCESSOR = auto()
    """It has rightly taken that store's place."""
    LOSS = auto()
    """It lacks writes, and nobody has accepted that."""


def compare(seen: Seen, known: Head, snapshot: Snapshot, head: Head) -> Found:
    """Judge a snapshot and its `head`. `known` is the replica's head from before it was read."""
    was_restored = head.index >= INDEX_GAP
    if seen.identity is None:
        went_back = snapshot.revision < seen.revision
        return Found.LOSS if went_back and not was_restored else Found.SUCCESSOR
    if head.contradicts(known):
        return Found.LOSS
    is_another = snapshot.identity != seen.identity
    if is_another and seen.is_unused and not is_unused(snapshot):
        return Found.SUCCESSOR  # this server began a store on an emptied etcd, whose disk is back
    if head.index < seen.index:
        return Found.LOSS
    if is_another:
        return Found.SUCCESSOR if was_restored else Found.LOSS
    # A copy by release 0.9.8 has no identity, and shows only in the leap of its index.
    if head.restored > seen.index or head.index - seen.index >= INDEX_GAP:
        return Found.SUCCESSOR
    if _lacks_last_write(seen, head):
        return Found.LOSS
    return Found.SAME if head.restored == known.restored else Found.SUCCESSOR


def _lacks_last_write(seen: Seen, head: Head) -> bool:
    """Whether the head's writers prove that it does not follow from the last write that was seen."""
    if not seen.writers:
        return False
    writer, mark = next(reversed(seen.writers.items()))
    if writer in head.writers:
        return head.writers[writer] != mark and _is_no_later(writer, head, seen)
    # The head drops a writer only when it is full, and only after all the earlier writers.
    is_full = len(head.writers) >= MAX_WRITERS
    return not is_full or any(_is_no_later(other, head, seen) for other in head.writers)


def _is_no_later(writer: str, head: Head, seen: Seen) -> bool:
    """Whether a writer's last transaction in the head cannot have come after those that were seen."""
    mark = head.writers[writer]
    index = index_in(mark)
    return mark == seen.writers.get(writer) or (index is not None and index <= seen.index)


def is_forked(own: Mapping[bytes, Record], index: int, later: Iterable[Record]) -> bool:
    """Whether `later` records prove that they do not follow from the `own` ones at `index`.

    A record that was created or last changed by then must be among the own ones, with that index.
    """
    for record in later:
        if isinstance(record, LockDelay | BootstrapClosed):  # these have no such indexes
            continue
        old = own.get(name_of(record))
        is_changed = getattr(old, "modify_index", None) != record.modify_index
        if is_changed and record.modify_index <= index:
            return True
        # A renamed node keeps its create index.
        is_new = getattr(old, "create_index", None) != record.create_index
        if is_new and record.create_index <= index and not isinstance(record, NodeEntry):
            return True
    return False
