"""``/v1/event/fire``: fire a user event, here or in all datacenters, and report its receipts."""

from __future__ import annotations

import asyncio
import json
from collections import Counter
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, Any
from urllib.parse import urlencode

from agent.events.answers import reason_of, repeat_fields
from agent.events.recent import SIZE_LIMIT, new_event
from agent.events.rendering import render_event
from agent.events.selectors import FILTERS
from agent.forward.forwarder import NO_SERVERS
from agent.forward.messages import TOKEN_HEADER
from agent.http.access import in_path, writes
from agent.http.answers import to_json
from agent.http.api.fire_options import fire_options, prepare_fire
from agent.http.endpoint import Call, Forwards, Methods, Reply, Route
from agent.http.error_responses import HttpError, TooLargeError
from agent.http.query import token_of
from agent.http.unsupported import REMOTE_EXEC
from agent.overload import BusyError
from gossip.errors import GossipError, LimitError
from gossip.serf.event_log.verdict import NO_EVIDENCE
from gossip.wire.user_event import LARGE_MAX

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Iterator

    from agent.events.sending import Fired
    from agent.forward.messages import Answer
    from agent.http.api.fire_options import FireOptions
    from gossip.api.firing import Collection
    from gossip.wire.receipt import Receipt

__all__ = ["routes"]

USE_LARGE = "; add ?large for a payload of up to 1 MiB"
REMOTE_SHARE = 0.9
"""The share of ``?wait=`` that each datacenter has for its receipts. The rest is for the way."""
PROGRESS_INTERVAL = 0.2
MAX_ERROR = 500
"""Bytes of a datacenter's error that are shown."""


def routes() -> tuple[Route, ...]:
    """Return the route."""
    return (
        Route(
            "/v1/event/fire/",
            Methods.UPDATE,
            fire,
            writes("event", in_path),
            forwards=Forwards.DATACENTER,
            body=_payload,
            check=prepare_fire,
            waits=lambda call: fire_options(call).wait,
            fans_out=True,
            combines=(*FILTERS, "dc"),
        ),
    )


async def fire(call: Call) -> Reply:
    """Fire an event with the body as its payload, and return it.

    ``?node=``, ``?service=`` and ``?tag=`` select its receivers; several nodes or services add up.
    A Consul event is returned without its Lamport time. ``?serf`` fires a plain Serf event and
    ``?serf=false`` a Consul event. ``?coalesce`` applies to Serf events only, and is their default
    without ``?receipts``.

    ``?receipts`` or ``?receipts=handled`` adds each member's state, within ``?wait=``; ``?progress``
    sends counts meanwhile. ``?id=`` makes a retry safe, ``?dc=*`` fires in all datacenters, and
    ``?large`` permits a payload of 1 MiB.
    """
    options = fire_options(call)
    if options.everywhere:
        return await _fire_everywhere(call, options)
    if not options.receipts:
        return Reply(_render(await _fire_here(call, options)))
    firing = call.agent.cluster.firing
    with ExitStack() as stack:
        try:
            stack.enter_context(firing.receipt_slot())
        except LimitError as error:
            raise BusyError(str(error)) from None
        except GossipError as error:
            raise HttpError(400, str(error)) from None
        fired = await _fire_here(call, options)
        if fired.series is None or fired.seq is None:
            return Reply(_render(fired) | {"Receipts": None})
        excluded = await call.agent.user_events.sender.excluded(fired.event)
        collection = firing.collect(
            (fired.series, fired.seq, options.handled), options.wait, excluded
        )
    if options.progress:
        lines = _progress(call, fired, collection)
        return Reply(headers={"Content-Type": "application/x-ndjson"}, lines=lines)
    with collection:
        await collection.wait()
    return Reply(_with_receipts(call, fired, collection))


async def _payload(call: Call) -> bytes:
    is_large = fire_options(call).large
    try:
        payload = await call.read_body(LARGE_MAX if is_large else SIZE_LIMIT)
    except TooLargeError as error:
        error.text += "" if is_large else USE_LARGE
        raise
    if call.rest == "_rexec" and b'"Session"' in payload:  # `consul exec` would report success
        raise REMOTE_EXEC.refusal()
    return payload


async def _fire_here(call: Call, options: FireOptions) -> Fired:
    sender, large = call.agent.user_events.sender, options.large
    with _refusals(large=large), sender.large_slot() if large else ExitStack():
        payload = await _payload(call)
        if options.serf:
            return await sender.fire_serf(
                call.rest, payload, coalesce=options.coalesce, large=large
            )
        return await sender.fire(
            call.rest, payload, ident=options.ident, large=large, **_filters(call)
        )


def _filters(call: Call) -> dict[str, str]:
    return {key: call.get(key) for key in FILTERS}


def _render(fired: Fired) -> dict[str, Any]:
    event = render_event(fired.event)
    return event | repeat_fields(event, render_event(fired.repeat)) if fired.repeat else event


@contextmanager
def _refusals(*, large: bool) -> Iterator[None]:
    """Explain an event that is too large. Without ``?large``, the status is Consul's."""
    try:
        yield
    except LimitError as error:
        raise HttpError(400 if large else 500, f"{error}{'' if large else USE_LARGE}") from None


# Receipts


def _with_receipts(call: Call, fired: Fired, collection: Collection) -> dict[str, Any]:
    receipts = collection.receipts()
    members = {name: _member(one) for name, one in receipts.members.items() if _may_see(call, name)}
    return _render(fired) | {"Receipts": _verdict(receipts.reason) | {"Members": members}}


def _verdict(reason: str) -> dict[str, Any]:
    return {"Complete": not reason, "Reason": reason}


def _member(receipt: Receipt) -> dict[str, Any]:
    fields = {"State": receipt.state.value, "Exit": receipt.exit}
    return fields | {"Stderr": receipt.stderr} if receipt.stderr else fields


def _may_see(call: Call, member: str) -> bool:
    return call.rights is None or call.rights.reads("node", member)


async def _progress(call: Call, fired: Fired, collection: Collection) -> AsyncGenerator[str]:
    """Yield the counts by state from time to time, and then the answer."""
    with collection:
        while not await collection.wait(PROGRESS_INTERVAL):
            members = collection.receipts().members.items()
            counts = Counter(one.state.value for name, one in members if _may_see(call, name))
            yield json.dumps({"Progress": counts})
    yield to_json(_with_receipts(call, fired, collection), pretty=False).decode().rstrip()


# All datacenters


async def _fire_everywhere(call: Call, options: FireOptions) -> Reply:
    """Send the request to each datacenter, ours too, under one ID."""
    deadline = asyncio.get_running_loop().time() + options.wait
    event = new_event(call.rest, await _payload(call), ident=options.ident, **_filters(call))
    with _refusals(large=options.large):
        call.agent.user_events.sender.encode(event, large=options.large)
    datacenters = await _datacenters(call, deadline)
    wait = max(deadline - asyncio.get_running_loop().time(), 0.01) * REMOTE_SHARE
    kept = {key: call.get(key) for key in ("large", "receipts") if call.has(key)}
    query = kept | _filters(call) | {"id": event.id, "serf": "false", "wait": f"{wait:.3f}s"}

    body = render_event(event)

    async def fire_in(datacenter: str) -> dict[str, Any]:
        parameters = urlencode(query | {"dc": datacenter}, errors="surrogateescape")
        try:
            async with asyncio.timeout_at(deadline):
                answer = await _again(call, "PUT", f"{call.target.partition('?')[0]}?{parameters}")
        except TimeoutError:
            return _result(f"no answer within {options.wait:g}s; the event may have been fired")
        return _result_of(answer, body)

    results = await asyncio.gather(*map(fire_in, datacenters))
    body["Datacenters"] = dict(zip(datacenters, results, strict=True))
    if options.receipts:
        _judge_everywhere(body, handled=options.handled)
    return Reply(body, status=502 if any(result["Error"] for result in results) else 200)


def _judge_everywhere(body: dict[str, Any], *, handled: bool) -> None:
    """Add the verdict over all datacenters. One without a match is complete if another confirms."""
    results = [result for result in body["Datacenters"].values() if result["Receipts"]]
    reasons = [reason_of(body | {"Datacenters": {"": one}}, handled=handled) for one in results]
    body["Receipts"] = _verdict(reason_of(body, handled=handled))
    for result, reason in zip(results, reasons, strict=True):
        result["Receipts"] |= _verdict("" if "" in reasons and reason in NO_EVIDENCE else reason)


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
    headers = {TOKEN_HEADER: call.token} if token_of(call.parameters, call.headers) else {}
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
    return result | repeat_fields(fired, asked) if fired.get("AlreadyFired") else result


def _result(error: str, ident: str = "", receipts: object = None) -> dict[str, Any]:
    return {"Error": error, "ID": ident, "Receipts": receipts}


def _text(answer: Answer) -> str:
    return answer.body[:MAX_ERROR].decode("utf-8", "replace") or f"status {answer.status}"
