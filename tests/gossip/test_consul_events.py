"""`gossip.read_event` in a library member that shares a pool with an agent."""

import asyncio

import pytest

from gossip import Cluster, Config, FiredEvent, Gap, UserEvent, read_event
from gossip.consul_events import encode_event
from tests.support.agents import running

pytestmark = pytest.mark.slow

ID = "b54fe110-7af5-cafc-d1fb-afc8ba432b1c"


@pytest.mark.parametrize(
    ("query", "for_us", "for_our_services"),
    [
        ("", True, True),
        ("?serf", True, True),
        ("?node=^web", True, True),
        ("?node=^db", False, False),
        ("?service=shop&tag=v2", False, True),
        ("?service=shop&tag=v1", False, False),
    ],
)
async def test_an_event_fired_over_http_is_read_with_its_filters(query, for_us, for_our_services):
    async with running() as agent, Cluster(Config.lan("web-1", bind="127.0.0.1", port=0)) as member:
        events = member.subscribe(kinds=(UserEvent,))
        await member.join([agent.gossip])
        answer = await agent.put(f"/v1/event/fire/deploy{query}", b"v2")
        async with asyncio.timeout(30):
            event = await anext(events)

    plain = read_event(event, "web-1")
    serving = read_event(event, "web-1", services={"cache": ["v1"], "shop": ["v2"]})

    assert (plain is not None, serving is not None) == (for_us, for_our_services)
    if serving:
        assert (serving.name, serving.payload, serving.id) == ("deploy", b"v2", answer.json["ID"])


@pytest.mark.parametrize(
    ("name", "payload", "logged"),
    [
        ("consul:new-leader", b"one", False),
        ("consul:event:_rexec", encode_event(FiredEvent(ID, "_rexec")), False),
        ("consul:event:deploy", b"\xc1", True),
        ("consul:event:deploy", encode_event(FiredEvent(ID, "deploy", node_filter="(")), True),
    ],
)
def test_internal_and_damaged_events_are_skipped(name, payload, logged, caplog):
    assert read_event(UserEvent(1, name, payload, coalesce=False), "web-1") is None
    assert ("event dropped" in caplog.text) is logged


def test_other_items_of_a_subscription_are_skipped():
    assert read_event(Gap(1), "web-1") is None


@pytest.mark.parametrize("services", [["shop"], {"shop": "v2"}])
def test_services_of_the_wrong_type_are_rejected(services):
    with pytest.raises(TypeError):
        read_event(Gap(1), "web-1", services=services)
