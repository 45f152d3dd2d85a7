"""``/v1/event/consumer``, ``consumers`` and ``ack``: the durable consumers of the feed."""

from typing import Any

from agent.http.access import own_node, writes
from agent.http.api.event import moment
from agent.http.api.unknown_parameters import OF_CONSUL_CLIENTS, quoted, unknown_headers
from agent.http.consumer_reader import (
    STOPPING,
    check_reads,
    consumers_of,
    find_consumer,
    needs_of,
)
from agent.http.endpoint import Access, Call, Methods, Reply, Route
from agent.http.error_responses import HttpError
from gossip.errors import CursorError
from gossip.system.machine import machine_of
lazy from agent.acl.rights import Rights
lazy from agent.watches.consumers.consumer import Consumer, ConsumerError
lazy from agent.watches.consumers.registry import ConsumerLimitError

__all__ = ["routes"]

MAX_REASON = 64 * 1024
"""Bytes of a reason that are accepted. A receipt has only its end, as of a handler's output."""
_OF_ANY_WRITE = OF_CONSUL_CLIENTS | {"dc", "pretty", "token", "wait"}
_NO_WILDCARDS = 'The "*" in a name is no wildcard: only events with exactly that name match.'
_FOREIGN_CURSOR = (
    "This agent's log does not have that cursor, so nothing was acknowledged."
    " Read the feed with ?consumer= again, at this agent, and acknowledge its entries"
)


def routes() -> tuple[Route, ...]:
    """Return the routes. A consumer decides this agent's receipts, so it is a part of the agent."""
    changes = Access(writes("agent", own_node).needs, text="agent:write; event:read on its names")
    shows = Access(shows=_may_read, text="event:read per item")
    return (
        Route("/v1/event/consumer/", Methods.UPDATE, create, changes, combines=("name",)),
        Route("/v1/event/consumer/", Methods.DELETE, delete, changes),
        Route("/v1/event/consumers", Methods.READ, list_all, shows),
        Route("/v1/event/ack/", Methods.UPDATE, acknowledge, changes),
    )


def _may_read(rights: Rights, consumer: Consumer) -> bool:
    return all(map(rights.grants, needs_of(consumer.options.names)))


async def create(call: Call) -> Reply:
    """Create a [consumer](#consumers) of the events called ``?name=``, or of all, from now on.

    An existing one keeps its position.
    """
    _refuse_unknown(call, "name")
    names = call.all("name")
    if "" in names:
        raise HttpError(400, "Invalid name: it is empty. To get all events, leave out ?name")
    check_reads(call, names or [""])
    await call.agent.cluster.feed.stored()  # or it would get earlier events whose write was put off
    call.monitor.need_watches()
    if (consumers := consumers_of(call)) is None:
        raise HttpError(503, STOPPING)
    if existing := consumers.get(call.rest):
        check_reads(call, existing.options.names)
    try:
        consumer = consumers.put(call.rest, names, len(call.agent.config.event_handlers))
    except ConsumerError as error:
        raise HttpError(409 if isinstance(error, ConsumerLimitError) else 400, str(error)) from None
    consumer.note_contact()
    await consumer.store()
    has_star = any("*" in name for name in names)
    return Reply(_render(call, consumer), {"X-Gossip-Warning": _NO_WILDCARDS} if has_star else {})


async def delete(call: Call) -> Reply:
    """Delete a [consumer](#consumers), if it exists. The events that wait for it fail."""
    _refuse_unknown(call)
    if not call.rest:
        raise HttpError(400, "Missing consumer name")
    if consumers := consumers_of(call):
        if consumer := consumers.get(call.rest):
            check_reads(call, consumer.options.names)
        await consumers.delete(call.rest)
    return Reply()


async def list_all(call: Call) -> Reply:
    """List this agent's [consumers](#consumers), each with its backlog and last contact."""
    consumers = sorted(consumers_of(call) or (), key=lambda consumer: consumer.name)
    return Reply([_render(call, one) for one in call.visible(consumers)], unknown_headers(call, ()))


async def acknowledge(call: Call) -> Reply:
    """Note that a [consumer](#consumers) has handled all entries up to ``?cursor=``.

    With ``?failed``, the event at that cursor has failed, and the body is the reason.
    """
    _refuse_unknown(call, "cursor", "failed")
    find_consumer(call, call.rest)
    position = _position(call)
    reason = None
    if call.has("failed"):
        reason = (await call.read_body(MAX_REASON)).decode(errors="replace")
    if (consumers := consumers_of(call)) and not await consumers.catch_up(position):
        raise HttpError(503, "An event before that cursor waits for this agent's tags. Try again")
    consumer = find_consumer(call, call.rest)  # it may have been replaced meanwhile
    try:
        has_changed = consumer.acknowledge(position, reason)
    except ConsumerError as error:
        raise HttpError(400, str(error)) from None
    if has_changed:
        await consumer.store()
    return Reply()


def _position(call: Call) -> int:
    feed = call.agent.cluster.feed
    try:
        position = feed.position(call.get("cursor"))
    except CursorError as error:
        raise HttpError(400, f"Invalid cursor: {error}. Give the Cursor of an entry") from None
    if position is None or position > feed.end_position:
        raise HttpError(409, _FOREIGN_CURSOR)
    return position


def _refuse_unknown(call: Call, *known: str) -> None:
    """Refuse a misspelled parameter. Ignoring ``?faild`` would turn a failure into a success."""
    for name in call.parameters:
        if name not in known and name not in _OF_ANY_WRITE:
            advice = f"This route takes {' and '.join(known)}" if known else "Leave it out"
            raise HttpError(400, f"Unknown parameter {quoted(name)}, so nothing was done. {advice}")


def _render(call: Call, consumer: Consumer) -> dict[str, Any]:
    consumer.expire()
    since = machine_of().wall() - consumer.holdup.age if consumer.backlog else None
    return {
        "Name": consumer.name,
        "Events": [name for name in consumer.options.names if name],
        "Cursor": call.agent.cluster.feed.cursor(consumer.position),
        "Backlog": consumer.backlog,
        "BacklogSince": moment(since),
        "LastContact": moment(consumer.last_contact),
        "Persistent": consumer.file.is_stored,
    }
