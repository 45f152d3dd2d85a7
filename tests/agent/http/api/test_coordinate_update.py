"""PUT /v1/coordinate/update"""

import asyncio
import json
from typing import Any

import pytest

from tests.support.agents import TestAgent, eventually, running
from tests.support.forwarding import join, join_wan, server

pytestmark = pytest.mark.slow

UPDATE = "/v1/coordinate/update"


def at(x: Any) -> dict[str, Any]:
    return {"Vec": [x] + [0] * 7, "Error": 0.5, "Adjustment": 0, "Height": 0.001}


async def put(agent: TestAgent, target: str, **body: Any) -> tuple[int, str]:
    answer = await agent.put(target, json.dumps(body).encode())
    return answer.status, answer.text


async def register(agent: TestAgent, name: str) -> None:
    assert await put(agent, "/v1/catalog/register", Node=name, Address="127.0.0.9") == (200, "true")


async def names(agent: TestAgent, target: str = "/v1/coordinate/nodes") -> list[str]:
    return [entry["Node"] for entry in (await agent.get(target)).json]


@pytest.fixture
async def lead():
    async with server("lead", "dc1", bootstrap=True) as agent:
        await register(agent, "ext")
        await eventually(lambda: agent.store.catalog.node("lead"))
        yield agent


async def test_every_agent_accepts_and_lists_an_update(lead):
    async with server("follow", "dc1") as follow, running("web") as web:
        for agent in (follow, web):
            await join(agent, lead)
        for x, writer in enumerate((lead, follow, web)):
            assert await put(writer, UPDATE, Node="EXT", Coord=at(x)) == (200, "")
            entry = {"Node": "ext", "Segment": "", "Coord": at(x)}
            for reader in (lead, follow, web):
                assert (await reader.get("/v1/coordinate/node/ext")).json == [entry]
                assert entry in (await reader.get("/v1/coordinate/nodes")).json


async def test_an_update_reaches_another_datacenter(lead):
    async with server("far", "dc2") as far:
        await join_wan(far, lead)
        assert await put(far, f"{UPDATE}?dc=dc1", Node="ext", Coord=at(1)) == (200, "")
        assert await names(far, "/v1/coordinate/nodes?dc=dc1") == ["ext", "lead"]


@pytest.mark.parametrize(
    ("target", "body", "status"),
    [(UPDATE, {"Coord": at(2)}, 200), ("/v1/catalog/deregister", {}, 404)],
)
async def test_update_and_deregistration_wake_blocking_queries(lead, target, body, status):
    await put(lead, UPDATE, Node="ext", Coord=at(1))
    index = (await lead.get("/v1/coordinate/nodes")).index
    query = asyncio.ensure_future(lead.get(f"/v1/coordinate/node/ext?index={index}"))
    await eventually(lambda: lead.store.watch.waiting)
    await register(lead, "unrelated")

    await put(lead, target, Node="ext", **body)

    answer = await asyncio.wait_for(query, 10)
    assert (answer.status, answer.index) == (status, index + 1)


async def test_a_blocking_query_at_the_leader_times_out(lead):
    index = (await lead.get("/v1/coordinate/nodes")).index
    assert (await lead.get(f"/v1/coordinate/nodes?index={index}&wait=20ms")).index == index


async def test_a_new_node_inherits_no_coordinate(lead):
    for name in ("ext", "unknown"):
        assert await put(lead, UPDATE, Node=name, Coord=at(1)) == (200, "")
    await put(lead, "/v1/catalog/deregister", Node="ext")
    for name in ("ext", "unknown"):
        await register(lead, name)

    assert await names(lead) == ["lead"]


async def test_near_uses_sent_coordinates_of_the_same_segment(lead):
    for name, x, segment in (("a", 3, "other"), ("ext", 1, ""), ("z", 3, "")):
        await register(lead, name)
        await put(lead, UPDATE, Node=name, Segment=segment, Coord=at(x))

    assert await names(lead, "/v1/catalog/nodes?near=z") == ["z", "ext", "lead", "a"]


async def test_gossip_replaces_a_coordinate_sent_for_a_member(lead):
    await put(lead, UPDATE, Node="lead", Coord=at(5))
    assert (await lead.get("/v1/coordinate/node/lead")).json[0]["Coord"] == at(5)
    before = lead.agent.cluster.coordinate
    async with running("web") as web:
        await join(web, lead)
        await eventually(lambda: lead.agent.cluster.coordinate != before)

        assert (await lead.get("/v1/coordinate/node/lead")).json[0]["Coord"] != at(5)


async def test_a_client_answers_from_gossip_after_the_leader_left(lead):
    async with running("web") as web:
        await join(web, lead)
        await lead.agent.leave()
        await eventually(lambda: not web.agent.leader())

        assert "web" in await names(web)
        assert await put(web, UPDATE, Node="ext", Coord=at(1)) == (500, "No known Consul servers")


async def test_invalid_updates_are_rejected(lead):
    for body, status, text in (
        ({}, 400, "Coord is missing"),
        ({"Coord": at("a")}, 400, "Coord.Vec is not a list of numbers"),
        ({"Coord": at(10**400)}, 400, "Coord.Vec is not a list of numbers"),
        ({"Coord": {"Error": float("nan")}}, 400, "Coord.Error is not a number"),
        ({"Coord": at(1), "x": 1}, 400, 'json: unknown field "x"'),
        ({"Coord": {"Vec": [1]}}, 500, "incompatible coordinate"),
        ({"Coord": at(1e300)}, 500, "invalid coordinate"),
        ({"Coord": at(1), "Datacenter": "nowhere"}, 500, "No path to datacenter"),
    ):
        prefix = "Request decode failed: " if status == 400 else ""
        assert await put(lead, UPDATE, Node="ext", **body) == (status, prefix + text)
    assert await names(lead) == ["lead"]


async def test_updates_are_rejected_when_coordinates_are_disabled():
    async with running(disable_coordinates=True) as agent:
        assert await put(agent, UPDATE) == (401, "Coordinate support disabled")
