"""``/v1/agent/service``: the services of this agent."""

from dataclasses import replace
from operator import attrgetter

from agent.decode import Body
from agent.http.access import lists
from agent.http.admission import registrant_of
from agent.http.answers import json_text
from agent.http.api.checks import check_scripts, parse_enable, reason_of
from agent.http.api.entries import service_shown
from agent.http.api.local_access import (
    CHANGE_SERVICE,
    MAX_BODY,
    REGISTER_SERVICE,
)
from agent.http.endpoint import Call, Methods, Reply, Route, Rows
from agent.http.error_responses import HttpError
from agent.http.filters.fields import SERVICE
from agent.http.query import parse_truth
from agent.local.maintenance import UnknownServiceError, maintain_service
from agent.model.definitions import service_definition

__all__ = ["routes"]


def routes() -> tuple[Route, ...]:
    """Return the routes."""
    return (
        Route(
            "/v1/agent/services",
            Methods.READ,
            services,
            lists("service", attrgetter("service")),
            filters=SERVICE,
        ),
        Route("/v1/agent/service/register", Methods.REGISTER, register, REGISTER_SERVICE),
        Route("/v1/agent/service/deregister/", Methods.CONTROL, deregister, CHANGE_SERVICE),
        Route("/v1/agent/service/maintenance/", Methods.UPDATE, maintenance, CHANGE_SERVICE),
    )


async def services(call: Call) -> Reply:
    """Show the services by ID."""
    found = [service.entry for service in call.agent.local.services.values()]
    entries = await call.filtering(lambda: call.filtered(found, service_shown))
    return Reply(Rows(entries, lambda one: json_text(service_shown(one)), key=attrgetter("id")))


async def register(call: Call) -> Reply:
    """Add or replace a service with its checks."""
    body = Body.parse(await call.read_body(MAX_BODY))
    definition = service_definition(body)
    body.refuse_unknown()
    replace_checks = _replaces_checks(call)
    check_scripts(call, definition.checks)
    token = definition.token or call.given_token
    registrant = registrant_of(call)
    checks = tuple(
        replace(check, token=check.token or token, registrant=registrant)
        for check in definition.checks
    )
    definition = replace(definition, token=token, checks=checks)
    await call.agent.local.register_service(definition, replace_checks=replace_checks)
    await call.agent.sync.wait_synced()
    return Reply()


def _replaces_checks(call: Call) -> bool:
    key = "replace-existing-checks"
    try:
        return parse_truth(call.get(key), empty=call.has(key))
    except ValueError as error:
        raise HttpError(400, f"Invalid value for {key}: {error}") from None


async def deregister(call: Call) -> Reply:
    """Remove a service with its checks. An unknown one is an error only with ACLs or `http_tokens`."""
    await call.agent.local.deregister_service(call.rest)
    await call.agent.sync.wait_synced()
    return Reply()


async def maintenance(call: Call) -> Reply:
    """Turn maintenance mode of a service on or off."""
    if not call.rest:
        raise HttpError(400, "Missing service ID")
    if "for" in call.parameters:
        raise HttpError(400, "The parameter for applies only to maintenance of the whole node")
    enable = parse_enable(call)
    try:
        await maintain_service(
            call.agent.local,
            call.rest,
            enable=enable,
            reason=reason_of(call),
            token=call.given_token,
        )
    except UnknownServiceError as error:
        raise HttpError(404, str(error)) from None
    await call.agent.sync.wait_synced()
    return Reply()
