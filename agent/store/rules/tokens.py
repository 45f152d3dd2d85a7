"""Rules for storing ACL tokens. What a token permits is decided in `agent.acl`."""

from __future__ import annotations

from operator import itemgetter
from typing import TYPE_CHECKING

from agent.store.changes import TokenRemoved
from agent.store.rows import body_of, token_from
from agent.store.writes import ConflictError, PutToken

if TYPE_CHECKING:
    from agent.store.rules.draft import Draft

__all__ = ["delete", "put"]

_ONE = "SELECT body, create_index, modify_index FROM tokens WHERE id = ?"


def put(draft: Draft, write: PutToken) -> None:
    """Create or replace a token. The first management token closes the bootstrap for good.

    Raises:
        ConflictError: the write is a bootstrap, and that is closed.
    """
    closed_at = draft.find(itemgetter(0), "SELECT write FROM acl_bootstrap")
    if write.bootstrap and closed_at:
        raise ConflictError(f"ACL bootstrap no longer allowed (reset index: {closed_at})")
    token = draft.record(write.token, draft.find(token_from, _ONE, write.token.id))
    if token is None:
        return
    row = (token.id, body_of(token), token.create_index, token.modify_index)
    draft.db.execute("INSERT OR REPLACE INTO tokens VALUES (?, ?, ?, ?)", row)
    if token.management and not closed_at:
        draft.db.execute("INSERT INTO acl_bootstrap VALUES (?)", (draft.index,))


def delete(draft: Draft, token_id: str) -> None:
    """Destroy a token, if it exists."""
    if draft.db.execute("DELETE FROM tokens WHERE id = ?", (token_id,)).rowcount:
        draft.changes.append(TokenRemoved(token_id))
