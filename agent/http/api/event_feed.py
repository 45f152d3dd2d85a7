"""``/v1/event/feed``: the agent's event log, read from a cursor."""

from __future__ import annotations

import asyncio
import re
from operator import attrgetter
from typing import TYPE_CHECKING

from agent.http.access import authorize, lists
from agent.http.answers import json_text
from agent.http.api.event import render_entry
from agent.http.endpoint import Call, Methods, Reply, Route
from agent.http.error_responses import HttpError
from agent.http.guard import Guard
from agent.http.query import blocking
from gossip.api.event_feed import NOW
from gossip.consul_events import fired_event
from gossip.errors import CursorError
from gossip.events import UserEvent

if TYPE_CHECKING:
    from typing import Any

__all__ = ["routes"]

LIMIT = 1000
"""Entries of a page, unless ``?limit=`` is given."""
PAGE_BYTES = 4 * 1024 * 1024
"""A page ends with the entry that brings its compact JSON to this size."""
BATCH = 256
"""Entries read before other tasks may run."""

_ACCESS = lists("event", attrgetter("name"))


def routes() -> tuple[Route, ...]:
    """Return the routes. Consul has none of them."""
    return (Route("/v1/event/feed", Methods.READ, feed, _ACCESS, blocks_on_wait=True),)


async def feed(call: Call) -> Reply:
    """Return the entries of the [event log](#the-event-feed) after the cursor ``?after=``."""
    Guard.of(call.agent.config).check_path("/v1/event/list")  # it has the same events
    clock, log = asyncio.get_running_loop().time, call.agent.cluster.feed
    deadline = clock() + blocking(call.parameters, default=0.0).wait
    limit, cursor = _limit(call), _after(call)
    is_waiting = True
    while True:
        entries, cursor = await _page(call, cursor, limit)
        if entries or not is_waiting or clock() >= deadline:
            return Reply({"Entries": entries, "Cursor": cursor})
        is_waiting = await log.wait(cursor, deadline - clock())
        if call.agent.config.acl_datacenter:  # the token may have lost rights meanwhile
            await authorize(_ACCESS, call, local=True)


def _limit(call: Call) -> int:
    text = call.get("limit") or str(LIMIT)
    if not re.fullmatch("[0-9]{1,18}", text) or not int(text):
        raise HttpError(400, "Invalid limit: it must be a positive number")
    return int(text)


def _after(call: Call) -> str:
    log, cursor = call.agent.cluster.feed, call.get("after")
    if cursor == NOW:
        return log.end
    try:
        if cursor:
            log.position(cursor)
    except CursorError as error:
        raise HttpError(400, f"Invalid after: {error}") from None
    return cursor


async def _page(call: Call, cursor: str, limit: int) -> tuple[list[dict[str, Any]], str]:
    """Return the rendered entries, and the cursor after the last one that was read or skipped."""
    log, name, size = call.agent.cluster.feed, call.get("name"), 0
    page: list[dict[str, Any]] = []
    while True:
        batch = log.read(cursor, BATCH)
        for entry in batch:
            cursor = entry.cursor or ""
            event = fired_event(entry) if isinstance(entry, UserEvent) else None
            if event and not (name in {"", event.name} and call.visible([event])):
                continue
            page.append(render_entry(entry, event, call.rights))
            size += len(json_text(page[-1]).encode("utf-8", "replace"))
            if len(page) == limit or size >= PAGE_BYTES:
                return page, cursor
        if len(batch) < BATCH:
            return page, cursor or log.end
        await asyncio.sleep(0)
