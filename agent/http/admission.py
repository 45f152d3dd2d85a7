"""Which clients an agent with ``http_tokens`` admits, and to which routes.

The rules of an admitted token are then checked by `agent.http.access`, like those of any other.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING

from agent.acl.rights import AclError
from agent.http.access import OPEN
from agent.http.endpoint import Forwards
from agent.http.query import token_of
from agent.logs.lines import Value
from agent.model.entries import DENIED

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from agent.acl.own_tokens import Lease
    from agent.http.endpoint import Call, Route
    from agent.http.guard import Caller

__all__ = ["NOT_FORWARDED", "admit", "record_firing", "record_token"]

log = logging.getLogger(__name__)

PUBLIC = frozenset({"/v1/status/leader", "/ui/"})
"""Probes have no token, and a browser has none until the web UI's files have asked for it."""
FOR_ANY_TOKEN = frozenset({"/v1/openapi.json"})
"""No rule can name these routes, and they tell nothing about the pool."""
_ANSWERED_HERE = frozenset({Forwards.NEVER, Forwards.DATACENTER, Forwards.LEADER_IF_ANY})

NEEDS_TOKEN = f"{DENIED}: a client on another machine, or behind a proxy, needs one of http_tokens"
NEEDS_HTTPS = (
    f"{DENIED}: a token from another machine counts only over HTTPS."
    " This one was sent unencrypted, so replace it"
)
NOT_FORWARDED = f"{DENIED}: http_tokens open nothing that needs a server or another datacenter"
NO_RULE = f"{DENIED}: no rule of http_tokens can open this route"


def admit(route: Route, call: Call, caller: Caller) -> None:
    """Set `Call.own_token` if the client needs or sends a token, or raise `AclError`."""
    secret = token_of(call.parameters, call.headers)
    is_local = caller.on_this_machine
    if is_local and not secret:
        return
    if route.path not in PUBLIC:
        if not secret:
            raise AclError(NEEDS_TOKEN)
        if not (is_local or caller.over_tls):  # first, so that plain HTTP confirms no guess
            raise AclError(NEEDS_HTTPS)
        call.own_token = call.agent.own_tokens.find(secret)
        call.read_body = partial(_read_body, call.own_token.lease, call.read_body)
        if route.access is OPEN and route.path not in FOR_ANY_TOKEN:
            raise AclError(NO_RULE)
    is_elsewhere = not set(call.all("dc")) <= {"", call.agent.config.datacenter}
    if is_elsewhere or route.forwards not in _ANSWERED_HERE:
        raise AclError(NOT_FORWARDED)


async def _read_body(lease: Lease, read: Callable[[int], Awaitable[bytes]], limit: int) -> bytes:
    """Keep a slow upload from taking effect after its token is revoked."""
    async with lease.held():
        return await read(limit)


def record_firing(call: Call, ident: str, step: str = "") -> None:
    """Name the token that has fired the event in the path, in the log and the history."""
    record_token(call, f"rollout step taken step={step}" if step else "event fired", ident)


def record_token(call: Call, what: str, ident: str, event: str = "") -> None:
    """Like `record_firing`, for any action on that event or on `event`. `what` begins the log line."""
    if call.own_token is None:
        return
    event = event or call.rest
    name = call.own_token.definition.name
    log.info("%s name=%s id=%s token_name=%s", what, Value(event), ident, name)
    call.monitor.incidents.ledger.mark(event, token=name)
