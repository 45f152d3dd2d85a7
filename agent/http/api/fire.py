"""``/v1/event/fire``: fire a user event, here or in all datacenters, and report its receipts."""

from __future__ import annotations

import asyncio
import json
from collections import Counter
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, Any
from urllib.parse import urlencode

from agent.events.absence import in_pool_since
from agent.events.answers import (
    NOT_JOINED,
    UNKNOWN_MEMBER,
    reason_of,
    repeat_fields,
    unknown_members,
)
from agent.events.joint_receipts import JointCollection
from agent.events.recent import SIZE_LIMIT, new_event
from agent.events.rendering import render_event, render_receipt
from agent.events.retained import unretained_warning
from agent.events.selectors import FILTERS, MEMBER_SELECTORS
from agent.forward.forwarder import NO_SERVERS
from agent.forward.messages import TOKEN_HEADER
from agent.http.access import in_path, writes
from agent.http.admission import record_firing
from agent.http.answers import to_json
from agent.http.api.fire_options import event_selector, fire_options, prepare_fire
from agent.http.api.fire_selection import Selection, may_read, select
from agent.http.endpoint import Call, Forwards, Methods, Reply, Route
from agent.http.error_responses import HttpError, TooLargeError
from agent.http.unsupported import REMOTE_EXEC
from agent.overload import BusyError
from gossip.errors import GossipError, LimitError
from gossip.serf.event_log.verdict import NO_EVIDENCE
from gossip.wire.retained import RetainedEvent
from gossip.wire.user_event import LARGE_MAX

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Iterator

    from agent.events.sending import Fired
    from agent.forward.messages import Answer
    from agent.http.api.fire_options import FireOptions

__all__ = ["routes"]

USE_LARGE = "; add ?large for a payload of up to 1 MiB"
REMOTE_SHARE = 0.9
"""The share of ``?wait=`` that each datacenter has for its receipts. The rest is for the way."""
JOIN_GRACE = 3.0
"""Seconds from the agent's start in which an event without receipts waits for the first join."""
JOIN_SHARE = 0.5
"""The share of ``?wait=`` for which an event with receipts waits for that join."""
PROGRESS_INTERVAL = 0.2
MAX_ERROR = 500
"""Bytes of a datacenter's error that are shown."""
_SELECTED = ("Selection", "AlreadyFired", "Differs")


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
            combines=(*FILTERS, *MEMBER_SELECTORS, "dc"),
        ),
    )


async def fire(call: Call) -> Reply:
    """Fire an event with the body as its payload, and return it.

    Every ``?where=key=value`` must equal a member's tag, and each ``?member=`` adds a member by its
    name. ``?node=``, ``?service=``, ``?tag=`` and ``?member-tag=key=expression`` select by pattern.
    A Consul event is returned without its Lamport time. ``?serf`` fires a plain Serf event and
    ``?serf=false`` a Consul event. ``?coalesce`` applies to Serf events only, and is their default
    without ``?receipts``.

    ``?receipts`` or ``?receipts=handled`` adds each member's state, within ``?wait=``; ``?progress``
    sends counts meanwhile. ``?id=`` makes a retry safe, ``?dc=*`` fires in all datacenters, and
    ``?large`` permits a payload of 1 MiB. ``?retain`` [keeps the event](retained-events.md) for later members.
    """
    options = fire_options(call)
    if options.everywhere:
        return await _fire_everywhere(call, options)
    options = await _await_join(call, options)
    is_joining = call.agent.seeds.is_joining
    with ExitStack() as slots:
        if options.large:
            slots.enter_context(call.agent.user_events.sender.large_slot())
        with _refusals(options):
            payload = await _payload(call)
            selection = await select(call, payload, large=options.large)
        if options.receipts:
            _reserve_receipts(call, slots, selection.awaited if selection else 1)
        fired, retention = await _fire_and_retain(call, options, payload, selection)
        _record(call, fired)
        owing = _owing(call, fired) if fired.repeat and (selection or options.receipts) else None
        if selection and owing is not None:
            selection = selection.without(await _excluded(call, fired), owing)
        elif selection and call.agent.config.node_name not in selection.names:
            call.agent.events.on_event(call.rest)  # the operator reads this agent's history
        body = _render(fired) | ({"Selection": selection.render(fired)} if selection else {})
        body |= retention
        if is_joining:
            body["Joining"] = True
        if not options.receipts:
            return Reply(body)
        collection = await _collect(call, options, fired, selection, owing)
    if collection is None:
        return Reply(body | {"Receipts": None})
    if options.progress:
        lines = _progress(call, body, collection)
        return Reply(headers={"Content-Type": "application/x-ndjson"}, lines=lines)
    with collection:
        await collection.wait()
    return Reply(_with_receipts(call, body, collection))


async def _await_join(call: Call, options: FireOptions) -> FireOptions:
    """Wait a while for the first join, and return the options with the time that is left."""
    if not call.agent.seeds.is_joining:
        return options
    clock = asyncio.get_running_loop().time
    if not options.receipts:
        await call.agent.seeds.joined(call.agent.seeds.created_at + JOIN_GRACE - clock())
        return options
    deadline = clock() + options.wait
    await call.agent.seeds.joined(options.wait * JOIN_SHARE)
    return options._replace(wait=max(deadline - clock(), options.wait * (1 - JOIN_SHARE)))


async def _payload(call: Call) -> bytes:
    options = fire_options(call)
    try:
        payload = await call.read_body(LARGE_MAX if options.large else SIZE_LIMIT)
    except TooLargeError as error:
        error.text += "" if options.large or options.retain else USE_LARGE
        raise
    if call.rest == "_rexec" and b'"Session"' in payload:  # `consul exec` would report success
        raise REMOTE_EXEC.refusal()
    return payload


async def _fire_here(
    call: Call, options: FireOptions, payload: bytes, selection: Selection | None
) -> Fired:
    if options.ident and call.agent.rollouts.get(call.rest, options.ident):
        raise HttpError(409, "A rollout has this ID. Resume it with -batch, or use a new ID")
    sender, large, filters = call.agent.user_events.sender, options.large, _filters(call)
    with _refusals(options):
        if options.serf:
            return await sender.fire_serf(
                call.rest, payload, coalesce=options.coalesce, large=large
            )
        filters["node"], *more = selection.filters if selection else [filters["node"]]
        firing = sender.fire(
            call.rest,
            payload,
            ident=options.ident,
            large=large,
            more_nodes=more,
            tag_selector=selection.tag_selector if selection else None,
            **filters,
        )
        # All parts are fired, also if the client stops waiting.
        return await (asyncio.shield(firing) if more else firing)


async def _fire_and_retain(
    call: Call, options: FireOptions, payload: bytes, selection: Selection | None
) -> tuple[Fired, dict[str, Any]]:
    """Return the fired event, and the fields that say what new members will get."""
    if options.retain:  # a client that stops waiting must not leave it fired but not retained
        return await asyncio.shield(_fire_retained(call, options, payload, selection))
    fired = await _fire_here(call, options, payload, selection)
    return fired, unretained_warning(call.agent.cluster.keeper.note_unretained(call.rest))


async def _fire_retained(
    call: Call, options: FireOptions, payload: bytes, selection: Selection | None
) -> tuple[Fired, dict[str, Any]]:
    if call.agent.seeds.is_joining:  # its clock is behind, so an older event would win
        raise HttpError(503, f"{NOT_JOINED}; nothing was fired")
    keeper = call.agent.cluster.keeper
    selector = event_selector(call)
    await keeper.up_to_date()
    try:
        with keeper.room_for(call.rest, payload, selector):
            fired = await _fire_here(call, options, payload, selection)
            event = RetainedEvent(call.rest, payload, fired.event.id, fired.ltime, selector)
            is_same = fired.event.payload == payload  # a used ID has fired nothing
            return fired, {"Retained": is_same and await keeper.retain(event)}
    except LimitError as error:
        raise HttpError(400, f"{error}; nothing was fired") from None


def _record(call: Call, fired: Fired) -> None:
    if not fired.repeat:
        record_firing(call, fired.event.id)


def _filters(call: Call) -> dict[str, str]:
    return {key: call.get(key) for key in FILTERS}


def _render(fired: Fired) -> dict[str, Any]:
    event = render_event(fired.event)
    return event | repeat_fields(event, render_event(fired.repeat)) if fired.repeat else event


@contextmanager
def _refusals(options: FireOptions) -> Iterator[None]:
    """Explain an event that is too large. For a request that Consul knows, the status is Consul's."""
    try:
        yield
    except LimitError as error:
        if options.large or options.retain:
            raise HttpError(400, str(error)) from None
        raise HttpError(500, f"{error}{USE_LARGE}") from None


# Receipts


def _reserve_receipts(call: Call, slots: ExitStack, count: int) -> None:
    try:
        for _ in range(count):
            slots.enter_context(call.agent.cluster.firing.receipt_slot())
    except LimitError as error:
        raise BusyError(str(error)) from None
    except GossipError as error:
        raise HttpError(400, str(error)) from None


async def _excluded(call: Call, fired: Fired) -> list[list[str]]:
    """Return for each part the members that its node filter excludes."""
    sender = call.agent.user_events.sender
    return [await sender.excluded(part.event) for part in (fired, *fired.parts)]


def _owing(call: Call, fired: Fired) -> list[str]:
    """Return the members that owe a receipt for an earlier event, even if they have left since."""
    cluster = call.agent.cluster
    return in_pool_since(cluster, cluster.age_of(fired.series or b"", fired.seq or 0))


async def _collect(
    call: Call,
    options: FireOptions,
    fired: Fired,
    selection: Selection | None,
    owing: list[str] | None,
) -> JointCollection | None:
    """Begin to collect receipts. Return None if an agent without receipts fired the event first."""
    if fired.series is None:
        return None
    collect, wait, handled = call.agent.cluster.firing.collect, options.wait, options.handled
    excluded = await _excluded(call, fired)
    if selection:
        excluded = selection.not_asked(excluded)
    parts = zip((fired, *fired.parts), excluded, strict=False)
    return JointCollection(
        [
            collect((one.series or b"", one.seq or 0, handled), wait, names, owing)
            for one, names in parts
        ],
        selection.unreachable if selection else (),
        origin=fired.origin or call.agent.config.node_name,
        handled=handled,
    )


def _with_receipts(call: Call, body: dict[str, Any], collection: JointCollection) -> dict[str, Any]:
    receipts = collection.receipts()
    members = {
        name: render_receipt(one) for name, one in receipts.members.items() if may_read(call, name)
    }
    for name in body.get("Selection", {}).get("Away", ()):
        members.pop(name, None)  # it was not asked, but it is not `filtered` either
    reason = NOT_JOINED if "Joining" in body else receipts.reason or _reason_of_names(body)
    return body | {"Receipts": _verdict(reason) | {"Members": members}}


def _reason_of_names(body: dict[str, Any]) -> str:
    return UNKNOWN_MEMBER if unknown_members(body) else ""


def _verdict(reason: str) -> dict[str, Any]:
    return {"Complete": not reason, "Reason": reason}


async def _progress(
    call: Call, body: dict[str, Any], collection: JointCollection
) -> AsyncGenerator[str]:
    """Yield the counts by state from time to time, and then the answer."""
    with collection:
        while not await collection.wait(PROGRESS_INTERVAL):
            members = collection.receipts().members.items()
            counts = Counter(one.state.value for name, one in members if may_read(call, name))
            yield json.dumps({"Progress": counts})
    yield to_json(_with_receipts(call, body, collection), pretty=False).decode().rstrip()


# All datacenters


async def _fire_everywhere(call: Call, options: FireOptions) -> Reply:
    """Send the request to each datacenter, ours too, under one ID."""
    deadline = asyncio.get_running_loop().time() + options.wait
    payload = await _payload(call)
    event = new_event(call.rest, payload, ident=options.ident, tag_selector=None, **_filters(call))
    with _refusals(options):
        call.agent.user_events.sender.encode(event, large=options.large)
    datacenters = await _datacenters(call, deadline)
    wait = max(deadline - asyncio.get_running_loop().time(), 0.01) * REMOTE_SHARE
    kept = {key: call.get(key) for key in ("large", "receipts", "retain") if call.has(key)}
    query = kept | _filters(call) | {"id": event.id, "serf": "false", "wait": f"{wait:.3f}s"}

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
    if options.receipts:
        _judge_everywhere(body, handled=options.handled)
    return Reply(body, status=502 if any(result["Error"] for result in results) else 200)


def _judge_everywhere(body: dict[str, Any], *, handled: bool) -> None:
    """Add the verdict over all datacenters. One without a match is complete if another confirms."""
    results = [result for result in body["Datacenters"].values() if result["Receipts"]]
    for result in results:
        if result["Receipts"].get("Reason") == UNKNOWN_MEMBER:  # it may be in another datacenter
            result["Receipts"] |= _verdict("")
    reasons = [reason_of(body | {"Datacenters": {"": one}}, handled=handled) for one in results]
    body["Receipts"] = _verdict(reason_of(body, handled=handled) or _reason_of_names(body))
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
    if "Selection" in fired:  # its node filter is made from ours, so only it can compare them
        return result | {key: fired[key] for key in _SELECTED if key in fired}
    return result | repeat_fields(fired, asked) if fired.get("AlreadyFired") else result


def _result(error: str, ident: str = "", receipts: object = None) -> dict[str, Any]:
    return {"Error": error, "ID": ident, "Receipts": receipts}


def _text(answer: Answer) -> str:
    return answer.body[:MAX_ERROR].decode("utf-8", "replace") or f"status {answer.status}"
