"""/v1/agent/query: a query ends once all expected members have answered."""

import asyncio
from contextlib import AsyncExitStack
from typing import Any
lazy from collections.abc import AsyncIterator

import pytest

from agent.model.watches import event_handler_plans
from agent.watches.watcher import Watches
from tests.support.agents import eventually, running
lazy from tests.support.agents import TestAgent

pytestmark = pytest.mark.slow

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
        ("who?ack&node=one&node=two&node=two", ["one", "two"], ["one", "two"]),
        ("who?ack&tag=rack=.&tag=rack=t", ["three", "two"], ["three", "two"]),
        ("who?ack&tag=rack=t&tag=dc=dc1&node=one&node=two", ["two"], ["two"]),
        ("who?ack&tag=rack=t&tag=rack=o", [], []),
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
    pool[0].agent.answering.append(lambda _name: True)  # as with a stream of the RPC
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
    watches = Watches(one.http.ask, one.agent.cluster)
    try:
        watches.follow(event_handler_plans("query:load=echo 1"))
        async with asyncio.timeout(20):
            load = await one.put(f"/v1/agent/query/load?{LONG}")
            other = await one.put(f"/v1/agent/query/other?{LONG}")
    finally:
        await watches.close()

    assert senders(load, "response") == ["one"]
    assert senders(other, "response") == []


def states(answer):
    return {one["From"]: one["State"] for one in answer.json["Outcomes"]}


async def fails(_query):
    raise RuntimeError("broken")


async def too_large(_query):
    return bytes(2000)


async def says_nothing(_query):
    return None


@pytest.mark.virtual_time
@pytest.mark.parametrize(
    ("handler", "state", "problem"),
    [
        (fails, "failed", "a handler failed on 1 of 3 members"),
        (too_large, "too-large", "a handler failed on 1 of 3 members"),
        (says_nothing, "no-answer", ""),
        (None, "no-handler", "no member has a handler"),
    ],
)
async def test_the_answer_says_how_a_handler_fared(pool, handler, state, problem):
    if handler:
        pool[1].agent.cluster.on_query("job", handler)
    started = asyncio.get_running_loop().time()

    answer = await pool[0].put("/v1/agent/query/job?timeout=5s")

    assert asyncio.get_running_loop().time() - started < 1
    assert states(answer) == {"one": "no-handler", "two": state, "three": "no-handler"}
    assert (answer.json["Problem"], answer.json["Replies"]) == (problem, [])


@pytest.mark.virtual_time
async def test_a_handler_that_outlasts_the_query_is_a_problem(pool):
    pool[1].agent.cluster.query_handlers.others.append(lambda _query: asyncio.Future())

    answer = await pool[0].put("/v1/agent/query/job?node=two&timeout=5s")

    assert states(answer) == {"two": "running"}
    assert "still running" in answer.json["Problem"]


@pytest.mark.virtual_time
async def test_a_slow_answer_is_no_problem(pool):
    async def slow(_query):
        await asyncio.sleep(3)
        return b"late"

    pool[1].agent.cluster.on_query("job", slow)

    answer = await pool[0].put("/v1/agent/query/job?node=two&timeout=5s")

    assert (senders(answer, "response"), states(answer), answer.json["Problem"]) == (
        ["two"],
        {},
        "",
    )


@pytest.mark.virtual_time
async def test_a_member_that_does_not_reply_is_a_problem(pool):
    await pool[2].agent.cluster.close()

    answer = await pool[0].put("/v1/agent/query/who?ack&node=two&node=three&timeout=1s")

    assert answer.json["Problem"] == "no reply from 1 of 2 members"


@pytest.mark.virtual_time
async def test_a_sender_that_does_not_ask_for_outcomes_gets_none(pool):
    pool[1].agent.cluster.on_query("job", fails)
    cluster = pool[0].agent.cluster

    plain, asking = cluster.query("job"), cluster.query("job", outcomes=True)

    assert [reply async for reply in plain] == [reply async for reply in asking] == []
    assert (plain.outcomes, len(asking.outcomes)) == ({}, 3)
    assert "query_responses_unexpected" not in cluster.stats()


@pytest.mark.parametrize("failing", ["exit 3", "sleep 0.2; exit 3"])
async def test_of_two_handlers_one_may_answer_and_the_other_fail(one, failing):
    watches = Watches(one.http.ask, one.agent.cluster)
    try:
        entries = (f"query={failing}", "query=sleep 0.1; echo 1")
        watches.follow([plan for entry in entries for plan in event_handler_plans(entry)])
        answer = await one.put(f"/v1/agent/query/load?{LONG}")
    finally:
        await watches.close()

    assert senders(answer, "response") == ["one"]
    assert answer.json["Outcomes"] == [{"From": "one", "State": "failed", "Exit": 3}]


@pytest.mark.parametrize("selector", ["dc=dc2", "service=web", "filter=x", "tag=a=b&tag=all"])
async def test_a_selector_that_cannot_be_applied_is_refused(one, selector):
    assert (await one.put(f"/v1/agent/query/wipe?{selector}")).status == 400
