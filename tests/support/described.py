"""Holds an agent's responses against its OpenAPI description."""

import json
from contextlib import asynccontextmanager

from jsonschema import Draft202012Validator

from agent.config.schema import Ports
from agent.http.api.routes import ROUTES
from agent.http.openapi.document import document
from tests.page.steps import handling
from tests.support.agents import eventually, running

FIRE = "/v1/event/fire/{name}"


def closed(schema):
    """Forbid the fields that the description does not name."""
    if isinstance(schema, list):
        return [closed(one) for one in schema]
    if not isinstance(schema, dict):
        return schema
    copy = {key: closed(value) for key, value in schema.items()}
    if "properties" in copy:
        copy["additionalProperties"] = False
    return copy


STRICT = closed(document(ROUTES))
CATEGORIES = sorted({path.split("/")[2] for path in STRICT["paths"]})


async def checked(agent, template, query="", body=None, method=None, **names):
    """Send a request that has to succeed, and validate its response."""
    operations = STRICT["paths"][template]
    if method is None:
        [method] = operations
    operation = operations[method]
    answer = await agent.ask(method.upper(), f"{template.format(**names)}?{query}", body=body)
    assert answer.status == 200, answer.body
    content = operation["responses"]["200"].get("content")
    if content is None:
        assert not answer.body
        return None
    data = json.loads(answer.body)
    schema = content["application/json"]["schema"] | {"components": STRICT["components"]}
    errors = Draft202012Validator(schema).iter_errors(data)
    assert not (found := [f"{one.json_path}: {one.message}" for one in errors]), "\n".join(found)
    return data


@asynccontextmanager
async def server_with_a_past():
    """A server with a live member, one that left, and an event that was handled."""
    async with (
        running(server=True, bootstrap=True, ports=Ports(http=0, serf_lan=0, server=0)) as one,
        handling("two", "echo broken >&2; exit 3") as two,
    ):
        await one.monitor.start()  # the history
        address = f"127.0.0.1:{one.agent.cluster.local_member().port}"
        await checked(two, "/v1/agent/join/{address}", address=address)
        async with running("gone") as gone:
            await checked(gone, "/v1/agent/join/{address}", address=address)
            await checked(gone, "/v1/agent/leave")
        await eventually(lambda: len(one.agent.cluster.members()) == 3)
        fired = await checked(one, FIRE, "receipts=handled", name="deploy")
        assert fired["Receipts"]["Members"]["two"]["Exit"] == 3
        yield one
