"""The OpenAPI description and the route table agree."""

import json
import subprocess
import sys
from dataclasses import replace

import pytest

from agent.http.api.routes import ROUTES
from agent.http.openapi.document import document
from agent.http.openapi.operations import OPERATIONS
from tests.support.agents import running
from tests.support.own_network import run_in_own_network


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


@pytest.mark.slow
def test_the_description_is_not_loaded_at_the_start():
    program = "import sys, agent.daemon.run, agent.http.api.routes; print(*sys.modules)"
    assert "openapi" not in subprocess.check_output([sys.executable, "-c", program], text=True)


def test_the_plugin_of_schemathesis_is_not_loaded(pytestconfig):
    assert pytestconfig.pluginmanager.is_blocked("schemathesis")


@pytest.mark.system
def test_real_responses_match_the_description():
    run_in_own_network("empty", "tests/agent/http/api/openapi_cases.py", within=115)
