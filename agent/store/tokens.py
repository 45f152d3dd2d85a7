"""The mirror of the ACL tokens."""

from collections import Counter

from agent.secrets.credentials import digest
lazy from agent.model.entries import TokenEntry

__all__ = ["MASTER_NAME", "Tokens"]

MASTER_NAME = "Master Token"
"""The name of the token that a server creates for ``acl_master_token``."""


class Tokens:
    """All tokens. They are indexed by digest, so the duration of a lookup reveals nothing about an ID."""

    def __init__(self) -> None:
        self._entries: dict[bytes, TokenEntry] = {}
        self._modify_indexes: Counter[int] = Counter()  # restored tokens may share one

    def __len__(self) -> int:
        return len(self._entries)

    def get(self, token_id: str) -> TokenEntry | None:
        """Return one token, or None."""
        return self._entries.get(digest(token_id))

    def all(self) -> list[TokenEntry]:
        """Return every token, sorted by ID."""
        return sorted(self._entries.values(), key=lambda token: token.id)

    def has_modify_index(self, index: int) -> bool:
        """Whether a token was last written at this index. Each agent asks that once per TTL."""
        return index in self._modify_indexes

    def put(self, token: TokenEntry) -> None:
        """Add or replace a token."""
        if self.get(token.id) is not None:
            self.remove(token.id)
        self._entries[digest(token.id)] = token
        self._modify_indexes[token.modify_index] += 1

    def remove(self, token_id: str) -> None:
        """Remove a token."""
        index = self._entries.pop(digest(token_id)).modify_index
        self._modify_indexes[index] -= 1
        if not self._modify_indexes[index]:
            del self._modify_indexes[index]
