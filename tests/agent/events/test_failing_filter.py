"""A filter that fails selects nobody: the event is hidden, and reported as missed."""

from contextlib import contextmanager

import pytest

from gossip import consul_events
from gossip.consul_events import EVENT_PREFIX, FiredEvent, encode_event
from gossip.wire.messages import UserMessage
from gossip.wire.serf import UserEvent
from tests.support.agents import eventually, running
from tests.support.firing import ID, fire, logged, states, trio

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]


@contextmanager
def no_memory_at(name):
    """Let the filters of events fail at one agent."""
    searches = consul_events.searches

    def failing(pattern, text):
        if text == name:
            raise MemoryError
        return searches(pattern, text)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(consul_events, "searches", failing)
        yield


async def kinds(agent):
    return [(entry["Kind"], entry.get("Name")) for entry in await logged(agent)]


async def test_an_event_for_another_member_is_not_shown():
    async with trio() as (a, b, c):
        with no_memory_at("b"):
            await fire(a, "wipe?member=c&receipts")
            await fire(a, "next?receipts")

        assert await kinds(b) == [("missed", None), ("event", "next")]
        assert [event["Name"] for event in (await b.get("/v1/event/list")).json] == ["next"]
        assert b.agent.cluster.stats()["events_missed"] == "1"
        assert await kinds(c) == [("event", "wipe"), ("event", "next")]


async def test_the_sender_learns_of_the_loss_and_a_copy_is_not_taken_for_a_repeat():
    request = f"deploy?member=b&member=c&id={ID}&receipts"
    async with trio() as (a, b, c):
        with no_memory_at("b"):
            first = await fire(a, request)
        async with running("newcomer") as newcomer:  # it lacks the event, so it sends a copy
            await newcomer.agent.join(a.gossip)
            second = await fire(newcomer, request)

        assert (first["Receipts"]["Complete"], states(first)["b"]) == (False, ("missed", None))
        assert (second["Receipts"]["Complete"], states(second)["b"]) == (True, ("received", None))
        assert await kinds(b) == [("missed", None), ("event", "deploy")]
        assert await kinds(c) == [("event", "deploy")]


async def test_an_event_of_consul_counts_as_one_of_an_unknown_sender():
    payload = encode_event(FiredEvent(ID, "wipe", node_filter="db"))
    message = UserMessage(UserEvent(100, f"{EVENT_PREFIX}wipe", payload, False).encode())
    async with trio() as (a, b, _):
        with no_memory_at("b"):
            node = b.agent.cluster.node
            node.receive_packet(message.encode(), ("127.0.0.1", 1), 0.0)
            await fire(a, "next?receipts")
            await eventually(lambda: len(b.agent.cluster.feed.read()) == 2)

        missed, _ = await logged(b)
        assert (missed["Kind"], missed["Origin"], missed["Count"]) == ("missed", None, 1)
