"""How calls end when members stop, stall or call each other, and how `ask_owner` goes on."""

import asyncio
import sys
from functools import partial
from itertools import count

import pytest

import gossip
from gossip.calls import answering
from gossip.wire.ask import AskAnswer, AskState
from gossip.wire.frames import encode_frame
from gossip.wire.stream import StreamReader
from tests.gossip.simulated.test_ask import (
    nothing_fails_in_the_background,  # noqa: F401 - a fixture
    outcomes,
    serve,
)
from tests.support.wire import stream_codec

pytestmark = [pytest.mark.slow, pytest.mark.gossip_cluster(nodes=3)]


def now():
    return asyncio.get_running_loop().time()


def key_of(cluster, *names):
    """Return a key that these members own in turn."""
    keys = map(str, count())
    return next(k for k in keys if tuple(m.name for m in cluster.owners(k, len(names))) == names)


async def test_a_closing_member_finishes_its_calls_and_refuses_new_ones(gossip_cluster):
    caller, member, other = (gossip_cluster[name] for name in gossip_cluster.names)
    serve(other)
    runs = serve(member, 500)

    async def put(_query):
        await asyncio.sleep(3)
        return await member.ask("node3", "echo", b"copied")

    member.on_query("put", put)
    short = asyncio.create_task(caller.ask("node2", "put"))
    long = asyncio.create_task(caller.ask("node2", "echo", b"long", timeout=600))
    await asyncio.sleep(1)
    closing = asyncio.create_task(member.close())
    await asyncio.sleep(0.1)

    for asker in (caller, other, member):  # on a kept channel, on a new one, and on none
        with pytest.raises(gossip.MemberUnavailableError, match="is closing"):
            await asker.ask("node2", "echo", b"late")
    assert await short == b"copied"
    await asyncio.wait_for(closing, 3.5)
    assert await outcomes([long]) == {gossip.AnswerLostError: 1}
    assert runs == [b"long"]


async def test_a_channel_that_closes_as_it_opens_loses_no_call(gossip_cluster):
    address, codec = gossip_cluster["node2"].local_address, stream_codec()
    await gossip_cluster["node2"].close()

    async def open_and_close(reader, writer):
        server.close()
        ping = StreamReader(codec, dialer=False)
        ping.feed(await reader.read(1000))
        session = ping.read().channel
        answers = (AskAnswer(session, 0, state) for state in (AskState.ANSWERED, AskState.CLOSING))
        writer.write(b"".join(encode_frame(codec, answer.encode()) for answer in answers))
        await reader.read(1000)
        writer.close()

    with gossip_cluster.on("node2"):
        server = await asyncio.start_server(open_and_close, *address)

    with pytest.raises(gossip.MemberUnavailableError, match="refused"):
        await gossip_cluster["node1"].ask("node2", "echo")


async def test_every_call_to_a_stalled_member_ends_at_its_failure(gossip_cluster):
    caller = gossip_cluster["node1"]
    serve(gossip_cluster["node2"])
    await caller.ask("node2", "echo")
    await gossip_cluster.pause("node2", 100)

    calls = (caller.ask("node2", "echo", timeout=seconds) for seconds in (90, 1))

    ended = await asyncio.wait_for(outcomes(calls), 30)
    assert ended == {gossip.AnswerLostError: 1, gossip.AskTimeoutError: 1}


async def test_the_time_in_a_stall_counts_against_a_request(gossip_cluster):
    caller, member, left = gossip_cluster["node1"], gossip_cluster["node2"], []
    member.on_query("write", lambda query: left.append(query.deadline - now()))
    await caller.ask("node2", "write", timeout=5)
    await gossip_cluster.pause("node2", 2)

    ended = await outcomes(caller.ask("node2", "write", timeout=seconds) for seconds in (1, 5))

    assert ended == {gossip.AskTimeoutError: 1, bytes: 1}
    assert left == pytest.approx([5, 3], abs=0.05)
    assert member.stats()["asks_expired"] == "1"


async def test_a_request_that_only_seems_old_is_sent_again(gossip_cluster, monkeypatch):
    caller, runs = gossip_cluster["node1"], serve(gossip_cluster["node2"])
    await caller.ask("node2", "echo", b"first")
    await asyncio.sleep(20)
    monkeypatch.setattr(answering, "MAX_DRIFT", -0.5)  # as if the caller's machine had slept

    await caller.ask("node2", "echo", b"second", timeout=1)

    assert runs == [b"first", b"second"]
    assert gossip_cluster["node2"].stats()["asks_expired"] == "1"


@pytest.mark.parametrize("hops", [1, 2, 6])
async def test_nested_calls_finish_or_are_refused_at_once(gossip_cluster, hops):
    one, two = gossip_cluster["node1"], gossip_cluster["node2"]

    async def relay(me, other, query):
        await asyncio.sleep(0.01)
        try:
            return await me.ask(other, "relay", query.payload[1:]) if query.payload else b"end"
        except gossip.BusyError:
            return b"busy"

    one.on_query("relay", partial(relay, one, "node2"))
    two.on_query("relay", partial(relay, two, "node1"))
    pairs = [(one, "node2"), (two, "node1")] * 64

    calls = asyncio.gather(*(me.ask(other, "relay", bytes(hops)) for me, other in pairs))

    answers = set(await asyncio.wait_for(calls, 1))
    assert answers == {b"end"} if hops <= 2 else b"busy" in answers


async def test_slow_calls_do_not_hold_up_the_data_of_a_member(gossip_cluster):
    caller, member = gossip_cluster["node1"], gossip_cluster["node2"]
    serve(member, 4)
    await member.set_data(b"shards")
    slow = asyncio.gather(*(caller.ask("node2", "echo") for _ in range(64)))
    await asyncio.sleep(1)

    assert await caller.data_of(caller.member("node2"), timeout=1) == b"shards"
    await slow


async def test_calls_and_failed_handlers_are_counted(gossip_cluster):
    caller, member = gossip_cluster["node1"], gossip_cluster["node2"]
    serve(member)

    async def exits(_):
        sys.exit(1)

    member.on_query("exit", exits)
    member.on_event("exit", exits)

    await outcomes(caller.ask("node2", query) for query in ("echo", "exit", "missing"))
    await caller.deliver("exit", handled=True)
    assert [reply async for reply in caller.query("exit")] == []

    assert caller.stats().items() >= {"asks_made": "3", "asks_failed": "2"}.items()
    assert member.telemetry().stats.items() >= {"asks_received": 2, "handlers_failed": 3}.items()


async def test_wrong_arguments_are_named(gossip_cluster):
    caller = gossip_cluster["node1"]
    for call in (
        partial(caller.ask, "node2"),
        partial(caller.ask_owner, "key"),
        caller.data_of,
        caller.deliver,
    ):
        with pytest.raises(TypeError, match="timeout is NoneType, not a number of seconds"):
            await call("node2", timeout=None)
    with pytest.raises(TypeError, match="key is int, not str or bytes"):
        await caller.ask_owner(42, "echo")


async def test_the_successor_of_an_ended_owner_is_asked_at_once(gossip_cluster):
    caller, runs = gossip_cluster["node1"], serve(gossip_cluster["node3"])
    key = key_of(caller, "node2", "node3")
    await gossip_cluster["node2"].close()

    await caller.ask_owner(key, "echo", b"x", timeout=0.2)

    assert runs == [b"x"]
    assert caller.owner(key).name == "node2"


async def test_an_unreachable_owner_keeps_its_key_until_it_has_failed(gossip_cluster):
    caller, runs = gossip_cluster["node1"], serve(gossip_cluster["node3"])
    key = key_of(caller, "node2", "node3")
    await gossip_cluster.partition(["node2"])

    await caller.ask_owner(key, "echo", b"x", timeout=60)

    assert runs == [b"x"]
    assert caller.member("node2").status is gossip.MemberStatus.FAILED


async def test_no_successor_is_asked_if_the_handler_may_have_run(gossip_cluster):
    caller = gossip_cluster["node1"]
    first, second = serve(gossip_cluster["node2"], 500), serve(gossip_cluster["node3"])
    key = key_of(caller, "node2", "node3")
    call = asyncio.create_task(caller.ask_owner(key, "echo", timeout=100))
    await gossip_cluster.until(lambda: first)

    await gossip_cluster.kill("node2")

    assert await outcomes([call]) == {gossip.AnswerLostError: 1}
    assert second == []


async def test_an_owner_and_its_handler_are_awaited_until_the_timeout(gossip_cluster):
    caller, member, role = gossip_cluster["node1"], gossip_cluster["node2"], {"role": "store"}
    ask = partial(caller.ask_owner, "key", "echo", b"x", tags=role)
    patient = asyncio.create_task(ask(timeout=30))

    with pytest.raises(gossip.MemberUnavailableError, match=r"no owner.*store"):
        await asyncio.wait_for(ask(timeout=2), 2)
    await member.set_tags(role)
    with pytest.raises(gossip.NoHandlerError):
        await asyncio.wait_for(ask(timeout=2), 2)
    serve(member)

    assert await patient == b"x"


async def test_the_timeout_of_ask_owner_names_the_time_of_all_attempts(gossip_cluster):
    caller, member = gossip_cluster["node1"], gossip_cluster["node2"]
    began = now()
    asyncio.get_running_loop().call_later(8, serve, member, 500)

    with pytest.raises(gossip.AskTimeoutError) as raised:
        await caller.ask_owner(key_of(caller, "node2"), "echo", timeout=10)

    assert str(raised.value) == "member 'node2' did not answer 'echo' within 10 s"
    assert now() - began == pytest.approx(10, abs=0.01)
