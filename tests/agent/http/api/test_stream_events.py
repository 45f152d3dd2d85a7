"""The event stream and ``gossip events -follow`` give each event of the log once, or count the loss."""

import asyncio
import json
import socket
import sys
import uuid
from contextlib import aclosing, closing

import pytest

from agent.events.recent import RING_SIZE
from agent.http.api.stream import BATCH_SIZE
from agent.http.gate import GateLimits
from tests.agent.http.api.test_stream import fire, watching
from tests.support.agents import eventually, running
from tests.support.event_logs import miss
from tests.support.pages import ROOT

pytestmark = pytest.mark.slow


async def burst(agent, names, payload=b""):
    """Log events in one turn of the loop, as a catch-up does."""
    cluster = agent.agent.cluster
    for name in names[:-1]:
        cluster.node.user_event(name, payload, cluster.node.local_time)
    await cluster.fire(names[-1], payload)


async def names_from(stream, count):
    return [(await stream.next("event"))["Name"] for _ in range(count)]


async def test_a_name_is_found_in_a_burst_that_overruns_the_list(one):
    async with watching(one, "event/stream?name=a") as stream:
        await burst(one, ["a", *"b" * 2 * RING_SIZE, "a"])
        assert [(await stream.next("event"))["LTime"] for _ in range(2)] == [1, 2 * RING_SIZE + 2]


async def test_a_backlog_comes_whole_in_batches_of_bounded_size(one):
    names = [str(number) for number in range(RING_SIZE + 50)]
    async with aclosing((await one.http.ask("/v1/event/stream")).lines) as batches:
        await burst(one, names, bytes(300))
        received = []
        while len(received) < len(names):
            batch = await anext(batches)
            assert len(batch) < BATCH_SIZE + 1000
            lines = [line for line in batch.splitlines() if line.startswith("data: ")]
            received += [json.loads(line.removeprefix("data: "))["Name"] for line in lines]
    assert received == names


async def test_earlier_large_and_repeated_events_are_omitted_but_not_a_second_name(one):
    ident = uuid.uuid4()
    await fire(one, "earlier")
    async with watching(one, "event/stream") as stream:
        await one.put("/v1/event/fire/big?large", bytes(5000))
        for name in ("migrate", "deploy", "migrate"):
            assert (await one.put(f"/v1/event/fire/{name}?id={ident}&receipts")).status == 200
        await fire(one, "last")

        assert await names_from(stream, 3) == ["migrate", "deploy", "last"]
    listed = [event["Name"] for event in (await one.get("/v1/event/list")).json]
    assert listed == ["earlier", "migrate", "deploy", "last"]


async def test_a_resume_between_two_names_with_one_id_repeats_nothing(one):
    ident = uuid.uuid4()
    async with watching(one, "event/stream") as stream:
        for name in ("migrate", "deploy"):
            await one.put(f"/v1/event/fire/{name}?id={ident}&receipts")
        await names_from(stream, 2)
    await fire(one, "last")
    async with watching(one, "event/stream", stream.id) as stream:
        assert await names_from(stream, 1) == ["last"]


async def test_a_resume_is_exact_across_a_restart(tmp_path):
    async with running(data_dir=str(tmp_path)) as agent, watching(agent, "event/stream") as stream:
        await fire(agent, "a", "b")
        await stream.next("event")
    async with running(data_dir=str(tmp_path)) as agent:
        await fire(agent, "c")
        async with watching(agent, "event/stream", stream.id) as stream:
            assert await names_from(stream, 2) == ["b", "c"]


@pytest.mark.parametrize("last", ["1798559698025.5521123523529921414", f"1.{'a' * 16}-1"])
async def test_an_id_without_a_cursor_of_this_log_gives_a_gap_and_this_starts_events(
    tmp_path, last
):
    async with running(data_dir=str(tmp_path)) as agent:
        await fire(agent, "earlier")
    async with running(data_dir=str(tmp_path)) as agent:
        await fire(agent, "new")
        async with watching(agent, "agent/stream?of=overview,events", last) as stream:
            await stream.next("overview")  # a cut here must not lose the gap
        async with watching(agent, "event/stream", stream.id) as stream:
            assert await stream.next("gap") == {"Of": "events", "Count": None}
        async with watching(agent, "event/stream", stream.id) as stream:
            assert await names_from(stream, 1) == ["new"]


async def test_a_gap_counts_what_left_the_log():
    async with running(event_log_size=1024) as agent:
        async with watching(agent, "event/stream") as stream:
            await stream.block()
        await fire(agent, *"abcde")
        async with watching(agent, "event/stream?detailed", stream.id) as stream:
            assert await stream.next("gap") == {"Of": "events", "Count": 2}
            assert (await stream.next("notice"))["Count"] == 2
            assert await names_from(stream, 3) == ["c", "d", "e"]


async def test_a_notice_comes_once_in_its_place_and_only_on_request(one):
    async with (
        watching(one, "event/stream") as plain,
        watching(one, "event/stream?detailed") as stream,
    ):
        await fire(one, "a")
        await miss(one, "db", 3, 7)
        await fire(one, "b")
        assert await names_from(plain, 2) == ["a", "b"]
        await stream.next("event")
        assert (await stream.next("notice"))["Count"] == 5
    async with watching(one, "event/stream?detailed", stream.id) as stream:
        assert await names_from(stream, 1) == ["b"]


async def stall(agent):
    """Return a socket whose stream has 300 events pending, more than the kernel takes."""
    loop = asyncio.get_running_loop()
    sock = socket.socket()
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    sock.setblocking(False)
    await loop.sock_connect(sock, ("127.0.0.1", agent.port))
    await loop.sock_sendall(sock, b"GET /v1/event/stream HTTP/1.0\r\n\r\n")
    await eventually(lambda: agent.http.gate.blocked)
    (connection,) = agent.http.gate.serving.values()
    connection.transport.get_extra_info("socket").setsockopt(
        socket.SOL_SOCKET, socket.SO_SNDBUF, 4096
    )
    await burst(agent, [str(number) for number in range(300)], bytes(300))
    return sock, connection


async def test_a_reader_may_pause_for_longer_than_the_write_timeout():
    async with running(limits=GateLimits(write_timeout=0.001)) as agent:
        sock, connection = await stall(agent)
        await eventually(connection.transport.get_write_buffer_size)
        clock = asyncio.get_running_loop().time
        timeouts_past = clock() + 0.01
        await eventually(lambda: clock() > timeouts_past)

        reader, writer = await asyncio.open_connection(sock=sock, limit=1 << 20)
        with closing(writer):
            text = await asyncio.wait_for(reader.readuntil(b'"Name":"299"'), 30)

        assert (text.count(b"event: event"), agent.http.gate.timed_out) == (300, 0)
    assert GateLimits().stream_pause > 60


@pytest.mark.parametrize(
    "limits", [GateLimits(stream_pause=0.01), GateLimits(write_timeout=0.01, stream_buffer=0)]
)
async def test_a_pause_is_bounded_in_time_and_in_bytes(limits):
    async with running(limits=limits) as agent:
        sock, _ = await stall(agent)
        with sock:
            await eventually(lambda: agent.http.gate.timed_out == 1)


async def test_the_command_follows_a_name_through_a_burst(one):
    await fire(one, "a")
    arguments = "events", "-follow", "-name=a", f"-http-addr=127.0.0.1:{one.port}"
    command = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "agent", *arguments, cwd=ROOT, stdout=asyncio.subprocess.PIPE
    )

    async def payload():
        line = await asyncio.wait_for(command.stdout.readline(), 30)
        return line.split()[3:]

    try:
        assert await payload() == []
        await one.put("/v1/event/fire/a?large", b"x" * 5000)
        await burst(one, ["a", *"b" * RING_SIZE] * 3, b"burst")
        await one.put("/v1/event/fire/a", b"last")

        assert [await payload() for _ in range(4)] == [[b"burst"]] * 3 + [[b"last"]]
    finally:
        command.kill()
        await command.communicate()
