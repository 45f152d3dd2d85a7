"""``/v1/event/feed``: the agent's event log, read from a cursor."""

from __future__ import annotations

import asyncio
import json
import re
from functools import partial
from operator import attrgetter

from agent.http.access import authorize, lists
from agent.http.answers import to_json
from agent.http.api.event import render_entry
from agent.http.endpoint import Call, Methods, Reply, Route
from agent.http.error_responses import HttpError
from agent.http.guard import Guard
from agent.http.query import blocking
from gossip.api.event_feed import NOW
from gossip.consul_events import fired_event
from gossip.errors import CursorError
from gossip.events import UserEvent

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
    return (Route("/v1/event/feed", Methods.READ, feed, _ACCESS, waits=_wait),)


def _wait(call: Call) -> float:
    return blocking(call.parameters, default=0.0).wait


async def feed(call: Call) -> Reply:
    """Return the entries of the [event log](#the-event-feed) after the cursor ``?after=``."""
    Guard.of(call.agent.config).check_path("/v1/event/list")  # it has the same events
    clock, log = asyncio.get_running_loop().time, call.agent.cluster.feed
    deadline = clock() + _wait(call)
    limit, cursor = _limit(call), _after(call)
    is_waiting = True
    while True:
        entries, cursor = await _page(call, cursor, limit)
        if entries or not is_waiting or clock() >= deadline:
            return Reply(partial(_page_json, entries, cursor, pretty=call.pretty))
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


async def _page(call: Call, cursor: str, limit: int) -> tuple[list[bytes], str]:
    """Return the entries as JSON, and the cursor after the last one that was read or skipped."""
    log, name, size = call.agent.cluster.feed, call.get("name"), 0
    page: list[bytes] = []
    while True:
        batch = log.read(cursor, BATCH)
        for entry in batch:
            cursor = entry.cursor or ""
            event = fired_event(entry) if isinstance(entry, UserEvent) else None
            if event and not (name in {"", event.name} and call.visible([event])):
                continue
            page.append(to_json(render_entry(entry, event, call.rights), pretty=False))
            size += len(page[-1])
            if len(page) == limit or size >= PAGE_BYTES:
                return page, cursor
        if len(batch) < BATCH:
            return page, cursor or log.end
        await asyncio.sleep(0)


def _page_json(entries: list[bytes], cursor: str, *, pretty: bool) -> bytes:
    body = b'{"Entries":[%b],"Cursor":"%b"}' % (b",".join(entries), cursor.encode())
    return to_json(json.loads(body), pretty=True) if pretty else body
