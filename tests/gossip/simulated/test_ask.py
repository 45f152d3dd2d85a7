"""Calls to one member, in virtual time and under faults."""

import asyncio
import logging
import random
from collections import Counter

import pytest

import gossip
from gossip import Cluster, Config, QueryReceived
from gossip.calls import answering, asking
from gossip.recording.record import Record
from gossip.wire.ask import AskRequest, AskState
from gossip.wire.frames import HEAD_SIZE, decode_frame, encode_frame, frame_size
from gossip.wire.messages import Ping
from simulations.replay.replay import Replay
from tests.support.wire import KEY, stream_codec

pytestmark = [
    pytest.mark.slow,
    pytest.mark.gossip_cluster(nodes=3, config={"keys": (KEY,), "label": "east"}),
]
MIB = 1 << 20


@pytest.fixture(autouse=True)
def nothing_fails_in_the_background(caplog):
    yield
    records = caplog.get_records("call")
    assert [r for r in records if r.levelno == logging.CRITICAL or r.name == "asyncio"] == []


def serve(cluster, seconds=0):
    """Give a member a handler that echoes after some time. Return the list of its runs."""
    runs = []

    async def echo(query):
        runs.append(query.payload)
        await asyncio.sleep(seconds)
        return query.payload

    cluster.on_query("echo", echo)
    return runs


async def outcomes(calls):
    results = await asyncio.gather(*calls, return_exceptions=True)
    return Counter(type(result) for result in results)


@pytest.mark.parametrize("name", ["node1", "node2"])
async def test_each_outcome_of_a_handler_has_its_error(gossip_cluster, name):
    caller, member = gossip_cluster["node1"], gossip_cluster[name]
    seen, runs = member.subscribe(kinds=(QueryReceived,)), serve(member, 2)

    async def cancelled(_query):
        raise asyncio.CancelledError

    member.on_query("who", lambda query: query.source.encode())
    member.on_query("nothing", lambda _: None)
    member.on_query("raises", lambda _: {}["secret"])
    member.on_query("text", lambda _: "text")
    member.on_query("cancelled", cancelled)
    member.on_query("large", lambda _: bytes(MIB + 1))

    assert await caller.ask(name, "who") == b"node1"
    assert await caller.ask(name, "nothing") == b""
    for query, payload, kind in (
        ("missing", b"", gossip.NoHandlerError),
        ("raises", b"", gossip.HandlerFailedError),
        ("text", b"", gossip.HandlerFailedError),
        ("cancelled", b"", gossip.HandlerFailedError),
        ("large", b"", gossip.TooLargeError),
        ("echo", bytes(MIB + 1), gossip.TooLargeError),
        ("e" * 256, b"", gossip.TooLargeError),
        ("echo", b"slow", gossip.AskTimeoutError),
    ):
        with pytest.raises(kind) as caught:
            await caller.ask(name, query, payload, timeout=1)
        assert "secret" not in str(caught.value)
    with pytest.raises(gossip.GossipError, match="belong to the protocol"):
        await caller.ask(name, "_serf_ping")
    assert runs == [b"slow"]
    seen.close()
    assert [query async for query in seen] == []


async def test_members_that_are_gone_or_take_no_calls(gossip_cluster):
    caller = gossip_cluster["node1"]
    agent = Cluster(Config.lan("agent", keys=(KEY,), label="east"))
    agent.takes_calls = False
    async with agent:
        await agent.join([gossip_cluster.address("node1")])
        await gossip_cluster.settled("agent")
        with pytest.raises(gossip.AskUnsupportedError):
            await caller.ask("agent", "echo", timeout=0.5)

    await gossip_cluster.leave("node2")
    await gossip_cluster.kill("node3")
    await asyncio.sleep(60)
    for name, reason in (("node2", "has left"), ("node3", "has failed"), ("x", "is unknown")):
        with pytest.raises(gossip.MemberUnavailableError, match=reason):
            await caller.ask(name, "echo")


@pytest.mark.parametrize("fault", ["restart", "partition"])
async def test_a_call_ends_with_its_member_and_is_not_repeated(gossip_cluster, fault):
    caller, runs = gossip_cluster["node1"], serve(gossip_cluster["node2"], 500)
    call = asyncio.create_task(caller.ask("node2", "echo", b"once", timeout=1000))
    await gossip_cluster.until(lambda: runs)

    await getattr(gossip_cluster, fault)("node2" if fault == "restart" else ["node2"])
    later = serve(gossip_cluster["node2"])
    with pytest.raises(gossip.AnswerLostError):
        await asyncio.wait_for(call, 60)
    await gossip_cluster.heal()
    await gossip_cluster.settled(within=120)

    assert await caller.ask("node2", "echo", b"next") == b"next"
    assert runs + later == [b"once", b"next"]


async def test_no_handler_runs_twice_under_faults(gossip_cluster, monkeypatch):
    monkeypatch.setattr(answering, "MAX_CHANNELS", 1)  # the callers evict each other
    dice, results, runs = random.Random(1), {}, [serve(gossip_cluster["node3"], 0.02)]

    async def call(name):
        for number in range(150):
            await asyncio.sleep(dice.random() * 0.3)
            payload = f"{name} {number}".encode()
            try:
                results[payload] = await gossip_cluster[name].ask(
                    "node3", "echo", payload, timeout=1
                )
            except gossip.AskError as error:
                results[payload] = type(error)

    await gossip_cluster.delay(0.02)
    calls = asyncio.gather(call("node1"), call("node2"))
    for _ in range(2):
        await asyncio.sleep(5)
        await gossip_cluster.pause("node3", 2)
        await asyncio.sleep(5)
        await gossip_cluster.restart("node3")
        runs.append(serve(gossip_cluster["node3"], 0.02))
    await calls

    ran = Counter(payload for one in runs for payload in one)
    assert set(ran.values()) == {1}
    for payload, result in results.items():
        if result not in {gossip.AskTimeoutError, gossip.AnswerLostError}:
            assert (payload in ran) == (result == payload)
    assert len(ran) > 150
    assert {gossip.AskTimeoutError, gossip.BusyError} <= set(results.values())


async def test_a_request_that_crosses_the_end_of_its_channel_is_sent_again(
    gossip_cluster, monkeypatch
):
    monkeypatch.setattr(answering, "MAX_CHANNELS", 1)
    runs = serve(gossip_cluster["node3"])
    await gossip_cluster["node1"].ask("node3", "echo", b"first")
    await gossip_cluster.delay(0.2, "node1")

    payloads = await asyncio.gather(
        gossip_cluster["node1"].ask("node3", "echo", b"crosses"),
        gossip_cluster["node2"].ask("node3", "echo", b"evicts"),
    )

    assert payloads == [b"crosses", b"evicts"]
    assert runs == [b"first", b"evicts", b"crosses"]


async def test_a_stranger_at_the_address_runs_no_handler(gossip_cluster):
    await gossip_cluster.kill("node2")
    with gossip_cluster.on("node2"):
        stranger = Cluster(Config.lan("stranger", keys=(KEY,), label="east"))
        await stranger.start()
    runs = serve(stranger)

    with pytest.raises(gossip.MemberUnavailableError, match="another name"):
        await gossip_cluster["node1"].ask("node2", "echo")

    assert runs == []
    await stranger.close()


async def test_a_recorded_request_does_not_run_again(gossip_cluster):
    member, codec = gossip_cluster["node2"], stream_codec(KEY, label="east")
    runs = serve(member)
    ping = codec.encode(Ping(0, "node2", channel=b"nonce").encode(), dialer=True)

    async def receive(reader):
        head = await reader.readexactly(HEAD_SIZE)
        return decode_frame(codec, head + await reader.readexactly(frame_size(head) - HEAD_SIZE))

    streams = [await asyncio.open_connection(*member.local_address) for _ in range(2)]
    for _, writer in streams:
        writer.write(ping)
    first, _ = [await receive(reader) for reader, _ in streams]
    request = encode_frame(codec, AskRequest(first.session, 1, "a", "echo", 1000, b"x").encode())
    streams[0][1].write(request)
    assert (await receive(streams[0][0])).state is AskState.ANSWERED

    for reader, writer in streams:
        writer.write(request)
        assert await reader.read() == b""
        writer.close()
    assert runs == [b"x"]
    assert member.stats()["streams_refused_ask"] == "2"


@pytest.mark.gossip_cluster(nodes=3, config={"max_streams": 4})
async def test_a_flood_is_bounded_and_takes_no_slots(gossip_cluster, monkeypatch):
    monkeypatch.setattr(asking, "MAX_ASKING", 100)
    monkeypatch.setattr(answering, "MAX_ANSWERING", 70)
    one, two, member = (gossip_cluster[name] for name in gossip_cluster.names)
    runs = serve(member, 20)

    flood = asyncio.gather(outcomes(one.ask("node3", "echo", timeout=60) for _ in range(110)))
    await asyncio.sleep(1)
    assert len(runs) == asking.MAX_SENT
    more = asyncio.gather(outcomes(two.ask("node3", "echo", timeout=60) for _ in range(10)))
    await asyncio.sleep(1)

    assert len(member.node.membership.inbound) == 0
    assert await two.join([gossip_cluster.address("node3")]) == 1
    assert await flood == [{bytes: 100, gossip.BusyError: 10}]
    assert await more == [{bytes: 6, gossip.BusyError: 4}]
    assert one.stats()["asks_over_limit"] == "10"
    assert member.stats()["asks_refused_busy"] == "4"


async def test_a_channel_is_kept_while_it_is_used(gossip_cluster):
    caller, member = gossip_cluster["node1"], gossip_cluster["node2"]
    member.on_query("number", lambda query: bytes([query.id]))
    numbers = b""

    for pause in (25, 25, 25, 61, 0):
        numbers += await caller.ask("node2", "number")
        await asyncio.sleep(pause)

    assert list(numbers) == [1, 2, 3, 4, 1]


async def test_a_caller_keeps_a_bounded_number_of_channels(gossip_cluster, monkeypatch):
    monkeypatch.setattr(asking, "MAX_CHANNELS", 1)
    names = ["node2", "node2", "node3", "node2"]
    for name in names:
        gossip_cluster[name].on_query("number", lambda query: bytes([query.id]))

    numbers = [await gossip_cluster["node1"].ask(name, "number") for name in names]

    assert list(b"".join(numbers)) == [1, 2, 1, 1]


async def test_a_member_closes_the_channel_of_a_silent_caller(gossip_cluster):
    codec = stream_codec(KEY, label="east")
    reader, writer = await asyncio.open_connection(*gossip_cluster["node2"].local_address)
    writer.write(codec.encode(Ping(0, "node2", channel=b"nonce").encode(), dialer=True))

    data = await asyncio.wait_for(reader.read(), 200)

    assert decode_frame(codec, data[frame_size(data[:HEAD_SIZE]) :]).state is AskState.CLOSING
    writer.close()


@pytest.mark.parametrize("turns", [0, 1, 2, None])
async def test_closing_ends_the_calls(gossip_cluster, turns):
    caller = gossip_cluster["node1"]
    serve(caller, 500)
    serve(gossip_cluster["node2"], 500)
    calls = [asyncio.create_task(caller.ask(name, "echo")) for name in ["node1", "node2"] * 70]
    for _ in range(turns or 0):
        await asyncio.sleep(0)
    if turns is None:
        await asyncio.sleep(1)

    await caller.close()

    assert await asyncio.wait_for(outcomes(calls), 0.1) == {gossip.GossipError: 140}


@pytest.mark.gossip_cluster(nodes=2, config={"record_size": 1 << 20})
async def test_records_replay_and_hold_no_call(gossip_cluster):
    members = gossip_cluster["node1"], gossip_cluster["node2"]
    serve(members[1])
    await members[0].ask("node2", "echo", b"confidential")
    await asyncio.sleep(3)

    for member in members:
        for options in ({"payloads": True}, {"anonymous": True}):
            data = await member.record(**options)
            replay = Replay(data)
            replay.run()
            assert (replay.paused, replay.difference) == ("", None)
            assert replay.outputs
            assert "confidential" not in repr(list(Record(data).steps()))
