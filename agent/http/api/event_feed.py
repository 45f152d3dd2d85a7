"""``/v1/event/feed``: the agent's event log, read from a cursor."""

from __future__ import annotations

import asyncio
import re
from functools import partial
from typing import TYPE_CHECKING

from agent.http.access import authorize, lists
from agent.http.answers import to_json
from agent.http.api.event import render_entry
from agent.http.endpoint import Call, Methods, Reply, Route
from agent.http.error_responses import HttpError
from agent.http.guard import Guard
from agent.http.query import blocking
from agent.http.shared_json import SharedJson, entry_key, shared_json
from gossip.api.event_feed import NOW, OLDEST
from gossip.consul_events import fired_event
from gossip.errors import CursorError
from gossip.events import UserEvent

if TYPE_CHECKING:
    from collections.abc import Hashable

    from gossip.serf.event_log.entries import Entry

__all__ = ["routes"]

LIMIT = 1000
"""Entries of a page, unless ``?limit=`` is given."""
PAGE_BYTES = 4 * 1024 * 1024
"""A page ends with the entry that brings its JSON to this size."""
BATCH = 256
"""Entries read before other tasks may run."""

_ACCESS = lists("event", str)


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
    await log.stored()  # or it would lack the events whose write was put off
    limit, cursor = _limit(call), _after(call)
    shared, is_waiting = shared_json(log), True
    while True:
        entries, cursor = await _page(call, shared, cursor, limit)
        if entries or not is_waiting or clock() >= deadline:
            return Reply(partial(_page_json, shared, entries, cursor, pretty=call.pretty))
        is_waiting = await call.agent.user_events.late_tags.wait(cursor, deadline - clock())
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
    if cursor == OLDEST:
        return ""
    try:
        if cursor:
            log.position(cursor)
    except CursorError as error:
        raise HttpError(400, f"Invalid after: {error}") from None
    return cursor


async def _page(
    call: Call, shared: SharedJson, cursor: str, limit: int
) -> tuple[dict[Hashable, bytes], str]:
    """Return the entries' JSON by key, and the cursor after the last one that was read or skipped."""
    log, pretty, size = call.agent.cluster.feed, call.pretty, 0
    late_tags = call.agent.user_events.late_tags
    page: dict[Hashable, bytes] = {}
    while True:
        await shared.wait_turn()
        batch = log.read(cursor, BATCH)
        for entry in batch:
            if late_tags.is_held(entry):
                return page, cursor
            cursor = entry.cursor or ""
            if late_tags.is_skipped(entry):
                continue
            if isinstance(entry, UserEvent) and not _is_wanted(call, shared, entry):
                continue
            key = "entry", entry_key(entry, call.rights), pretty
            page[key] = shared.get(key, partial(_entry_json, call, entry))
            size += len(page[key])
            if len(page) == limit or size >= PAGE_BYTES:
                return page, cursor
        if len(batch) < BATCH:
            return page, cursor or log.end


def _is_wanted(call: Call, shared: SharedJson, entry: UserEvent) -> bool:
    if not call.get("name") and call.shows is None:
        return True
    name = shared.get(("name", entry.cursor), lambda: fired_event(entry).name)
    return call.get("name") in {"", name} and bool(call.visible([name]))


def _entry_json(call: Call, entry: Entry) -> bytes:
    """Encode an entry. The pretty form is indented for its place in a page."""
    text = to_json(render_entry(entry, None, call.rights), pretty=call.pretty)
    return (b"\n" + text[:-1]).replace(b"\n", b"\n        ") if call.pretty else text


def _page_json(
    shared: SharedJson, entries: dict[Hashable, bytes], cursor: str, *, pretty: bool
) -> bytes:
    """Join a page. Readers of the same page share it, since each holds it until it is sent."""
    form = b'{"Entries":[%b],"Cursor":"%b"}'
    if pretty:
        end = b"\n    ]" if entries else b"]"
        form = b'{\n    "Entries": [%b' + end + b',\n    "Cursor": "%b"\n}\n'
    key = "page", cursor, pretty, *entries
    return shared.get(key, lambda: form % (b",".join(entries.values()), cursor.encode()))
