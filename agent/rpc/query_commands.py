"""Serf RPC commands that send queries and respond to them."""

from contextlib import ExitStack
from typing import Any
lazy from collections.abc import Awaitable, Callable, Mapping

from agent.rpc.command_error import RpcError
from gossip.events import QueryAck
from gossip.serf.queries.incoming import INTERNAL_PREFIX
from gossip.wire.codec import boolean, int64, raw, text, text_map, texts, u8, u64
lazy from agent.rpc.session import Session
lazy from gossip.calls.queries import QueryReplies
lazy from gossip.events import QueryReply
lazy from gossip.wire.rpc import Request

__all__ = ["COMMANDS"]

PING = f"{INTERNAL_PREFIX}ping"
"""The only internal query that clients may send. ``serf reachability`` uses it."""


async def query(session: Session, request: Request) -> None:
    """Send a query and stream the replies, ending with a ``done`` record."""
    body = request.body
    name, payload = text(body, b"Name"), raw(body, b"Payload")
    if name.startswith(INTERNAL_PREFIX) and (name != PING or payload):
        raise RpcError(f"Queries cannot contain the '{INTERNAL_PREFIX}' prefix")
    timeout = int64(body, b"Timeout")  # nanoseconds, 0 for the default
    with ExitStack() as stack:
        stack.enter_context(session.agent.asking(rpc=True))
        replies = session.agent.cluster.query(
            name,
            payload,
            nodes=texts(body, b"FilterNodes"),
            tags=text_map(body, b"FilterTags"),
            request_ack=boolean(body, b"RequestAck"),
            relay_factor=u8(body, b"RelayFactor"),
            timeout=timeout / 1e9 if timeout else None,
        )
        stack.callback(replies.close)
        release = stack.pop_all().close
    session.open(request.seq, _send_replies(session, request.seq, replies), release)


async def _send_replies(session: Session, seq: int, replies: QueryReplies) -> None:
    async for reply in replies:
        await session.send(seq, _record(reply))
    await session.send(seq, {"From": "", "Payload": None, "Type": "done"})


def _record(reply: QueryReply) -> Mapping[str, Any]:
    if isinstance(reply, QueryAck):
        return {"From": reply.node, "Payload": None, "Type": "ack"}
    return {"From": reply.node, "Payload": reply.payload or None, "Type": "response"}


async def respond(session: Session, request: Request) -> None:
    """Respond to a query that this client received on a stream."""
    query = session.pending.take(u64(request.body, b"ID"))
    await session.agent.cluster.respond(query, raw(request.body, b"Payload"))


COMMANDS: Mapping[str, Callable[[Session, Request], Awaitable[None]]] = {
    "query": query,
    "respond": respond,
}
