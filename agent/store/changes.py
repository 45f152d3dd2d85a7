"""What a committed write changed. Mirrors and timers are updated from these values alone."""

from dataclasses import dataclass

from agent.model.entries import Entry, KeyEntry, SessionEntry, TokenEntry

__all__ = [
    "BootstrapClosed",
    "Change",
    "KeysRemoved",
    "LockDelay",
    "LockDelayEnded",
    "Removed",
    "SessionEnded",
    "SessionRenewed",
    "TokenRemoved",
]


@dataclass(slots=True, frozen=True)
class Removed:
    """A node, service or check was removed, with everything that belonged to it.

    Attributes:
        kind: class of the entry.
        node: folded node name.
        id: service or check ID; empty for a node.
    """

    kind: type[Entry]
    node: str
    id: str = ""


@dataclass(slots=True, frozen=True)
class KeysRemoved:
    """One key was deleted or, with `recurse`, every key with this prefix."""

    key: str
    recurse: bool = False


@dataclass(slots=True, frozen=True)
class SessionEnded:
    """A session ended. Changes to its keys are listed separately."""

    id: str


@dataclass(slots=True, frozen=True)
class LockDelay:
    """A key that an ended session held cannot be locked for `seconds`."""

    key: str
    session: str
    seconds: float


@dataclass(slots=True, frozen=True)
class LockDelayEnded:
    """The keys of an ended session can be locked again."""

    session: str


@dataclass(slots=True, frozen=True)
class SessionRenewed:
    """A session was renewed at a server that does not lead."""

    id: str


@dataclass(slots=True, frozen=True)
class BootstrapClosed:
    """The first management token was created at this index."""

    index: int


@dataclass(slots=True, frozen=True, repr=False)
class TokenRemoved:
    """An ACL token was destroyed."""

    id: str


type Change = (
    Entry
    | Removed
    | KeyEntry
    | KeysRemoved
    | SessionEntry
    | SessionEnded
    | SessionRenewed
    | LockDelay
    | LockDelayEnded
    | BootstrapClosed
    | TokenEntry
    | TokenRemoved
)
"""An entry means that it was created or replaced."""
