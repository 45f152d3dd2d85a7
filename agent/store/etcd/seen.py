"""What a server remembers of etcd's store. A server on a file reads it too, without etcd's client."""

from dataclasses import dataclass, field

__all__ = ["NOTHING_SEEN", "Seen"]


@dataclass(slots=True, frozen=True)
class Seen:
    """What a server has seen in etcd.

    Attributes:
        revision: etcd's, or 0 if the server has seen no store. Other programs raise it too, so it
            takes no part in comparisons of two `Seen`.
        index: of the last write.
        identity: see `Snapshot.identity`. None if only the revision is known.
        is_unused: the store had nothing that its agents would not write again.
        writers: `Head.writers` at that write.
    """

    revision: int = field(default=0, compare=False)
    index: int = 0
    identity: str | None = None
    is_unused: bool = False
    writers: dict[str, str] = field(default_factory=dict)


NOTHING_SEEN = Seen()
