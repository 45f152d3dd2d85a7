"""What a member stores beside its retained events. It does no I/O."""

from typing import NamedTuple

__all__ = ["Home", "Lifted"]


class Lifted(NamedTuple):
    """An event, and its Lamport time before it was lifted."""

    id: str
    ltime: int


class Home(NamedTuple):
    """The first line of the file.

    Attributes:
        pool: the ID of the table's history; see `gossip.retained.histories`.
        peers: empty if this member was always alone. The numbers mean nothing.
        seen_at: a Unix time at which this member still ran. After a clean stop, that of the stop.
        lifted: the events that were lifted while this member held them.
    """

    pool: int = 0
    peers: tuple[int, ...] = ()
    seen_at: float = 0.0
    lifted: tuple[Lifted, ...] = ()

    def with_company(self) -> Home:
        """Return the record of a member that has known another. Any number in `peers` says so."""
        return self._replace(peers=self.peers or (1,))
