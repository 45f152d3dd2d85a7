"""An agent with Serf's RPC holds an event for tags that a client may be about to set."""

import asyncio

import pytest

from agent.rpc.server import RpcServer
from gossip.consul_events import EVENT_PREFIX, FiredEvent, TagSelector, encode_event
from gossip.delivery import event_feed
from gossip.wire.receipt import ReceiptState
from simulations.peers import SerfRpc
from tests.agent.http.api.test_stream import watching
from tests.support.agents import eventually, running
from tests.support.firing import ID, fire, logged
from tests.support.handlers import handling

pytestmark = pytest.mark.slow

RPC = {"rpc_addr": "127.0.0.1:0"}


async def fire_for_web_and_for_all(one):
    """Fire as a sender does that has seen this agent's tags of an earlier start."""
    event = FiredEvent(ID, "deploy", b"web", tag_selector=TagSelector(("app=web",)))
    await one.agent.cluster.fire(EVENT_PREFIX + "deploy", encode_event(event), coalesce=False)
    await fire(one, "deploy", b"all")


async def set_tags(one, tags):
    rpc = RpcServer(one.agent)
    await rpc.start()
    try:
        host, _, port = rpc.address.rpartition(":")
        async with SerfRpc((host, int(port))) as client:
            await client.tags(tags)
    finally:
        await rpc.close()


def receipt(one):
    feed = one.agent.cluster.feed
    *_, oldest = feed.events()
    return feed.judges(oldest, False).state


async def shown(one):
    """Return the payloads in the event list and in the feed, in base64."""
    listed = (await one.get("/v1/event/list")).json
    return [[event["Payload"] for event in events] for events in (listed, await logged(one))]


async def test_a_handler_runs_the_event_once_the_rpc_has_set_its_tag_in_two_steps(tmp_path):
    ran = tmp_path / "ran"
    ran.touch()
    async with running(**RPC) as one, handling(one, f"user:deploy=echo $(cat) >>{ran}"):
        await fire_for_web_and_for_all(one)
        await set_tags(one, {"app": "warming"})
        assert await shown(one) == [[], []]
        await set_tags(one, {"app": "web"})

        await eventually(lambda: ran.read_text().split() == ["web", "all"])
        assert await shown(one) == [["d2Vi", "YWxs"]] * 2
        assert receipt(one) is ReceiptState.RECEIVED


@pytest.mark.virtual_time
async def test_no_reader_gets_the_event_if_its_tag_does_not_come():
    clock = asyncio.get_running_loop().time
    began = clock()
    async with running(**RPC) as one:
        await fire_for_web_and_for_all(one)
        assert receipt(one) is ReceiptState.PENDING

        answer = await one.ask("GET", "/v1/event/feed?wait=1m", seconds=90)

        assert clock() - began == pytest.approx(event_feed.TAG_WAIT, abs=1)
        assert [entry["Payload"] for entry in answer.json["Entries"]] == ["YWxs"]
        assert await shown(one) == [["YWxs"]] * 2
        assert receipt(one) is ReceiptState.FILTERED


@pytest.mark.virtual_time
@pytest.mark.parametrize(("settings", "uptime"), [({}, 0), (RPC, event_feed.TAG_WAIT)])
async def test_nothing_is_held_without_the_rpc_or_after_the_wait(settings, uptime):
    async with running(**settings) as one:
        await asyncio.sleep(uptime)

        await fire_for_web_and_for_all(one)

        assert await shown(one) == [["YWxs"]] * 2
        assert receipt(one) is ReceiptState.FILTERED


@pytest.mark.parametrize(("app", "payloads"), [("web", ["d2Vi", "YWxs"]), ("db", ["YWxs"])])
async def test_readers_that_begin_while_an_event_is_held_get_it_if_it_is_selected(
    monkeypatch, app, payloads
):
    monkeypatch.setattr("agent.http.api.stream.HEARTBEAT_INTERVAL", 600)
    async with running(**RPC) as one:
        await fire_for_web_and_for_all(one)
        cursor = (await one.get("/v1/event/list?detailed")).headers["x-gossip-cursor"]
        async with watching(one, "event/stream") as stream:
            assert "event" not in await stream.block()
            await set_tags(one, {"app": app})
            one.agent.cluster.feed.settle_tags(but=())
            await set_tags(one, {"other": "x"})

            assert [(await stream.next("event"))["Payload"] for _ in payloads] == payloads
        page = (await one.get(f"/v1/event/feed?listable&after={cursor}")).json
        assert [entry["Payload"] for entry in page["Entries"]] == payloads


async def test_a_configured_tag_is_waited_for_only_once_a_client_has_changed_it(tmp_path):
    settings = RPC | {"tags": {"app": "db"}, "data_dir": str(tmp_path)}
    async with running(**settings) as one:
        await fire_for_web_and_for_all(one)
        assert await shown(one) == [["YWxs"]] * 2
        await set_tags(one, {"app": "other"})
    (tmp_path / "events/log").unlink()

    async with running(**settings) as one:
        await fire_for_web_and_for_all(one)
        await set_tags(one, {"app": "web"})

        assert await shown(one) == [["d2Vi", "YWxs"]] * 2
