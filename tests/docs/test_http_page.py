"""Sends the requests that open the HTTP reference to real agents, and compares the responses."""

import json
import re
from contextlib import AsyncExitStack
from typing import Any
lazy from pathlib import Path

import pytest

from gossip import MemberStatus
from simulations.local.http_requests import request
from simulations.local.ports import Ports
from simulations.local.wait import eventually
from tests.support.clients import ours
from tests.support.pages import blocks, commands, section
lazy from simulations.local.http_requests import Response

pytestmark = pytest.mark.slow

TEXT = section("reference/http-api", "Members") + section("reference/http-api", "Events")
ADDRESS = "127.0.0.1:8311"
"""The gossip address of web-2 on the page."""
VARYING = {"Port", "id", "build", "ID", "CreateIndex", "ModifyIndex"}


def example(heading: str) -> str:
    _, found, text = TEXT.partition(f"### {heading}\n")
    assert found, heading
    return text.partition("\n### ")[0]


def stable(value: Any) -> Any:
    """Replace the values that differ between executions by their types."""
    if isinstance(value, list):
        return [stable(one) for one in value]
    if isinstance(value, dict):
        return {key: type(one) if key in VARYING else stable(one) for key, one in value.items()}
    return value


def shown(heading: str) -> Any:
    (response,) = blocks("json", example(heading))
    return stable(json.loads(response))


def test_the_numbers_of_status_are_those_of_the_library() -> None:
    rows = re.findall(r"\b(\d) for\s(\w+)", example("List members"))

    assert {int(number): name for number, name in rows} == {
        status.value: status.name.lower() for status in MemberStatus if status.value
    }


async def test_real_agents_answer_as_the_page_shows(tmp_path: Path) -> None:
    async with AsyncExitStack() as stack:
        ports = stack.enter_context(Ports())
        one = ours("web-1", tmp_path, ports, "-server", "-bootstrap")
        two = ours("web-2", tmp_path, ports, "-tag=app=web")
        address = f"127.0.0.1:{two.gossip[1]}"
        for agent in (one, two):
            stack.push_async_callback(agent.process.close)
            await agent.start()
            await agent.ready(30)

        async def send(heading: str, query: str = "") -> Response:
            (words,) = commands("curl", example(heading))
            options = dict(zip(words[1:-1:2], words[2:-1:2], strict=True))
            path = words[-1].removeprefix("localhost:8500").replace(ADDRESS, address) + query
            body = options.get("-d", "").encode()
            return await request(one.http, options.get("-X", "GET"), path, body, check=False)

        async def members(query: str = "") -> dict[str, Any]:
            return {row["Name"]: row for row in (await send("List members", query)).json()}

        async def becomes(status: int | None, health: list[str]) -> None:
            async def is_there() -> bool:
                checks = await send("Health of a node")
                return (
                    checks.status == 200
                    and [check["Status"] for check in checks.json()] == health
                    and (await members()).get("web-2", {}).get("Status") == status
                )

            await eventually(is_there, within=60, what=f"status {status} and health {health}")

        joined = await send("Join")
        assert (joined.status, joined.body) == (200, b"")
        await becomes(1, ["passing"])
        assert stable((await members())["web-2"]) == shown("List members")
        assert set(await members("?wan=1")) == {"web-1.dc1"}
        assert set(await members("?wan")) == {"web-1", "web-2"}

        assert stable((await send("Fire an event")).json()) == shown("Fire an event")

        async def listed() -> Any:
            return (await send("List events")).json()

        await eventually(listed, within=20, what="the event")
        (event,) = stable(await listed())
        assert event["LTime"] > 0
        assert [event | {"LTime": 2}] == shown("List events")

        await two.process.kill()
        await becomes(4, ["critical"])
        assert stable((await send("Health of a node")).json()) == shown("Health of a node")
        refused = await send("Join")
        (error,) = blocks("text", example("Join"))
        assert refused.status == 500
        assert refused.body.decode().strip() == error.replace(ADDRESS, address).strip()

        forced = await send("Force-leave")
        assert (forced.status, forced.body, forced.headers["X-Node-Found"]) == (200, b"", "true")
        await becomes(3, [])
        await send("Force-leave", "?prune")
        await becomes(None, [])

        left = await send("Leave")
        assert (left.status, left.body) == (200, b"")
