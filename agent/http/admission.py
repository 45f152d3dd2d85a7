"""Which clients an agent admits: with ``http_tokens`` to each route, and always to the gossip keys.

The rules of an admitted token are then checked by `agent.http.access`, like those of any other.

An unknown token is refused on loopback too. A reload ends a client's streams and blocking queries
if it revokes the token, changes its rules, or starts to require one. ``trust_local: false`` needs
``http_tokens``, even an empty list. Removing both does not open a running agent, but ``trust_local:
true`` and a reload admit local clients again.
"""

import logging
from functools import partial
lazy from collections.abc import Awaitable, Callable

from agent.acl.key_access import check_key_access
from agent.acl.rights import ANONYMOUS, AclError
from agent.http.access import OPEN
from agent.http.endpoint import Forwards
from agent.http.query import token_of
from agent.logs.lines import Value
from agent.model.entries import DENIED
from agent.model.registrant import Registrant
from agent.secrets.credentials import digest
lazy from agent.acl.own_tokens import Lease
lazy from agent.http.endpoint import Call, Route
lazy from agent.http.guard import Caller, Guard

__all__ = [
    "NOT_FORWARDED",
    "admit",
    "admit_to_keys",
    "is_public",
    "lease_of",
    "read_body_under",
    "record_firing",
    "record_token",
    "registrant_of",
]

log = logging.getLogger(__name__)

PUBLIC = frozenset({"/v1/agent/ready", "/v1/status/leader", "/ui/"})
"""Probes have no token, and a browser has none until the web UI's files have asked for it."""
FOR_ANY_TOKEN = frozenset({"/v1/openapi.json"})
"""No rule can name these routes, and they tell nothing about the pool."""
_ANSWERED_HERE = frozenset({Forwards.NEVER, Forwards.DATACENTER, Forwards.LEADER_IF_ANY})

NEEDS_TOKEN = f"{DENIED}: a client on another machine, or behind a proxy, needs one of http_tokens"
_SOCKET = (
    "the agent's socket: use sudo if the agent is the service gossip-agent, or else"
    " -http-addr=unix:// followed by the path of http.sock in its data directory"
)
NEEDS_TOKEN_OR_SOCKET = f"{DENIED}: every client needs one of http_tokens, except on {_SOCKET}"
NEEDS_HTTPS = (
    f"{DENIED}: a token from another machine counts only over HTTPS, or through a proxy on the"
    " agent's machine if http_config.trust_local is false."
    " If this one crossed a network unencrypted, replace it"
)
_CLOSED = (
    f"{DENIED}: none of http_tokens opens {{}}. Ask on the agent's machine without a token,"
    f" and if http_config.trust_local is false, on {_SOCKET}"
)
NOT_FORWARDED = _CLOSED.format("what needs a server or another datacenter")
NO_KEYRING = _CLOSED.format("the keyring, because a gossip key allows more than any token")
NO_RULE = _CLOSED.format("this route, because no rule can name it")
USE_SUDO = (
    "Run the command with sudo or as the agent's user, on its machine and without a proxy."
    " sudo drops CONSUL_HTTP_ADDR and similar variables, so use flags such as -http-addr instead"
)
USE_ACL = "Send a management token, or a token that has a rule for keyring"


def is_public(route: Route) -> bool:
    """Whether every client may use a route. The variant of a public one has its own access."""
    return route.path in PUBLIC and route.access is OPEN


def admit(route: Route, call: Call, caller: Caller) -> None:
    """Set `Call.own_token` if the client needs or sends a token, or raise `AclError`."""
    secret = token_of(call.parameters, call.headers)
    inherited = _inherited_token(caller)
    if caller.on_this_machine and not secret and not inherited:
        return
    closed = _why_closed(route, call)
    if not is_public(route):
        # This may be a local user or a proxy. Either way, the last hop has crossed no network.
        is_untrusted_local = not caller.trust_local and caller.connects_locally
        if not secret and not inherited:
            raise AclError(closed or (NEEDS_TOKEN_OR_SOCKET if is_untrusted_local else NEEDS_TOKEN))
        if not (caller.over_tls or is_untrusted_local or caller.has_trusted_sender):
            raise AclError(NEEDS_HTTPS)  # first, so that plain HTTP confirms no guess
        tokens = call.agent.own_tokens
        call.own_token = tokens.find(secret) if secret else tokens.named(inherited)
        read_body_under(call.own_token.lease, call)
    if closed:
        raise AclError(closed)


async def admit_to_keys(call: Call, caller: Caller, guard: Guard) -> None:
    """Raise `AclError` unless a client that may write may also use the gossip keys."""
    is_listed = caller.remote is not None and guard.lists_address(caller.remote)
    check_key_access(
        caller.transport,
        is_check=caller.is_check,
        is_authorized=is_listed or await _has_keyring_token(call),
        advice=USE_ACL if call.agent.config.acl_datacenter else USE_SUDO,
    )


async def _has_keyring_token(call: Call) -> bool:
    """Whether the client has sent an ACL token that was made for the keys.

    Any local user gets the rights of ``acl_token``, of the anonymous token and of a policy
    ``allow``, so those prove nothing. `agent.http.access` later checks what the token's rule allows.
    """
    if not call.agent.config.acl_datacenter or call.given_token in {"", ANONYMOUS}:
        return False
    rights = await call.agent.acl.rights(call.given_token)
    return rights.management or rights.has_rule_for("keyring")


def _inherited_token(caller: Caller) -> str:
    """Return the name of the token that registered the calling check, or "".

    Anybody can send a name, so it counts only from a sender that has all rights without it.
    """
    registrant = caller.registrant
    return registrant.token if registrant and caller.has_trusted_sender else ""


def registrant_of(call: Call) -> Registrant | None:
    """Return the limits for the checks that a request registers, or None if there are none."""
    caller = call.caller
    address = ""
    if caller is not None:
        address = caller.registered_from if caller.has_trusted_sender else caller.address
    if call.own_token is None:
        return Registrant(address) if address else None
    token = call.own_token.definition
    return Registrant(address, token.name, digest(token.secret).hex())


def _why_closed(route: Route, call: Call) -> str:
    """Return why no token can allow a request, or "" if one can."""
    if route.path == "/v1/operator/keyring":
        return NO_KEYRING
    if route.access is OPEN and route.path not in PUBLIC | FOR_ANY_TOKEN:
        return NO_RULE
    is_elsewhere = not set(call.all("dc")) <= {"", call.agent.config.datacenter}
    return NOT_FORWARDED if is_elsewhere or route.forwards not in _ANSWERED_HERE else ""


def lease_of(call: Call, caller: Caller | None) -> Lease | None:
    """Return the lease of an admitted client, or None if no reload can take its access away."""
    if call.own_token is not None:
        return call.own_token.lease
    if caller is None:
        return None
    if not caller.on_this_machine:
        return call.agent.own_tokens.tokenless
    return None if caller.remote is None else call.agent.own_tokens.local


def read_body_under(lease: Lease, call: Call) -> None:
    """Keep a slow upload from taking effect after its lease is revoked."""
    call.read_body = partial(_read_body, lease, call.read_body)


async def _read_body(lease: Lease, read: Callable[[int], Awaitable[bytes]], limit: int) -> bytes:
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
