"""Fires events through an agent's HTTP API, and reads their receipts."""

from contextlib import asynccontextmanager

from tests.support.agents import eventually, running

__all__ = ["ID", "fire", "logged", "refused_id", "state", "states", "trio", "verdict"]

ID = "0c9a0f11-5fae-4f56-8edf-3ef68c7cd0d4"


@asynccontextmanager
async def trio(**settings):
    async with (
        running("a", **settings) as a,
        running("b", **settings) as b,
        running("c", **settings) as c,
    ):
        await b.agent.join(a.gossip)
        await c.agent.join(a.gossip)
        await eventually(lambda: all(len(x.agent.cluster.members()) == 3 for x in (a, b, c)))
        yield a, b, c


async def fire(agent, target, body=b"", status=200, seconds=10):
    answer = await agent.ask("PUT", f"/v1/event/fire/{target}", body=body, seconds=seconds)
    assert answer.status == status, answer.text
    return answer.json


async def refused_id(agent, target, body=b""):
    """Fire, and return whether the agent says that the ID belongs to another event."""
    answer = await agent.ask("PUT", f"/v1/event/fire/{target}", body=body)
    return answer.status == 409 and "has another payload or selector" in answer.text


def states(answer):
    members = answer["Receipts"]["Members"]
    return {name: (one["State"], one["Exit"]) for name, one in members.items()}


async def state(agent, target, body=b""):
    """Return the receipt of an agent that is alone."""
    return states(await fire(agent, target, body))["one"]


async def logged(agent):
    return (await agent.get("/v1/event/feed")).json["Entries"]


def verdict(answer):
    return answer["Receipts"]["Complete"], answer["Receipts"]["Reason"]
