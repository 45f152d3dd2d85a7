"""``/v1/event/fire?dc=*``: repeats the request in each datacenter, and joins the answers."""

from __future__ import annotations

import asyncio
import json
from typing import TYPE_CHECKING, Any
from urllib.parse import urlencode

from agent.events.answers import judge_everywhere, reason_of, repeat_fields
from agent.events.recent import new_event
from agent.events.rendering import render_event
from agent.events.selectors import FILTERS, MEMBER_SELECTORS
from agent.forward.forwarder import NO_SERVERS
from agent.forward.messages import TOKEN_HEADER
from agent.http.api.fire_unknown import warn_of_unknown
from agent.http.endpoint import Call, Reply
from gossip.errors import GossipError

if TYPE_CHECKING:
    from agent.events.firing import FireOptions
    from agent.forward.messages import Answer

__all__ = ["fire_everywhere"]

REMOTE_SHARE = 0.9
"""The share of ``?wait=`` that each datacenter has for its receipts. The rest is for the way."""
MAX_ERROR = 500
"""Bytes of a datacenter's error that are shown."""
_SELECTED = ("Selection", "AlreadyFired", "Differs")


async def fire_everywhere(call: Call, options: FireOptions, payload: bytes) -> Reply:
    """Send the request to each datacenter, ours too, under one ID."""
    deadline = asyncio.get_running_loop().time() + options.wait
    filters = {key: call.get(key) for key in FILTERS}
    event = new_event(call.rest, payload, ident=options.ident, tag_selector=None, **filters)
    call.agent.user_events.sender.encode(event, large=options.large)
    datacenters = await _datacenters(call, deadline)
    wait = max(deadline - asyncio.get_running_loop().time(), 0.01) * REMOTE_SHARE
    kept = {key: call.get(key) for key in ("large", "receipts", "retain") if call.has(key)}
    query = kept | filters | {"id": event.id, "serf": "false", "wait": f"{wait:.3f}s"}

    selectors = {key: call.all(key) for key in MEMBER_SELECTORS}
    body = render_event(event)

    async def fire_in(datacenter: str) -> dict[str, Any]:
        parameters = urlencode(
            query | selectors | {"dc": datacenter}, doseq=True, errors="surrogateescape"
        )
        try:
            async with asyncio.timeout_at(deadline):
                answer = await _again(call, "PUT", f"{call.target.partition('?')[0]}?{parameters}")
        except TimeoutError:
            return _result(f"no answer within {options.wait:g}s; the event may have been fired")
        return _result_of(answer, body)

    results = await asyncio.gather(*map(fire_in, datacenters))
    body["Datacenters"] = dict(zip(datacenters, results, strict=True))
    warn_of_unknown(call, body)  # the datacenters have not seen them
    if options.receipts:
        judge_everywhere(body, handled=options.handled)
    return Reply(body, status=502 if any(result["Error"] for result in results) else 200)


async def _datacenters(call: Call, deadline: float) -> list[str]:
    """Return all datacenters. Only servers know them, so a client does not answer by itself."""
    agent, cause = call.agent, NO_SERVERS
    if agent.config.server:
        return agent.datacenters()
    if any(server.ours for server in agent.servers.of(agent.config.datacenter)):
        try:
            async with asyncio.timeout_at(deadline):
                answer = await _again(call, "GET", "/v1/catalog/datacenters")
        except TimeoutError:
            cause = "no answer in time"
        else:
            if answer.status == 200:
                return [str(name) for name in json.loads(answer.body)]
            cause = _text(answer)
    raise GossipError(f"{cause}: ?dc=* needs a server to list the datacenters; nothing was fired")


async def _again(call: Call, method: str, target: str) -> Answer:
    """Dispatch another request with the client's token and body."""
    headers = {TOKEN_HEADER: call.token} if call.given_token else {}
    again = Call(
        call.agent, method, target, headers, call.read_body,
        hops=call.hops, from_client=call.from_client,
    )  # fmt: skip
    return await call.dispatch(again)


def _result_of(answer: Answer, asked: dict[str, Any]) -> dict[str, Any]:
    if answer.status != 200:
        return _result(_text(answer))
    try:
        fired = json.loads(answer.body)
        result = _result("", fired["ID"], fired.get("Receipts"))
        reason_of(result, handled=True)  # raises if the receipts are malformed
    except (ValueError, TypeError, KeyError, AttributeError):
        return _result("the answer is not an event")
    result |= {key: fired[key] for key in ("Retained", "Warning") if key in fired}
    if "Selection" in fired or "Retained" in fired:  # only it can compare the selectors
        return result | {key: fired[key] for key in _SELECTED if key in fired}
    return result | repeat_fields(fired, asked) if fired.get("AlreadyFired") else result


def _result(error: str, ident: str = "", receipts: object = None) -> dict[str, Any]:
    return {"Error": error, "ID": ident, "Receipts": receipts}


def _text(answer: Answer) -> str:
    return answer.body[:MAX_ERROR].decode("utf-8", "replace") or f"status {answer.status}"
