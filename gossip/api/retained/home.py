"""What a member stores beside its retained events. It does no I/O."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from gossip.api.retained.table import checksum_of
from gossip.swim.addresses.claims import ID_TAG

if TYPE_CHECKING:
    from gossip.api.insight import PoolInsight

__all__ = ["Home", "Lifted"]

MAX_PEERS = 1024


class Lifted(NamedTuple):
    """An event, and its Lamport time before it was lifted."""

    id: str
    ltime: int


class Home(NamedTuple):
    """The first line of the file.

    Attributes:
        pool: the ID of the table's history; see `gossip.api.retained.histories`.
        peers: a hash of each other member. It is empty if this one was always alone.
        seen_at: a Unix time at which this member still ran. After a clean stop, that of the stop.
        lifted: the events that were lifted while this member held them.
    """

    pool: int = 0
    peers: tuple[int, ...] = ()
    seen_at: float = 0.0
    lifted: tuple[Lifted, ...] = ()

    def with_hashes_of(self, cluster: PoolInsight) -> Home:
        """Return the record with any new peers."""
        current = sorted(
            checksum_of((one.name, one.tags.get(ID_TAG) or (one.addr, one.port)))
            for one in cluster.members()
            if one.name != cluster.config.name
        )
        new = sorted(set(current[:MAX_PEERS]) - set(self.peers))
        return self._replace(peers=(*new, *self.peers)[:MAX_PEERS])
