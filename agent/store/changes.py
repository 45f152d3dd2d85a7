"""What a committed write changed. Mirrors and timers are updated from these values alone."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeAlias

from agent.store.entries import Entry, KeyEntry, SessionEntry, TokenEntry

__all__ = ["Change", "KeysRemoved", "LockDelay", "Removed", "SessionEnded", "TokenRemoved"]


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
    """The keys that an ended session held cannot be locked for `seconds`."""

    session: str
    seconds: float


@dataclass(slots=True, frozen=True, repr=False)
class TokenRemoved:
    """An ACL token was destroyed."""

    id: str


Change: TypeAlias = (
    Entry
    | Removed
    | KeyEntry
    | KeysRemoved
    | SessionEntry
    | SessionEnded
    | LockDelay
    | TokenEntry
    | TokenRemoved
)
"""An entry means that it was created or replaced."""
