"""Builds the OpenAPI 3.1 document from the route table.

It covers ``/v1/event/*`` and the members, tags, changes, join, leave, force-leave, history, readiness
and targets of ``/v1/agent/``, with only the methods that ``strict_http_methods`` accepts. A flag has
the single value ``true``. The messages of streams and of ``?progress`` are described only as text.
"""

import re
lazy from collections.abc import Iterable

from agent.forward.messages import TOKEN_HEADER
from agent.http.endpoint import Forwards
from agent.http.openapi.operations import FLAG, GROUPS, JSON, OPERATIONS, WAIT, Operation, parameter
from agent.http.openapi.schemas import COUNT, SCHEMAS, TEXT, Schema
from agent.version import VERSION
lazy from agent.http.endpoint import Route

__all__ = ["document"]

_ERRORS = {
    "400": "A parameter or the body is invalid.",
    "403": "The token is missing, unknown or too weak, or the caller may not use this route.",
    "404": "There is no such object or path.",
    "421": "The `Host` header is not a name of this agent.",
    "429": "A limit is reached. Try again later.",
    "500": "The operation failed. As in Consul, some invalid requests get this status too.",
    "503": "The agent has not joined its pool yet. Try again later.",
}
_BODY_ERRORS = {"408": "The body arrived too slowly.", "413": "The body is too large."}
_PAYLOAD_ERRORS = _BODY_ERRORS | {
    "409": "The ID belongs to a rollout, or to an older event that differs or was replaced.",
    "501": "The request needs a feature that only Consul has.",
}
_SECURITY = {
    "bearer": {"type": "http", "scheme": "bearer"},
    "tokenHeader": {"type": "apiKey", "in": "header", "name": TOKEN_HEADER},
    "tokenParameter": {
        "type": "apiKey",
        "in": "query",
        "name": "token",
        "description": "Prefer a header: proxies log URLs.",
    },
}
_MANUAL_LINK = re.compile(r"\[([^]]+)\]\([^)]+\)")


def document(routes: Iterable[Route]) -> Schema:
    """Describe those routes that belong to `GROUPS`. Raise `KeyError` if one has no operation."""
    paths: dict[str, Schema] = {}
    for route in routes:
        tags = [name for name, beginnings in GROUPS.items() if route.path.startswith(beginnings)]
        if not tags:
            continue
        for operation in OPERATIONS[route.path]:
            methods = paths.setdefault(route.path + operation.rest, {})
            for method in route.methods.allowed(strict=True):
                if operation.method in {"", method}:
                    methods[method.lower()] = {"tags": tags} | _operation(route, operation)
    return {
        "openapi": "3.1.0",
        "info": {"title": "gossip-agent: events and membership", "version": VERSION},
        # The empty alternative: whether a token is needed depends on the agent's configuration.
        "security": [*({name: []} for name in _SECURITY), {}],
        "paths": dict(sorted(paths.items())),
        "components": {"schemas": SCHEMAS, "securitySchemes": _SECURITY},
    }


def _operation(route: Route, operation: Operation) -> Schema:
    permission = route.access.text
    if variant := route.variant:
        names = ", ".join(f"`{name}`" for name in sorted(variant.parameters))
        permission = f"{permission or 'none'}; with any of {names}, {variant.route.access.text}"
    text = f"{route.description}\n\nPermission: {permission}."
    described: Schema = {
        "operationId": operation.name,
        "description": _MANUAL_LINK.sub(r"\1", text),
        "parameters": _parameters(route, operation),
        "responses": _responses(route, operation),
    }
    if route.body:
        payload = {"application/octet-stream": TEXT | {"format": "binary"}}
        described["requestBody"] = {"content": _content(payload)}
    elif operation.request:
        content = _content({JSON: operation.request})
        described["requestBody"] = {"required": True, "content": content}
    elif operation.text_body:
        content = _content({"text/plain": TEXT})
        described["requestBody"] = {"description": operation.text_body, "content": content}
    return described


def _parameters(route: Route, operation: Operation) -> list[Schema]:
    found = list(operation.parameters)
    if route.blocks:
        found += [parameter("index", COUNT, "Wait for `X-Consul-Index` to change from this."), WAIT]
    if route.filters:
        found.append(parameter("filter", TEXT, "An expression in Consul's filter language."))
    if route.forwards is Forwards.DATACENTER:
        text = "The datacenter, or `*` for all." if route.fans_out else "The datacenter."
        found.append(parameter("dc", TEXT, text))
    if JSON in operation.content:
        found.append(parameter("pretty", FLAG, "Indent the JSON."))
    return found


def _responses(route: Route, operation: Operation) -> Schema:
    headers = dict(operation.headers)
    if route.blocks:
        headers["X-Consul-Index"] = "The `index` for the next blocking query."
    success: Schema = {"description": "Success."}
    if headers:
        success["headers"] = {
            name: {"description": text, "schema": TEXT} for name, text in headers.items()
        }
    if operation.content:
        success["content"] = _content(operation.content)
    responses = {"200": success}
    if operation.rest:
        responses["301"] = {"description": "The path has empty or dot segments."}
    errors = _ERRORS | _PAYLOAD_ERRORS if route.body else _ERRORS
    if operation.request or operation.text_body:
        errors = errors | _BODY_ERRORS
    for status, text in (errors | operation.errors).items():
        responses[status] = {"description": text, "content": _content({"text/plain": TEXT})}
    if operation.not_found:
        responses["404"] = {"description": operation.not_found}
    if operation.partial_failure:
        content = _content({JSON: operation.content[JSON]})
        responses["502"] = {"description": operation.partial_failure, "content": content}
    return dict(sorted(responses.items()))


def _content(schemas: dict[str, Schema]) -> Schema:
    return {media_type: {"schema": schema} for media_type, schema in schemas.items()}
