"""The writes that `Store.write` accepts, in the nouns of the HTTP API."""

from dataclasses import dataclass

from agent.model.entries import CatalogWrite, Entry, KeyEntry, SessionEntry, StoreError, TokenEntry

__all__ = [
    "KEY_WRITES",
    "CatalogOperation",
    "ConflictError",
    "CreateSession",
    "DeleteToken",
    "EndLockDelay",
    "EndSessions",
    "KeyOperation",
    "Operation",
    "PutToken",
    "RenewSession",
    "Result",
    "Txn",
    "TxnError",
    "Write",
]

KEY_WRITES = frozenset({"set", "cas", "lock", "unlock", "delete", "delete-cas", "delete-tree"})
"""The verbs of `KeyOperation` that change keys."""


class ConflictError(StoreError):
    """The condition of a write is not met, such as its index or the lock that it expects."""


class TxnError(StoreError):
    """A transaction was rolled back.

    Attributes:
        failures: the reason for each failed operation, by its position.
    """

    def __init__(self, failures: dict[int, str]) -> None:
        super().__init__("; ".join(failures.values()))
        self.failures = failures


@dataclass(slots=True)
class KeyOperation:
    """One operation on a key or prefix.

    Attributes:
        verb: as in ``/v1/txn``, for example ``set``, ``cas`` or ``lock``.
        index: the modify index that ``cas``, ``delete-cas`` and ``check-index`` expect.
        session: used by ``lock``, ``unlock`` and ``check-session``.
    """

    verb: str
    key: str
    value: bytes = b""
    flags: int = 0
    index: int = 0
    session: str = ""

    @property
    def writes(self) -> bool:
        """Whether the operation can change anything."""
        return self.verb in KEY_WRITES


@dataclass(slots=True, frozen=True)
class CatalogOperation:
    """One operation of a transaction on a node, service or check.

    Attributes:
        verb: ``get``, ``set``, ``cas``, ``delete`` or ``delete-cas``.
        index: the modify index that ``cas`` and ``delete-cas`` expect.
    """

    verb: str
    entry: Entry
    index: int = 0

    @property
    def writes(self) -> bool:
        """Whether the operation can change anything."""
        return self.verb != "get"


type Operation = KeyOperation | CatalogOperation
type Result = KeyEntry | Entry


@dataclass(slots=True, frozen=True)
class Txn:
    """Operations that are applied in order at one index, all or none."""

    operations: tuple[Operation, ...]


@dataclass(slots=True, frozen=True)
class CreateSession:
    """Create a session. Its node and checks must exist, and no check may be critical."""

    session: SessionEntry


@dataclass(slots=True, frozen=True)
class RenewSession:
    """Notify the leader of a renewal. An unknown ID is skipped."""

    id: str


@dataclass(slots=True, frozen=True)
class EndSessions:
    """End sessions and free their locks. Unknown IDs are skipped."""

    ids: tuple[str, ...]


@dataclass(slots=True, frozen=True)
class EndLockDelay:
    """Allow the keys of an ended session to be locked again."""

    session: str


@dataclass(slots=True, frozen=True)
class PutToken:
    """Create or replace an ACL token; with `bootstrap`, only if no management token ever existed."""

    token: TokenEntry
    bootstrap: bool = False


@dataclass(slots=True, frozen=True, repr=False)
class DeleteToken:
    """Destroy an ACL token, if it exists."""

    id: str


type Write = (
    CatalogWrite
    | KeyOperation
    | Txn
    | CreateSession
    | RenewSession
    | EndSessions
    | EndLockDelay
    | PutToken
    | DeleteToken
)
