"""Who may use a consumer. The tests of all routes cover ACL tokens, foreign pages and hang-ups too."""

import pytest

from agent.config.http_tokens import HttpToken
from tests.support.agents import running

AGENT = 'agent "" { policy = "write" }'
DROP = 'event "drop" { policy = "read" }'
TOKENS = {
    "shop": f"{AGENT} {DROP}",
    "reader": DROP,
    "other": f'{AGENT} event "flush" {{ policy = "read" }}',
}


@pytest.fixture
async def agent():
    tokens = tuple(HttpToken(name, f"secret-of-{name}", rules) for name, rules in TOKENS.items())
    async with running(http_tokens=tokens) as one:
        await one.put("/v1/event/consumer/shop?name=drop")
        await one.put("/v1/event/fire/drop")
        yield one


async def writes(agent):
    cursor = (await agent.get("/v1/event/feed?consumer=shop")).json["Cursor"]
    return [
        ("PUT", "/v1/event/consumer/shop?name=drop"),
        ("PUT", f"/v1/event/ack/shop?cursor={cursor}"),
        ("DELETE", "/v1/event/consumer/shop"),
    ]


async def backlogs(agent, **headers):
    return [one["Backlog"] for one in (await agent.get("/v1/event/consumers", **headers)).json]


async def test_a_change_needs_the_right_to_change_the_agent_and_to_read_the_events(agent):
    async def status(name, method, target):
        headers = {"X-Consul-Token": f"secret-of-{name}"}
        return (await agent.ask(method, target, headers=headers)).status

    for request in await writes(agent):
        assert [await status(name, *request) for name in ("reader", "other")] == [403, 403]
    assert await status("other", "PUT", "/v1/event/consumer/shop?name=flush") == 403
    assert await status("shop", "PUT", "/v1/event/consumer/all") == 403
    assert await status("other", "GET", "/v1/event/feed?consumer=shop") == 403
    assert await status("reader", "GET", "/v1/event/feed?consumer=shop") == 200
    assert await backlogs(agent, Authorization="Bearer secret-of-other") == []
    assert await backlogs(agent, Authorization="Bearer secret-of-reader") == [1]

    assert [await status("shop", *request) for request in await writes(agent)] == [200] * 3


async def test_a_page_of_another_site_changes_nothing(agent):
    for method, target in await writes(agent):
        page = {"Origin": "https://other.example"}
        assert (await agent.ask(method, target, headers=page)).status == 403
        assert (await agent.get(target)).status == 405

    assert await backlogs(agent) == [1]
