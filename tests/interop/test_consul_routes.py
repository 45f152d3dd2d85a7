"""The documentation's table of routes says correctly which ones Consul has."""

import pytest

from agent.http.api.routes import ROUTES
from agent.http.reference import OURS
from simulations.local.http_requests import request

pytestmark = pytest.mark.interop


async def test_consul_has_exactly_the_routes_that_are_not_marked_as_ours(start_consul):
    consul = await start_consul("genuine")
    paths = {route.path for route in ROUTES if route.path.startswith("/v1/")}

    answers = {one: await request(consul.http, "OPTIONS", one, check=False) for one in paths}

    assert {one for one, answer in answers.items() if answer.status == 404} == OURS & paths
