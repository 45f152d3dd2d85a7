"""What the store needs from an engine. `agent.store.embedded` and `agent.store.etcd` provide it."""

from dataclasses import dataclass
from typing import Protocol
lazy import asyncio
lazy from collections.abc import Sequence

from agent.model.entries import DiskError, StoreError
from gossip.errors import GossipError
lazy from agent.store.changes import Change
lazy from agent.store.mirror import Mirror
lazy from agent.store.watch import Topic
lazy from agent.store.writes import Result, Write

__all__ = ["Committed", "Engine", "NoLeaderError", "Outcome", "Pending", "UncertainError"]


class NoLeaderError(GossipError):
    """The engine is unreachable or has no quorum; nothing was changed."""

    def __init__(self) -> None:
        super().__init__("No cluster leader")


class UncertainError(GossipError):
    """A write was sent, but its outcome could not be learned in time."""

    def __init__(self) -> None:
        super().__init__("No cluster leader: the write may or may not have been applied")


@dataclass(slots=True)
class Committed:
    """The effect of a write.

    Attributes:
        index: of the last write that changed anything, this one included.
        changes: in order; empty if the store already was as requested.
        results: the entries that a key operation or a transaction returns.
    """

    index: int
    changes: "Sequence[Change]"
    results: "Sequence[Result]"


type Outcome = Committed | StoreError


@dataclass(slots=True)
class Pending:
    """A queued write.

    Attributes:
        done: its caller waits for this.
        term: for a decision of the leader, the term in which it was made. It is void in any other.
        failure: set if the engine could not store it.
    """

    write: "Write"
    done: "asyncio.Future[Committed]"
    term: int | None = None
    failure: GossipError | None = None

    def settle(self, outcome: Committed | GossipError) -> None:
        """Answer the caller, unless it has stopped waiting."""
        if isinstance(outcome, DiskError | NoLeaderError | UncertainError):
            self.failure = outcome
        if self.done.done():
            return
        if isinstance(outcome, Committed):
            self.done.set_result(outcome)
        else:
            self.done.set_exception(outcome)


class Engine(Protocol):
    """Stores writes durably, in one order, and feeds every committed change to a mirror."""

    @property
    def term(self) -> int:
        """Identifies this server's leadership; 0 unless it certainly leads now."""

    async def open(self, mirror: Mirror) -> None:
        """Start to feed a mirror. Raises `ConfigError` if the storage can never be used."""

    async def commit(self, batch: Sequence[Pending]) -> None:
        """Apply writes in order, and settle each one after the mirror has its changes."""

    async def probe(self) -> None:
        """Write something that no reader sees. Raises `GossipError` if that fails."""

    async def confirm(self, *, consistent: bool) -> None:
        """Wait until the mirror has the writes that other servers have acknowledged.

        Unless `consistent` is set, the leader trusts its mirror. Raises `NoLeaderError`.
        """

    async def settle(self, topic: Topic) -> None:
        """Wait for a write to a topic that other servers may show before this one does."""

    def contact(self) -> tuple[bool, float]:
        """Return whether a leader is known, and how many seconds the mirror may be behind."""

    def stats(self) -> dict[str, int]:
        """Return counters for ``/v1/agent/self``."""

    async def close(self, *, is_stuck: bool) -> None:
        """Release everything. `is_stuck` means that the last `commit` never returned."""
