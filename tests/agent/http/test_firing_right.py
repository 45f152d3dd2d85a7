"""A client that may not fire makes no member run a check. In virtual time."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from agent.config.http_tokens import HttpToken
from agent.http.query import FLAGS
from tests.agent.acl.test_routes import RESOURCES, rules
from tests.agent.commands.test_rollout_health import Fleet
from tests.support.agents import eventually
from tests.support.every_route import answer_of, requests
from tests.support.firing import ID, fire
from tests.support.forwarding import two_datacenters
from tests.support.handlers import handling

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]

READER = HttpToken("reader", "r" * 32, rules(dict.fromkeys(RESOURCES, "read")))
WRITER = HttpToken("writer", "w" * 32, 'event "deploy" { policy = "write" }')
LOCAL, FAR, LISTED = "127.0.0.1", "192.0.2.9", "198.51.100.7"
OPENED = {"allow_write_http_from": ("198.51.100.0/24",), "allow_origins": ("https://ci.example",)}
CROSS_SITE = {"Sec-Fetch-Site": "cross-site"}
REFUSED = {
    "another machine": ({}, {}, FAR),
    "a proxy": ({}, {"X-Forwarded-For": FAR}, LOCAL),
    "another site": ({}, CROSS_SITE, LOCAL),
    "a token that reads": ({"http_tokens": (READER,)}, {"X-Consul-Token": READER.secret}, LOCAL),
}
"""The agent's settings, and the client's headers and address."""
ADMITTED = {
    "this machine": ({}, {"Host": "web.node.consul"}, LOCAL),
    "a listed network": ({"http_config": OPENED}, {}, LISTED),
    "a listed origin": (
        {"http_config": OPENED},
        CROSS_SITE | {"Origin": "https://ci.example"},
        LOCAL,
    ),
    "a token that fires": ({"http_tokens": (WRITER,)}, {"X-Consul-Token": WRITER.secret}, LOCAL),
}
UNTRIED = "this client may not have it run"
ALL_FLAGS = "&".join(sorted(FLAGS - {"read-only", "consistent", "wan"}))
QUERIES = (
    "",
    "expect=v2",
    "expect=v2&read-only=false",
    "dc=*",
    f"id={ID}",
    f"expect=v2&{ALL_FLAGS}",
)


class CountingFleet(Fleet):
    runs = 0

    async def check(self, *args, **options):
        self.runs += 1
        return await super().check(*args, **options)


@pytest.fixture
async def fleet(tmp_path, monkeypatch):
    async with AsyncExitStack() as stack:
        fleet = CountingFleet(stack, tmp_path)
        monkeypatch.setattr("agent.watches.script.run_program", fleet.handle)
        monkeypatch.setattr("agent.check_runners.script.run_program", fleet.check)
        yield fleet


async def kill_a_rollout(fleet, settings):
    """Leave a member whose check lacks a result, for ``?expect=`` and for the rollout's gate."""
    await fleet.start("ci")
    await fleet.start("w1", **settings)
    await fleet.register("w1", Interval="1000h")
    rollout = asyncio.create_task(fleet.roll_out("-healthy=10s -wait=1h"))
    await eventually(lambda: fleet.ran)
    rollout.cancel()
    await asyncio.sleep(15)
    fleet.runs = 0
    return fleet.agents["w1"]


@pytest.mark.parametrize("client", REFUSED)
async def test_no_route_runs_a_check_for_a_client_that_may_not_fire(fleet, client):
    settings, headers, source = REFUSED[client]
    one = await kill_a_rollout(fleet, settings)
    assert (await answer_of(one, "PUT", "/v1/event/fire/deploy", headers, source=source))[0] == 403

    for _, method, path in requests(one, ("deploy", "web", "w1/explain")):
        for query in QUERIES:
            await answer_of(one, method, f"{path}?{query}", headers, source=source)
            assert fleet.runs == 0, f"{method} {path}?{query}"

    status, text = await answer_of(
        one, "GET", "/v1/event/receipts/deploy?expect=v2", headers, source=source
    )
    assert (status, UNTRIED in text) == (200, True)


async def test_a_client_whose_fire_is_blocked_has_no_check_run(fleet):
    one = await kill_a_rollout(fleet, {"http_config": {"block_endpoints": ("/v1/event/fire",)}})

    status, text = await answer_of(one, "GET", "/v1/event/receipts/deploy?expect=v2", {})

    assert (status, UNTRIED in text, fleet.runs) == (200, True, 0)


@pytest.mark.parametrize("query", ["", "expect=v2"])
@pytest.mark.parametrize("client", ADMITTED)
async def test_a_client_that_may_fire_has_checks_run(fleet, client, query):
    settings, headers, source = ADMITTED[client]
    one = await kill_a_rollout(fleet, settings)

    _, text = await answer_of(
        one, "GET", f"/v1/event/receipts/deploy?{query}", headers, source=source
    )

    assert fleet.runs == 1, text


async def test_a_forwarded_request_keeps_what_the_first_agent_has_seen(fleet):
    target = "/v1/event/receipts/deploy?dc=dc1&expect=v2"
    async with (
        two_datacenters(enable_script_checks=True) as (there, *_, here),
        handling(there, "latest:deploy=true"),
    ):
        fleet.agents["w1"] = there
        await fleet.register("w1", Interval="1000h")
        await fire(there, "deploy?receipts=handled", b"v2")
        fleet.runs = 0

        for refused in (target, f"{target}&read-only=false", f"http://localhost{target}#"):
            status, text = await answer_of(here, "GET", refused, {}, source=FAR)
            assert (status, UNTRIED in text, fleet.runs) == (200, True, 0)
        status, text = await answer_of(here, "GET", target, {})
        assert (status, UNTRIED in text, fleet.runs) == (200, False, 1)
