"""The mirror of the ACL tokens."""

from __future__ import annotations

from typing import TYPE_CHECKING

from agent.secrets.credentials import digest

if TYPE_CHECKING:
    from agent.model.entries import TokenEntry

__all__ = ["MASTER_NAME", "Tokens"]

MASTER_NAME = "Master Token"
"""The name of the token that a server creates for ``acl_master_token``."""


class Tokens:
    """All tokens. They are indexed by digest, so the duration of a lookup reveals nothing about an ID."""

    def __init__(self) -> None:
        self._entries: dict[bytes, TokenEntry] = {}
        self._modify_indexes: frozenset[int] | None = None

    def __len__(self) -> int:
        return len(self._entries)

    def get(self, token_id: str) -> TokenEntry | None:
        """Return one token, or None."""
        return self._entries.get(digest(token_id))

    def all(self) -> list[TokenEntry]:
        """Return every token, sorted by ID."""
        return sorted(self._entries.values(), key=lambda token: token.id)

    def modify_indexes(self) -> frozenset[int]:
        """Return the modify index of every token. Each agent asks for them, so they are cached."""
        if self._modify_indexes is None:
            self._modify_indexes = frozenset(one.modify_index for one in self._entries.values())
        return self._modify_indexes

    def put(self, token: TokenEntry) -> None:
        """Add or replace a token."""
        self._entries[digest(token.id)] = token
        self._modify_indexes = None

    def remove(self, token_id: str) -> None:
        """Remove a token."""
        del self._entries[digest(token_id)]
        self._modify_indexes = None
