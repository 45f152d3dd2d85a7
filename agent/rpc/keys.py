"""Serf RPC commands that change or list the keys of all members of the LAN pool."""

import logging
from typing import Any
lazy from collections.abc import Awaitable, Callable, Mapping

from agent.acl.rights import AclError
from agent.rpc.command_error import RpcError
from gossip.errors import GossipError
from gossip.wire.codec import text
from gossip.wire.keyring import decode_key
lazy from agent.rpc.session import Session
lazy from gossip.keys.manager import KeyOperation, KeyResult
lazy from gossip.wire.rpc import Request

type _Command = Callable[[Session, Request], Awaitable[Mapping[str, Any]]]

__all__ = ["COMMANDS"]

log = logging.getLogger(__name__)


def _change(operation: KeyOperation) -> _Command:
    """Build the command that installs, uses or removes a key."""

    async def run(session: Session, request: Request) -> Mapping[str, Any]:
        return _answer(await session.agent.cluster.keys.operate(operation, _key(request)))

    return run


async def list_keys(session: Session, _request: Request) -> Mapping[str, Any]:
    """List the keys and how many members have each."""
    result = await session.agent.cluster.keys.list()
    log.info("gossip keys listed interface=rpc from=%s", session.peer)
    return _answer(result, {"Keys": result.keys, "PrimaryKeys": result.primary_keys})


def _key(request: Request) -> bytes:
    try:
        return decode_key(text(request.body, b"Key"))
    except GossipError as error:
        raise RpcError(str(error), _body(None)) from None


def _answer(result: KeyResult, keys: Mapping[str, Any] | None = None) -> Mapping[str, Any]:
    """Build the response body. Raise `RpcError` with it if a member failed or did not answer."""
    body = _body(result) | dict(keys or {})
    if result.summary:
        raise RpcError(result.summary, body)
    return body


def _body(result: KeyResult | None) -> dict[str, Any]:
    return {
        "Messages": result.messages if result else {},
        "NumErr": result.num_errors if result else 0,
        "NumNodes": result.num_nodes if result else 0,
        "NumResp": result.num_responses if result else 0,
    }


def _guarded(command: _Command) -> _Command:
    """Refuse the command to clients that may not use the keys."""

    async def run(session: Session, request: Request) -> Mapping[str, Any]:
        try:
            session.check_key_access()
        except AclError as error:
            log.warning("a client may not use the gossip keys from=%s", session.peer)
            raise RpcError(str(error), _body(None)) from None
        return await command(session, request)

    return run


COMMANDS: Mapping[str, _Command] = {
    "install-key": _guarded(_change("install")),
    "list-keys": _guarded(list_keys),
    "remove-key": _guarded(_change("remove")),
    "use-key": _guarded(_change("use")),
}
