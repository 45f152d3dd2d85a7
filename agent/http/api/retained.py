"""``/v1/event/retained``: list and forget the events that the pool keeps for new members."""

from __future__ import annotations

import logging
from base64 import b64encode
from typing import TYPE_CHECKING, Any

from agent.events.answers import NOT_JOINED
from agent.events.retained import flags_of
from agent.events.selectors import FILTERS, MEMBER_SELECTORS
from agent.http.access import in_path, lists, writes
from agent.http.api.event import moment
from agent.http.api.fire_options import event_selector, read_selection
from agent.http.endpoint import Call, Forwards, Methods, Reply, Route
from agent.http.error_responses import HttpError
from agent.logs.lines import Value

if TYPE_CHECKING:
    from gossip.wire.retained import RetainedEvent

__all__ = ["doubt_about_pool", "render_retained", "routes"]

log = logging.getLogger(__name__)

JOIN_WAIT = 3.0
"""Seconds that a request waits for the agent's first join."""
NOT_FETCHED = "the agent has yet to fetch the pool's retained events"


def routes() -> tuple[Route, ...]:
    """Return the routes."""
    return (
        Route(
            "/v1/event/retained",
            Methods.READ,
            retained,
            lists("event", lambda event: event.name),
            forwards=Forwards.DATACENTER,
        ),
        Route(
            "/v1/event/retained/",
            Methods.DELETE,
            forget,
            writes("event", in_path),
            forwards=Forwards.DATACENTER,
            combines=(*FILTERS, *MEMBER_SELECTORS),
        ),
    )


async def retained(call: Call) -> Reply:
    """List the [retained events](retained-events.md), or with ``?name=`` those of one name."""
    reason = await doubt_about_pool(call)
    events = call.agent.cluster.keeper.table.events(call.get("name") or None)
    shown = [render_retained(one) for one in events if call.shows is None or call.shows(one)]
    return Reply({"Events": shown, "Complete": not reason, "Reason": reason})


async def forget(call: Call) -> Reply:
    """Forget the retained event that was fired with this name and these selectors, and return it."""
    read_selection(call)
    if reason := await doubt_about_pool(call):
        raise HttpError(503, reason)
    keeper = call.agent.cluster.keeper
    event = await keeper.forget(call.rest, event_selector(call))
    if event is None:
        text = "No retained event has this name and selector"
        if others := [flags_of(one.selector) or "none" for one in keeper.table.events(call.rest)]:
            text += f". The selectors of this name are: {'; '.join(others)}"
        raise HttpError(404, text)
    token = f" token_name={call.own_token.definition.name}" if call.own_token else ""
    log.info("retained event forgotten name=%s id=%s%s", Value(event.name), event.id, token)
    return Reply(render_retained(event))


async def doubt_about_pool(call: Call) -> str:
    """Wait a while until the agent knows its pool and what that retains. Say why it does not."""
    if not await call.agent.seeds.joined(JOIN_WAIT):
        return NOT_JOINED
    return "" if await call.agent.cluster.keeper.up_to_date() else NOT_FETCHED


def render_retained(event: RetainedEvent) -> dict[str, Any]:
    """Return the JSON data. ``Selector`` has the query parameters that forget the event."""
    conditions = event.selector._asdict().items()
    return {
        "ID": event.id,
        "Name": event.name,
        "Payload": b64encode(event.payload).decode() or None,
        "LTime": event.ltime,
        "Selector": {key.replace("_", "-"): value for key, value in conditions if value},
        "Flags": flags_of(event.selector),
        "Rollout": event.is_rollout,
        "Origin": event.origin,
        "FiredAt": moment(event.fired_at),
    }
