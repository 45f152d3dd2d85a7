"""The routes of the HTTP API, and what its OpenAPI description says."""

import asyncio

from agent.http.api import tokens
from agent.http.api.routes import ROUTES
from agent.http.openapi.document import document
from tests.support.agents import running
from tests.support.surface.lines import requires, shown

MEMBER_VIEWS = ("history", "explain")


def routes():
    for route in ROUTES:
        for method in route.methods.allowed(strict=False):
            yield f"{route.path} {method}"
        for method in route.methods.allowed(strict=True):
            yield f"{route.path} {method} with strict_http_methods"
        if route.blocks:
            yield f"{route.path} blocks"
        if route.filters:
            yield f"{route.path} filters"
    for kind in tokens.KINDS:
        yield f"/v1/agent/token/{kind} PUT"
    # With a factory, the runner leaves the thread's current loop alone.
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        views = runner.run(_served_member_views())
    for view in views:
        yield f"/v1/agent/members/<node>/{view} GET"


async def _served_member_views():
    async with running("one") as agent:
        return [
            view
            for view in MEMBER_VIEWS
            if (await agent.get(f"/v1/agent/members/one/{view}")).status == 200
        ]


def openapi():
    described = document(ROUTES)
    inputs = set()
    for path, methods in described["paths"].items():
        for method, operation in methods.items():
            yield from _operation(f"{path} {method.upper()}", operation)
            for content in operation.get("requestBody", {}).get("content", {}).values():
                inputs.update(_types(content["schema"]))
    for name, schema in described["components"]["schemas"].items():
        yield from describe_schema(name, schema, is_input=name in inputs)


def _operation(name, operation):
    yield f"{name} is {operation['operationId']}"
    required = []
    for parameter in operation["parameters"]:
        label = f"{parameter['in']}:{parameter['name']}"
        yield from describe_schema(f"{name} {label}", parameter["schema"], is_input=True)
        if parameter.get("required"):
            required.append(label)
    body = operation.get("requestBody", {})
    if body.get("required"):
        required.append("body")
    yield requires(name, required)
    for media_type, content in body.get("content", {}).items():
        yield from describe_schema(f"{name} body {media_type}", content["schema"], is_input=True)
    for status, response in operation["responses"].items():
        for header in response.get("headers", ()):
            yield f"{name} {status} header:{header}"
        for media_type, content in response.get("content", {}).items():
            if media_type != "text/plain" or status == "200":  # errors are sentences for people
                label = f"{name} {status} {media_type}"
                yield from describe_schema(label, content["schema"], is_input=False)


def describe_schema(name, schema, *, is_input):
    """Yield the lines of a JSON schema.

    An input may gain types, but no required field. With an output it is the other way round.
    """
    options = _alternatives(schema)
    types = sorted({kind for option in options for kind in _types(option)})
    if is_input:
        yield from (f"{name} accepts {kind}" for kind in types)
    else:
        yield f"{name} is {' or '.join(types)}"
    for option in options:
        values = [option["const"]] if "const" in option else option.get("enum", ())
        yield from (f"{name} can be {shown(value)}" for value in values)
        if "default" in option:
            yield f"{name} = {shown(option['default'])}"
        required = option.get("required", ())
        if not is_input:
            yield from (f"{name}.{key} always present" for key in required)
        elif "properties" in option:
            yield requires(name, required)
        for suffix, inner in _parts(option).items():
            yield from describe_schema(name + suffix, inner, is_input=is_input)


def _alternatives(schema):
    if options := schema.get("anyOf") or schema.get("oneOf"):
        return [inner for option in options for inner in _alternatives(option)]
    return [schema]


def _types(schema):
    if "$ref" in schema:
        return [schema["$ref"].rpartition("/")[2]]
    kind = schema.get("type", "any")
    return kind if isinstance(kind, list) else [kind]


def _parts(schema):
    parts = {f".{key}": inner for key, inner in schema.get("properties", {}).items()}
    for suffix, keyword in (("[]", "items"), (".*", "additionalProperties")):
        if isinstance(schema.get(keyword), dict):
            parts[suffix] = schema[keyword]
    return parts
