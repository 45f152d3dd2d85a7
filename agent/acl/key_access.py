"""Decides which clients may list and change the gossip keys, over HTTP and over Serf's RPC.

Loopback says nothing about who calls: any local user can connect, or run a proxy. The keys allow
more than any other request does, so they need more than the right to write. Installing a key is as
good as reading one, so all operations have the same rule. The first row that applies decides:

    the request comes from a check or a watch             refused
    the configuration or a secret authorizes the client   allowed
    it uses a Unix socket, which has the mode 0600        allowed
    the system cannot tell who owns a socket              allowed, with a warning at the start
    its socket belongs to root or to the agent's user     allowed
    anything else, also an owner that is unknown          refused

A check connects as the user of its agent. But any local user can register one, or redirect one
from an application, and read the response in its output. So every check and watch marks its
requests (`agent.model.registrant`), which lets the machine's other agents refuse them too. They
cannot speak Serf's RPC.
"""

import os
lazy import asyncio

from agent.acl.rights import AclError
from agent.config.addresses import UNIX
from agent.model.entries import DENIED
from agent.net.socket_owner import can_tell_owners, client_user, is_simulated
lazy from agent.config.schema import AgentConfig

__all__ = ["check_key_access", "start_warning"]

FROM_A_CHECK = f"{DENIED}: the gossip keys are closed to checks and watches"
_NOT_AN_OWNER = (
    f"{DENIED}: the gossip keys are closed to local users other than root and the agent's user,"
    " and {who}. {advice}"
)
_NO_OWNERS = (
    "this system cannot tell which user owns a connection, so every local user can read and change"
    " the gossip keys"
)
_DISTRUST_LOCAL = "set http_config.trust_local to false and http_tokens to [] or a list of tokens"
_DENY_BY_DEFAULT = "set acl_default_policy to deny"


def check_key_access(
    transport: asyncio.BaseTransport | None, *, is_check: bool, is_authorized: bool, advice: str
) -> None:
    """Raise `AclError` unless a client may use the gossip keys.

    Args:
        transport: the client's TCP connection; None on a Unix socket.
        is_check: the request has the mark of a check or a watch.
        is_authorized: the client has sent a secret that opens the keys, or its network is listed.
        advice: tells a refused user how to get access on this interface.
    """
    if is_check:
        raise AclError(FROM_A_CHECK)
    if is_authorized or transport is None or is_simulated(transport) or not can_tell_owners():
        return
    user = client_user(transport)
    if user in {0, os.geteuid()}:
        return
    who = (
        "this connection's user is unknown" if user is None else f"this connection is user {user}'s"
    )
    raise AclError(_NOT_AN_OWNER.format(who=who, advice=advice))


def start_warning(config: AgentConfig) -> str:
    """Return a warning if the keys are open because local users cannot be told apart, or ""."""
    if can_tell_owners():
        return ""
    remedies = []
    has_tcp = config.https_binds or any(not bind.startswith(UNIX) for bind in config.http_binds)
    needs_token = bool(config.acl_datacenter) and not config.acl_allows
    if has_tcp and config.http_config.trusts_local_tcp and not needs_token:
        remedies.append(_DENY_BY_DEFAULT if config.acl_datacenter else _DISTRUST_LOCAL)
    if isinstance(config.rpc_bind, tuple) and not config.rpc_auth:
        remedies.append("set rpc_auth")
    return f"{_NO_OWNERS}: {', and '.join(remedies)}" if remedies else ""
