"""/v1/agent/query: a query ends once all expected members have answered."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING, Any

import pytest

from agent.model.watches import event_handler_plans
from agent.watches.watcher import Watches
from tests.support.agents import eventually, running

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from tests.support.agents import TestAgent

LONG = "timeout=60s"
"""Longer than the test timeout, so a query that waits this long fails the test."""


@pytest.fixture
async def pool() -> AsyncIterator[list[TestAgent]]:
    """Three agents; two and three answer ``load``, all answer ``who``."""
    async with AsyncExitStack() as stack:
        agents = [
            await stack.enter_async_context(running(name, tags={"rack": name[0]}))
            for name in ("one", "two", "three")
        ]
        for agent in agents:
            cluster = agent.agent.cluster
            cluster.on_query("who", lambda _query: b"me")
            if agent is not agents[0]:
                cluster.on_query("load", lambda _query: b"1")
                await cluster.join([agents[0].gossip])
        for agent in agents:
            await eventually(lambda agent=agent: len(agent.agent.cluster.members()) == 3)
        yield agents


def senders(answer: Any, kind: str) -> list[str]:
    return sorted(reply["From"] for reply in answer.json["Replies"] if reply["Type"] == kind)


@pytest.mark.parametrize(
    ("query", "acks", "answers"),
    [
        ("who?ack", ["one", "three", "two"], ["one", "three", "two"]),
        ("who?", [], ["one", "three", "two"]),
        ("load?ack", ["one", "three", "two"], ["three", "two"]),
        ("load?ack&node=two", ["two"], ["two"]),
        ("load?ack&tag=rack=t", ["three", "two"], ["three", "two"]),
        ("unknown?ack&node=one", ["one"], []),
        ("unknown?node=one", [], []),
        ("unknown?tag=rack=x", [], []),
    ],
)
async def test_a_query_ends_when_all_have_answered(
    pool: list[TestAgent], query: str, acks: list[str], answers: list[str]
) -> None:
    async with asyncio.timeout(20):
        answer = await pool[0].put(f"/v1/agent/query/{query}&{LONG}")

    assert (senders(answer, "ack"), senders(answer, "response")) == (acks, answers)


@pytest.mark.virtual_time
async def test_a_query_waits_for_members_that_may_answer(pool: list[TestAgent]) -> None:
    started = asyncio.get_running_loop().time()

    answer = await pool[1].put("/v1/agent/query/load?ack&timeout=500ms")

    assert 0.5 <= asyncio.get_running_loop().time() - started < 0.505
    assert senders(answer, "response") == ["three", "two"]


@pytest.mark.virtual_time
async def test_a_ping_waits_for_members_that_are_not_known(one: TestAgent) -> None:
    started = asyncio.get_running_loop().time()

    answer = await one.put("/v1/agent/query/_serf_ping?ack&timeout=300ms")

    assert 0.3 <= asyncio.get_running_loop().time() - started < 0.305
    assert senders(answer, "ack") == ["one"]


async def test_the_handlers_of_this_node_are_waited_for(one: TestAgent) -> None:
    watches = Watches(one.http.ask, one.agent.user_events)
    one.agent.answering.append(watches.may_answer)
    try:
        watches.follow(event_handler_plans("query:load=echo 1"))
        async with asyncio.timeout(20):
            load = await one.put(f"/v1/agent/query/load?{LONG}")
            other = await one.put(f"/v1/agent/query/other?{LONG}")
    finally:
        await watches.close()

    assert senders(load, "response") == ["one"]
    assert senders(other, "response") == []
