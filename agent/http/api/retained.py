"""``/v1/event/retained``: list and forget the events that the pool keeps for new members."""

from __future__ import annotations

import asyncio
import logging
from base64 import b64encode
from typing import TYPE_CHECKING, Any

from agent.events.answers import NOT_JOINED
from agent.events.retained import flags_of, storage_warning
from agent.events.selectors import FILTERS, MEMBER_SELECTORS
from agent.http.access import in_path, lists, writes
from agent.http.admission import record_token
from agent.http.api.event import moment
from agent.http.api.fire_options import event_selector, read_selection
from agent.http.endpoint import Call, Forwards, Methods, Reply, Route
from agent.http.error_responses import HttpError
from agent.logs.lines import Value

if TYPE_CHECKING:
    from gossip.wire.retained import RetainedEvent

__all__ = ["doubt_about_pool", "dropped_warnings", "render_retained", "routes"]

log = logging.getLogger(__name__)

JOIN_WAIT = 3.0
"""Seconds that a request waits for the agent's first join."""
NOT_FETCHED = "the agent has yet to fetch the pool's retained events"
MAY_HAVE_LOST = "the agent may have lost retained events"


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
    if not reason and call.agent.cluster.keeper.loss():
        reason = MAY_HAVE_LOST
    events = call.agent.cluster.keeper.table.events(call.get("name") or None)
    shown = [render_retained(one) for one in events if call.shows is None or call.shows(one)]
    warnings = dropped_warnings(call, call.get("name"))
    return Reply({"Events": shown, "Complete": not reason, "Reason": reason} | warnings)


async def forget(call: Call) -> Reply:
    """Forget the retained event that was fired with this name and these selectors, and return it."""
    read_selection(call)
    if reason := await doubt_about_pool(call):
        raise HttpError(503, reason)
    return await asyncio.shield(_forget(call))  # its token is named even if the client hangs up


async def _forget(call: Call) -> Reply:
    keeper = call.agent.cluster.keeper
    event = await keeper.forget(call.rest, event_selector(call))
    if event is None:
        text = "No retained event has this name and selector"
        if others := [flags_of(one.selector) or "none" for one in keeper.table.events(call.rest)]:
            text += f". The selectors of this name are: {'; '.join(others)}"
        raise HttpError(404, text)
    if call.own_token:
        record_token(call, "retained event forgotten", event.id)
    else:
        log.info("retained event forgotten name=%s id=%s", Value(event.name), event.id)
    warning = await storage_warning(keeper, event)
    return Reply(render_retained(event) | ({"Warning": warning} if warning else {}))


async def doubt_about_pool(call: Call) -> str:
    """Wait a while until the agent knows its pool and what that retains. Say why it does not."""
    if not await call.agent.seeds.joined(JOIN_WAIT):
        return NOT_JOINED
    return "" if await call.agent.cluster.keeper.up_to_date() else NOT_FETCHED


def dropped_warnings(call: Call, only: str) -> dict[str, list[str]]:
    """Return the field that names what this agent has dropped or lost, until it is retained again."""
    keeper = call.agent.cluster.keeper
    warnings = [
        f'This agent has dropped the retained event "{name}": {reason}.'
        for name, reason in dict(keeper.dropped).items()
        if only in {"", name} and not keeper.table.events(name)
        if call.rights is None or call.rights.reads("event", name)
    ]
    if loss := keeper.loss():
        warnings.append(f"This agent may have lost retained events: {loss}. Retain them again.")
    return {"Warnings": warnings} if warnings else {}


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
