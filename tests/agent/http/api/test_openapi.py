"""The OpenAPI description and the route table agree."""

import json
import subprocess
import sys
from dataclasses import replace
from functools import partial
from uuid import UUID

import pytest

from agent.http.api.routes import ROUTES
from agent.http.openapi.document import document
from agent.http.openapi.operations import OPERATIONS
from tests.support.agents import running
from tests.support.described import CATEGORIES, FIRE, checked, server_with_a_past
from tests.support.own_network import run_in_own_network


@pytest.fixture
async def agent():
    async with server_with_a_past() as server:
        yield server


async def test_the_agent_describes_every_route_of_events_and_membership():
    async with running() as agent:
        answer = await agent.ask("GET", "/v1/openapi.json")
    assert json.loads(answer.body) == document(ROUTES)


def test_every_operation_has_a_route():
    assert OPERATIONS.keys() <= {route.path for route in ROUTES}


@pytest.mark.parametrize("path", ["/v1/event/new", "/v1/agent/members/new"])
def test_a_new_route_cannot_be_left_undescribed(path):
    with pytest.raises(KeyError, match=path):
        document([replace(next(iter(ROUTES)), path=path)])


def test_the_description_is_not_loaded_at_the_start():
    program = "import sys, agent.daemon.run, agent.http.api.routes; print(*sys.modules)"
    assert "openapi" not in subprocess.check_output([sys.executable, "-c", program], text=True)


def test_the_plugin_of_schemathesis_is_not_loaded(pytestconfig):
    assert pytestconfig.pluginmanager.is_blocked("schemathesis")


async def test_ordinary_requests_get_described_responses(agent):
    """Generated requests seldom name a member or an event that exists."""
    retried = f"id={UUID(int=1)}&receipts&member=two&member=gone&member=nobody"
    consumer = partial(checked, agent, "/v1/event/consumer/{consumer}", consumer="shop")
    await consumer("name=drop", method="put")
    await checked(agent, FIRE, name="drop")
    assert (await checked(agent, "/v1/event/consumers"))[0]["BacklogSince"]
    cursor = (await checked(agent, "/v1/event/feed", "consumer=shop"))["Cursor"]
    await checked(agent, "/v1/event/ack/{consumer}", f"cursor={cursor}", consumer="shop")
    await consumer(method="delete")
    for query in ("retain&member=two", "retain", retried, retried, "dc=*&receipts", "serf"):
        await checked(agent, FIRE, query, name="deploy")
    assert (await checked(agent, "/v1/event/receipts/{name}", name="deploy"))["Members"]
    assert (await checked(agent, "/v1/event/receipts/{name}", "expect=v2", name="deploy"))["Expect"]
    assert (await checked(agent, "/v1/event/retained"))["Events"]
    for method in ("get", "delete"):
        await checked(agent, "/v1/event/retained/{name}", method=method, name="deploy")
    await checked(agent, "/v1/agent/tags", body=b'{"Tags": {"a": "b"}, "DeleteTags": ["c"]}')
    await checked(agent, "/v1/event/aside/adopt")
    await checked(agent, "/v1/event/aside/discard")
    assert await checked(agent, "/v1/event/list")
    assert await checked(agent, "/v1/event/list", "detailed")
    assert (await checked(agent, "/v1/event/feed"))["Entries"]
    assert await checked(agent, "/v1/agent/targets", "port=9100")
    history = await checked(agent, "/v1/agent/history")
    assert history["Entries"]
    assert history["Events"]
    for node in ("one", "two", "gone"):
        assert await checked(agent, "/v1/agent/members/{node}/history", node=node)
        await checked(agent, "/v1/agent/members/{node}/explain", "ask", node=node)


@pytest.mark.system
def test_the_description_is_valid_openapi():
    # Only the system tier installs it.
    from openapi_spec_validator import OpenAPIV31SpecValidator  # noqa: PLC0415

    OpenAPIV31SpecValidator(document(ROUTES)).validate()


@pytest.mark.system
@pytest.mark.parametrize("category", CATEGORIES)
def test_generated_requests_get_described_responses(category):
    case = f"test_generated_requests_get_described_responses[{category}]"
    run_in_own_network("empty", f"tests/agent/http/api/openapi_cases.py::{case}", within=115)
