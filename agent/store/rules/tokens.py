"""Rules for storing ACL tokens. What a token permits is decided in `agent.acl`."""

from operator import itemgetter

from agent.store.changes import BootstrapClosed
from agent.store.rows import token_from
from agent.store.writes import ConflictError, PutToken
lazy from agent.store.rules.draft import Draft

__all__ = ["put"]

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
    if token is not None and token.management and not closed_at:
        draft.make(BootstrapClosed(draft.index))
