"""Dispatches each kind of write to its rules."""

lazy from collections.abc import Sequence

from agent.model.entries import Deregistration, Registration
from agent.store.changes import LockDelayEnded, SessionRenewed, TokenRemoved
from agent.store.rules import keys, sessions, tokens, txn
from agent.store.rules.catalog import CatalogRules
from agent.store.writes import (
    CreateSession,
    DeleteToken,
    EndLockDelay,
    EndSessions,
    KeyOperation,
    PutToken,
    RenewSession,
    Result,
    Txn,
    Write,
)
lazy from agent.store.rules.draft import Draft

__all__ = ["apply"]


def apply(draft: Draft, write: Write) -> Sequence[Result]:  # noqa: C901 - one case per kind
    """Make the changes of a write. Only key operations and transactions have results.

    Raises:
        StoreError: the write is rejected; the caller rolls back.
    """
    match write:
        case KeyOperation():
            return keys.apply(draft, write)
        case Txn():
            return txn.apply(draft, write)
        case Registration(keep_sessions=True):
            CatalogRules(draft).apply(write)
        case Registration() | Deregistration():
            with sessions.following_catalog(draft):
                CatalogRules(draft).apply(write)
        case CreateSession():
            sessions.create(draft, write.session)
        case RenewSession():
            draft.make(SessionRenewed(write.id))
        case EndSessions():
            for session in write.ids:
                sessions.end(draft, session)
        case EndLockDelay():
            draft.make(LockDelayEnded(write.session))
        case PutToken():
            tokens.put(draft, write)
        case DeleteToken():
            draft.make(TokenRemoved(write.id))
    return ()
