"""What the roster and its questions need from a `gossip.Cluster`."""

from typing import Protocol
lazy from collections.abc import Mapping, Sequence

lazy from gossip.calls.queries import QueryReplies
lazy from gossip.config import Config
lazy from gossip.events import Member
lazy from gossip.internals import Internals
lazy from gossip.swim.evidence import Change

__all__ = ["Pool"]


class Pool(Protocol):
    """One member's view of its pool, and its queries. `gossip.Cluster` has the full descriptions."""

    config: "Config"
    internals: "Internals"

    def members(self) -> list[Member]:
        """Return the listed members."""

    def member(self, name: str) -> Member | None:
        """Return a listed member, or None."""

    def last_changes(self) -> Mapping[str, Change]:
        """Return each listed member's last change of status."""

    def leave_announced(self, name: str) -> bool:
        """Whether the pool recently said that an unlisted member left."""

    def gives_receipts(self, name: str) -> bool:
        """Whether a listed member can say what became of an event."""

    def is_our_kind(self, name: str) -> bool:
        """Whether a listed member runs this software."""

    def gossip_keys(self) -> tuple[bytes, ...]:
        """Return this member's keys, primary first."""

    def query(
        self,
        name: str,
        payload: bytes,
        *,
        nodes: Sequence[str] = (),
        relay_factor: int = 0,
        timeout: float | None = None,
    ) -> QueryReplies:
        """Send a query to these members, or to all if there are none."""
