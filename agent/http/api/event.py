"""``/v1/event``: fire user events and list the recent ones."""

from __future__ import annotations

import base64
from datetime import UTC, datetime
from functools import cache, partial
from operator import attrgetter
from typing import TYPE_CHECKING, Any

from agent.events.recent import SIZE_LIMIT, UserEvent, check_event
from agent.http.access import in_path, lists, writes
from agent.http.answers import to_json
from agent.http.endpoint import Call, Forwards, Methods, Reply, Route
from agent.http.error_responses import HttpError
from agent.http.query import blocking, parse_truth
from agent.http.unsupported import REMOTE_EXEC
from agent.watches.progress import MISSED_HEADER, POSITION_HEADER
from gossip.consul_events import fired_event
from gossip.events import EventsMissed, Gap

if TYPE_CHECKING:
    from collections.abc import Sequence

    from agent.acl.rights import Rights
    from gossip.serf.event_log.entries import Entry

__all__ = ["render_entry", "render_event", "routes"]


def routes() -> tuple[Route, ...]:
    """Return the routes."""
    return (
        Route(
            "/v1/event/fire/",
            Methods.UPDATE,
            fire,
            writes("event", in_path),
            forwards=Forwards.DATACENTER,
            max_body=SIZE_LIMIT,
            check=_check_fire,
        ),
        Route(
            "/v1/event/list", Methods.READ, recent, lists("event", attrgetter("name")), blocks=True
        ),
    )


async def fire(call: Call) -> Reply:
    """Fire an event with the body as its payload, and return it.

    ``?node=``, ``?service=`` and ``?tag=`` select its receivers. A Consul event is returned without
    its Lamport time.

    ``?serf`` fires a plain Serf event and ``?serf=false`` a Consul event. ``?coalesce`` applies to
    Serf events only.
    """
    payload = await call.read_body(SIZE_LIMIT)
    if call.rest == "_rexec" and b'"Session"' in payload:  # `consul exec` would report success
        raise REMOTE_EXEC.refusal()
    if _is_serf(call):
        coalesce = _truth(call, "coalesce", default=True)
        return Reply(
            render_event(
                await call.agent.user_events.fire_serf(call.rest, payload, coalesce=coalesce)
            )
        )
    event = await call.agent.user_events.fire(
        call.rest,
        payload,
        node=call.get("node"),
        service=call.get("service"),
        tag=call.get("tag"),
    )
    return Reply(render_event(event))


def _check_fire(call: Call) -> None:
    """Reject an invalid event before it is forwarded."""
    if not call.rest:
        raise HttpError(400, "Missing name")
    if not call.parameters:
        return
    node, service, tag = (call.get(key) for key in ("node", "service", "tag"))
    check_event(UserEvent("", call.rest, b"", node, service, tag))
    if _truth(call, "serf", default=False) and (node or service):
        raise HttpError(400, "A Serf event reaches every member: it cannot have filters")
    if _truth(call, "coalesce", default=False) and not _is_serf(call):
        raise HttpError(400, "Only Serf events are coalesced: add ?serf")


def _is_serf(call: Call) -> bool:
    """Whether to fire a plain Serf event. Unfiltered events default to ``serf_events``."""
    filtered = call.get("node") or call.get("service")
    return _truth(call, "serf", default=call.agent.config.serf_events and not filtered)


def _truth(call: Call, name: str, *, default: bool) -> bool:
    if not call.has(name):
        return default
    try:
        return parse_truth(call.get(name), empty=True)
    except ValueError as error:
        raise HttpError(400, f"Invalid {name}: {error}") from None


async def recent(call: Call) -> Reply:
    """List the events called ``?name=``, all of them by default, oldest first.

    ``?since=`` takes the ``X-Gossip-Event-Position`` header of an earlier answer.
    ``X-Gossip-Events-Missed`` then counts the later events that have left the list.
    """
    query = blocking(call.parameters)
    events, index = await call.agent.events.query(
        call.get("name"), index=query.index, wait=query.wait, missed=partial(_missed, call)
    )
    ends = (events[0].id, events[-1].id, len(events)) if events else None
    headers = {"X-Consul-Index": str(index), POSITION_HEADER: call.agent.events.position}
    if missed := _missed(call):
        headers[MISSED_HEADER] = str(missed)
    return Reply(
        lambda: _list_json(call.visible(events), pretty=call.pretty),
        headers,
        version=(call.get("name"), ends),
    )


def _missed(call: Call) -> int:
    """Count the dropped events that this request would have listed."""
    if not call.has("since"):
        return 0
    name, shows = call.get("name"), call.shows

    @cache
    def wanted(dropped: str) -> bool:
        return name in {"", dropped} and (shows is None or shows(UserEvent("", dropped)))

    return call.agent.events.missed(call.get("since"), wanted if name or shows else None)


def _list_json(events: Sequence[UserEvent], *, pretty: bool) -> bytes:
    """Encode a list from cached parts, because watchers fetch all of it after each new event."""
    if pretty:
        return to_json([render_event(event) for event in events], pretty=True)
    return b"[%b]" % b",".join([event.json or _cache_json(event) for event in events])


def _cache_json(event: UserEvent) -> bytes:
    object.__setattr__(event, "json", to_json(render_event(event), pretty=False))  # it is frozen
    return event.json


def render_event(event: UserEvent) -> dict[str, Any]:
    """Render an event in Consul's format."""
    payload = base64.b64encode(event.payload).decode() if event.payload else None
    return {
        "ID": event.id,
        "Name": event.name,
        "Payload": payload,
        "NodeFilter": event.node_filter,
        "ServiceFilter": event.service_filter,
        "TagFilter": event.tag_filter,
        "Version": event.version,
        "LTime": event.ltime,
    }


def render_entry(entry: Entry, event: UserEvent | None, rights: Rights | None) -> dict[str, Any]:
    """Render an entry of the log. `event` is its decoded form, if the caller has that."""
    if isinstance(entry, Gap):
        return {"Cursor": entry.cursor, "Kind": "gap", "Count": entry.missed or None}
    shows_origin = entry.run and (rights is None or rights.reads("node", entry.origin or ""))
    sender = {
        "Origin": entry.origin if shows_origin else None,
        "Run": entry.run.hex() if entry.run else None,
    }
    if isinstance(entry, EventsMissed):
        numbers = {"First": entry.first, "Last": entry.last, "Count": entry.count}
        return {"Cursor": entry.cursor, "Kind": "missed", **sender, **numbers}
    fields = render_event(event or fired_event(entry))
    stamp = {"Seq": entry.seq, "FiredAt": _moment(entry.fired_at)}
    return {"Cursor": entry.cursor, "Kind": "event", **fields, **sender, **stamp}


def _moment(seconds: float | None) -> str | None:
    if seconds is None:
        return None
    moment = datetime.fromtimestamp(seconds, UTC)
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")
