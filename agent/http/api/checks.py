"""``/v1/agent/check``: this agent's checks, and node maintenance, which is a check too."""

from dataclasses import replace
from operator import attrgetter
lazy from collections.abc import Awaitable, Callable, Iterable

from agent.decode import Body
from agent.durations import format_duration, parse_duration
from agent.encode import to_utf8
from agent.http.access import own_node, writes
from agent.http.admission import registrant_of
from agent.http.answers import json_text
from agent.http.api.entries import check_shown
from agent.http.api.local_access import (
    CHANGE_CHECK,
    LIST_CHECKS,
    MAX_BODY,
    REGISTER_CHECK,
)
from agent.http.endpoint import Call, Methods, Reply, Route, Rows
from agent.http.error_responses import HttpError
from agent.http.filters.fields import CHECK
from agent.http.guard import proxy_header
from agent.http.query import parse_truth
from agent.local.maintenance import NODE_CHECK, maintain_node
from agent.model.definitions import check_definition, status_of
from agent.model.entries import Status
from agent.pools.own_absence import MAX_HOLD
lazy from agent.model.definitions import CheckDefinition

__all__ = ["check_scripts", "parse_enable", "reason_of", "routes"]

MAX_UPDATE = 512 * 1024
"""Maximum size of an update in bytes. It is generous so that long output is truncated instead of
rejected, which would let the check expire."""


def routes() -> tuple[Route, ...]:
    """Return the routes."""
    prefix = "/v1/agent/check/"
    return (
        Route("/v1/agent/checks", Methods.READ, checks, LIST_CHECKS, filters=CHECK),
        Route("/v1/agent/check/register", Methods.REGISTER, register, REGISTER_CHECK),
        Route("/v1/agent/check/deregister/", Methods.CONTROL, deregister, CHANGE_CHECK),
        Route(f"{prefix}pass/", Methods.CONTROL, _status_handler(Status.PASSING), CHANGE_CHECK),
        Route(f"{prefix}warn/", Methods.CONTROL, _status_handler(Status.WARNING), CHANGE_CHECK),
        Route(f"{prefix}fail/", Methods.CONTROL, _status_handler(Status.CRITICAL), CHANGE_CHECK),
        Route(f"{prefix}update/", Methods.REGISTER, update, CHANGE_CHECK),
        Route("/v1/agent/maintenance", Methods.UPDATE, maintenance, writes("node", own_node)),
    )


async def checks(call: Call) -> Reply:
    """Show the checks by ID. Definitions are omitted because they may contain secrets."""
    found = [check.entry for check in call.agent.local.checks]
    entries = await call.filtering(lambda: call.filtered(found, check_shown))
    return Reply(Rows(entries, lambda one: json_text(check_shown(one)), key=attrgetter("check_id")))


async def register(call: Call) -> Reply:
    """Add or replace a check."""
    body = Body.parse(await call.read_body(MAX_BODY))
    definition = check_definition(body)
    body.refuse_unknown()
    check_scripts(call, [definition])
    token = definition.token or call.given_token
    definition = replace(definition, token=token, registrant=registrant_of(call))
    await call.agent.local.register_check(definition)
    await call.agent.sync.wait_synced()
    return Reply()


async def deregister(call: Call) -> Reply:
    """Remove a check. An unknown one is an error only with ACLs or `http_tokens`."""
    await call.agent.local.deregister_check(call.rest)
    await call.agent.sync.wait_synced()
    return Reply()


def _status_handler(status: Status) -> Callable[[Call], Awaitable[Reply]]:
    async def set_status(call: Call) -> Reply:
        """Set the status of a TTL check. Without ``?note=`` the output is cleared."""
        call.agent.local.update_ttl(call.rest, status, call.get("note"))
        await call.agent.sync.wait_synced()
        return Reply()

    return set_status


async def update(call: Call) -> Reply:
    """Set the status and output of a TTL check from the body."""
    body = Body.parse(await call.read_body(MAX_UPDATE))
    text = body.text("Status")
    status, output = status_of(text, f"Invalid check status: '{text[:60]}'"), body.text("Output")
    body.refuse_unknown()
    call.agent.local.update_ttl(call.rest, status, output)
    await call.agent.sync.wait_synced()
    return Reply()


async def maintenance(call: Call) -> Reply:
    """Turn maintenance mode of the node on or off. ``?for=2h`` also holds back notifications."""
    enable = parse_enable(call)
    seconds = _parse_hold(call, enable=enable)
    is_new = call.agent.local.checks.get(NODE_CHECK) is None
    await maintain_node(
        call.agent.local,
        enable=enable,
        reason=reason_of(call),
        token=call.given_token,
    )
    # An earlier maintenance whose check was deregistered has left the end of its hold behind.
    if seconds or not enable or (is_new and not call.agent.absence.is_holding):
        await call.agent.absence.hold(seconds)
    await call.agent.sync.wait_synced()
    # Consul ignores the parameter. The body shows that this agent did not.
    return Reply({"HeldFor": format_duration(seconds)}) if seconds else Reply()


def _parse_hold(call: Call, *, enable: bool) -> float:
    """Return the seconds of ``?for=``, or 0 without it."""
    text = call.parameters.get("for")
    if text is None:
        return 0.0
    if not enable:
        raise HttpError(400, "The parameter for needs enable=true")
    try:
        seconds = parse_duration(text)
    except ValueError as error:
        raise HttpError(400, f"Invalid value for 'for': {error}") from None
    if not 1 <= seconds <= MAX_HOLD:
        most = format_duration(MAX_HOLD)
        raise HttpError(400, f"Invalid value for 'for': {text} is not between 1s and {most}")
    return seconds


def parse_enable(call: Call) -> bool:
    """Parse ``?enable=``.

    Raises:
        HttpError: 400 when it is missing or neither true nor false.
    """
    if not call.has("enable"):
        raise HttpError(400, "Missing value for enable")
    text = call.get("enable")
    try:
        if text:
            return parse_truth(text, empty=False)
    except ValueError:
        pass
    raise HttpError(400, f'Invalid value for enable: "{text[:60]}"')


def reason_of(call: Call) -> str:
    """Return ``?reason=``, with invalid UTF-8 replaced."""
    return to_utf8(call.get("reason")).decode()


def check_scripts(call: Call, found: Iterable[CheckDefinition]) -> None:
    """Reject script checks from remote clients, even if those clients may write.

    Raises:
        HttpError: 403.
    """
    if not call.local and any(check.kind == "script" for check in found):
        proxy = proxy_header(call.headers)
        why = f", and this request came through a proxy ({proxy})" if proxy else ""
        raise HttpError(403, f"Scripts are accepted from clients on this machine only{why}")
