"""An event stream of Serf's RPC gives a slow client every record, or closes its connection."""

import asyncio
import socket
from dataclasses import replace

import msgpack
import pytest

from agent.watches import merged_events
from gossip import MemberJoined, QueryReceived
from tests.support import internals
from tests.support.agents import eventually

pytestmark = [pytest.mark.both_loops, pytest.mark.slow]

SMALL_LOG = {"event_log_size": 4 << 20}
LARGE = bytes(256 << 10)
PLUG = bytes(500 << 10)
"""More than the kernel buffers for one connection."""
WARNING = "client dropped, because its stream lost events"


@pytest.fixture(autouse=True)
def _unpaced(monkeypatch):
    monkeypatch.setattr("gossip.delivery.firing.LARGE_LASTS", 0)


async def fire(one, name, payload=b"", *, coalesce=False, large=False):
    """Fire without a wait for the disk, so that a loop of calls is one burst."""
    await one.agent.cluster.firing.begin(name, payload, coalesce=coalesce, large=large)


async def settle(one):
    """Wait until the streams have been offered all earlier events."""
    seen = []
    async with one.client() as client:
        await client.subscribe("stream", {"Type": "user:settled"}, seen.append)
        await client.fire("settled")
        await eventually(lambda: seen)


def publish(one, event):
    for subscription in internals.subscriptions(one.agent.cluster):
        subscription.publish(event)


def query(name):
    return QueryReceived(1, 1, name, b"", "ann", 0.0)


def unsent(one):
    """Return the bytes that the agent holds for its first client."""
    connection, *_ = internals.rpc_connections(one.rpc)
    return internals.rpc_writer(connection).transport.get_write_buffer_size()


async def opened(one, kinds):
    raw = await one.raw()
    raw.send(("handshake", 0, {"Version": 1}), ("stream", 1, {"Type": kinds}))
    await raw.values(2)
    return raw


async def paused(one, kinds):
    """Return a client whose stream is blocked in the write of an event called "plug"."""
    raw = await opened(one, f"user:plug,{kinds}")
    raw.writer.transport.pause_reading()
    raw.writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32 << 10)
    await fire(one, "plug", PLUG, large=True)
    await eventually(lambda: unsent(one))
    return raw


async def read_to_end(one, raw):
    """Fire "end", and return the records before it, except those of the helpers."""
    await fire(one, "end")
    raw.writer.transport.resume_reading()
    records = []
    while (record := (await raw.values(2))[1]).get("Name") != "end":
        if record.get("Name") not in {"plug", "settled"}:
            records.append(record)
    return records


async def names_until_closed(raw):
    raw.writer.transport.resume_reading()
    unpacker = msgpack.Unpacker()
    unpacker.feed(await raw.ended())
    return {value["Name"] for value in unpacker if "Name" in value}


@pytest.mark.virtual_time
async def test_a_client_that_pauses_for_a_minute_gets_a_burst_once_and_in_order(one):
    await fire(one, "deploy", b"before the stream")
    raw = await opened(one, "user")
    raw.writer.transport.pause_reading()
    while not unsent(one):
        await fire(one, "plug", PLUG, large=True)
        await asyncio.sleep(1)
    payloads = [b"%d" % number for number in range(1500)]
    for payload in payloads:
        await fire(one, "deploy", payload)
    await asyncio.sleep(61)

    assert [record["Payload"] for record in await read_to_end(one, raw)] == payloads


async def test_a_slow_client_gets_the_same_records_as_a_fast_one(one):
    kinds, fast = "user:deploy,user:config,user:consul:new-leader,member-join,user:end", []
    own = one.agent.cluster.local_member()
    slow = await paused(one, kinds)
    async with one.client() as client:
        await client.subscribe("stream", {"Type": kinds}, fast.append)
        for burst in range(2):
            for number in range(3):
                await fire(one, "config", b"%d" % number, coalesce=True)
            for name in ("deploy", "consul:new-leader", "other", "deploy"):
                await fire(one, name)
            await eventually(lambda burst=burst: len(fast) == 5 * burst + 4)
            publish(one, MemberJoined(replace(own, name=f"web-{burst}")))
            await eventually(lambda burst=burst: len(fast) == 5 * burst + 5)

    names = ["deploy", "consul:new-leader", "deploy", "config", None]
    assert [record.get("Name") for record in fast] == 2 * names
    assert fast[3]["Payload"] == b"2"
    assert await read_to_end(one, slow) == fast


async def test_queries_overtake_the_events_that_wait_and_none_is_dropped(one):
    raw = await paused(one, "user,query")
    await fire(one, "deploy")
    await settle(one)
    names = [str(number) for number in range(600)]
    for name in names:
        publish(one, query(name))
    await settle(one)

    assert [record["Name"] for record in await read_to_end(one, raw)] == [*names, "deploy"]


async def test_r42_only_a_client_that_fell_out_of_the_log_is_dropped(start_agent, caplog):
    one, fast = await start_agent(pool=SMALL_LOG), []
    slow = await paused(one, "user")
    async with one.client() as client:
        await client.subscribe("stream", {"Type": "user:big"}, fast.append)
        for count in range(1, 21):
            await fire(one, "big", LARGE, large=True)
            await eventually(lambda count=count: len(fast) == count)

        assert "big" not in await names_until_closed(slow)
        assert (await client.stats())["agent"]["rpc_connections_behind"] == "1"
    assert caplog.text.count(WARNING) == 1
    assert "events left the log before it read them" in caplog.text


async def test_rejected_records_take_no_room(start_agent, monkeypatch):
    monkeypatch.setattr("agent.rpc.event_stream.MAX_QUEUED", 1)
    one = await start_agent(pool=SMALL_LOG)
    raw = await paused(one, "user:deploy,user:end")
    for _ in range(20):
        await fire(one, "other", LARGE, coalesce=True, large=True)
        await fire(one, "consul:new-leader")
        publish(one, query("uptime"))
    await fire(one, "deploy")
    await settle(one)

    assert [record["Name"] for record in await read_to_end(one, raw)] == ["deploy"]


@pytest.mark.parametrize("kind", ["query", "member-join", "user:consul:new-leader"])
async def test_a_full_queue_closes_the_connection(one, monkeypatch, caplog, kind):
    monkeypatch.setattr("agent.rpc.event_stream.MAX_QUEUED", 1)
    own = one.agent.cluster.local_member()
    raw = await paused(one, kind)
    async with one.client() as client:
        joins = []
        await client.subscribe("stream", {"Type": "member-join"}, joins.append)
        for count in (1, 2):
            await fire(one, "consul:new-leader")
            publish(one, query("uptime"))
            publish(one, MemberJoined(replace(own, name=f"web-{count}")))
            await eventually(lambda count=count: len(joins) == count)
        await settle(one)

    assert await names_until_closed(raw) <= {"plug"}
    assert caplog.text.count(WARNING) == 1
    assert "its queue is full" in caplog.text


async def test_events_that_the_agent_missed_close_no_connection(one):
    raw = await paused(one, "user")
    await fire(one, "first")
    await settle(one)
    now = asyncio.get_running_loop().time()
    publish(one, one.agent.cluster.node.event_log.add_notice("ann", bytes(8), 1, 5, now))
    await fire(one, "second")

    assert [record["Name"] for record in await read_to_end(one, raw)] == ["first", "second"]


async def test_a_loss_in_the_merger_drops_the_clients_that_it_may_concern(
    start_agent, monkeypatch, caplog
):
    monkeypatch.setattr(merged_events, "BACKLOG", 2)
    one = await start_agent()
    queries, members = await opened(one, "query"), await opened(one, "member-join")
    for name in ("ann", "bob", "cid"):
        publish(one, MemberJoined(replace(one.agent.cluster.local_member(), name=name)))

    assert await names_until_closed(queries) == set()
    members.send(("stop", 2, {"Stop": 1}))
    assert await members.values(1)
    assert "the agent is too busy" in caplog.text


async def test_large_events_are_written_one_at_a_time(one, monkeypatch):
    raw = await paused(one, "user")
    for _ in range(20):
        await fire(one, "big", LARGE, large=True)
    await settle(one)
    sizes = []

    def write(writer, data):
        sizes.append(len(data))
        writer.write(data)

    monkeypatch.setattr("agent.rpc.server.write_if_open", write)

    assert len(await read_to_end(one, raw)) == 20
    assert max(sizes) < 2 * len(LARGE)


async def test_a_burst_of_large_events_ends_early(one, monkeypatch):
    monkeypatch.setattr(merged_events, "QUIET", 600)
    monkeypatch.setattr(merged_events, "PERIOD", 600)
    monkeypatch.setattr("agent.rpc.event_stream.MAX_BURST", 2 * len(LARGE))
    raw = await opened(one, "user")
    for name in ("a", "a", "b", "c"):
        await fire(one, name, LARGE, coalesce=True, large=True)

    assert [record["Name"] for record in await read_to_end(one, raw)] == ["a", "b"]
