"""Real responses against the OpenAPI description. `test_openapi.py` runs this in a namespace."""

import asyncio
import json
import os
import socket
import sys
from pathlib import Path
from uuid import UUID

import pytest
from jsonschema import Draft202012Validator
from openapi_spec_validator import OpenAPIV31SpecValidator

from agent.config.schema import Ports
from agent.http.api.routes import ROUTES
from agent.http.openapi.document import document
from tests.page.steps import handling
from tests.support.agents import eventually, running
from tests.support.loopback_only import OWN_NETWORK
from tests.support.processes import output_of

# Without the fixed wait, a generated index would block for minutes.
CONFIG = """
[parameters]
"query.wait" = "20ms"
"""
# A failed join and an unknown datacenter are 500, as in Consul. So crashes are found in the log.
CHECKS = "status_code_conformance,content_type_conformance,response_headers_conformance,response_schema_conformance"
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


async def checked(agent, template, query="", **names):
    """Send a request that has to succeed, and validate its response."""
    [(method, operation)] = STRICT["paths"][template].items()
    answer = await agent.ask(method.upper(), f"{template.format(**names)}?{query}")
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


@pytest.fixture
async def agent():
    """A server with a live member, one that left, and an event that was handled."""
    # Generated requests join arbitrary addresses, which must lead nowhere.
    assert os.environ.get(OWN_NETWORK) == "empty"
    assert [name for _, name in socket.if_nameindex()] == ["lo"]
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


def test_the_description_is_valid_openapi():
    OpenAPIV31SpecValidator(document(ROUTES)).validate()


async def test_ordinary_requests_get_described_responses(agent):
    """Generated requests seldom name a member or an event that exists."""
    retried = f"id={UUID(int=1)}&receipts&member=two&member=gone&member=nobody"
    for query in ("retain&member=two", "retain", retried, retried, "dc=*&receipts", "serf"):
        await checked(agent, FIRE, query, name="deploy")
    assert (await checked(agent, "/v1/event/receipts/{name}", name="deploy"))["Members"]
    assert (await checked(agent, "/v1/event/receipts/{name}", "expect=v2", name="deploy"))["Expect"]
    assert (await checked(agent, "/v1/event/retained"))["Events"]
    await checked(agent, "/v1/event/retained/{name}", name="deploy")
    await checked(agent, "/v1/event/aside/adopt")
    await checked(agent, "/v1/event/aside/discard")
    assert await checked(agent, "/v1/event/list")
    assert await checked(agent, "/v1/event/list", "detailed")
    assert (await checked(agent, "/v1/event/feed"))["Entries"]
    history = await checked(agent, "/v1/agent/history")
    assert history["Entries"]
    assert history["Events"]
    for node in ("one", "two", "gone"):
        assert await checked(agent, "/v1/agent/members/{node}/history", node=node)
        await checked(agent, "/v1/agent/members/{node}/explain", "ask", node=node)


async def test_generated_requests_get_described_responses(agent, tmp_path, caplog):
    (tmp_path / "openapi.json").write_text(json.dumps(STRICT))
    (tmp_path / "schemathesis.toml").write_text(CONFIG)
    process = await asyncio.create_subprocess_exec(
        Path(sys.executable).with_name("schemathesis"),
        "run",
        "openapi.json",
        f"--url=http://127.0.0.1:{agent.port}",
        f"--checks={CHECKS}",
        "--exclude-path-regex=/(stream|leave)$",  # streams never end, and leaving ends the agent
        "--phases=fuzzing",
        "--seed=1",
        "--max-examples=20",
        "--no-shrink",
        "--suppress-health-check=all",
        cwd=tmp_path,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    output = await output_of(process, within=100)
    assert process.returncode == 0, output
    assert f"Tested: {len(STRICT['paths']) - 3}" in output
    assert not [record for record in caplog.records if record.exc_info]
