"""Connection limits and timeouts."""

import asyncio
import shutil
import socket
import subprocess
import time
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from pathlib import Path
from typing import Self
from unittest.mock import Mock, create_autospec
lazy from collections.abc import AsyncIterator

import pytest

from agent.config.schema import Ports
from agent.http import listener
from agent.http.access import OPEN
from agent.http.endpoint import Call, Methods, Reply, Route
from agent.http.gate import Connection, GateLimits, client_of
from agent.http.routing import Router
from tests.support import internals
from tests.support.agents import TestAgent, eventually, running
from tests.support.pages import section

pytestmark = [pytest.mark.slow, pytest.mark.both_loops]

SHORT = GateLimits(
    header_timeout=0.3, body_timeout=0.3, idle_timeout=0.6, write_timeout=0.3, silence=0.05
)
REQUEST = b"GET /v1/agent/members HTTP/1.1\r\nHost: localhost\r\n\r\n"
BIG_REQUEST = b"GET /big HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"


class Client:
    """A raw client connection."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer

    @classmethod
    async def connect(cls, port: int, *, source: str = "127.0.0.1") -> Client:
        return cls(*await asyncio.open_connection("127.0.0.1", port, local_addr=(source, 0)))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.writer.close()
        with suppress(ConnectionError):
            await self.writer.wait_closed()

    async def answer(self) -> bytes:
        """Head and body of the next answer."""
        head = await self.reader.readuntil(b"\r\n\r\n")
        length = int(head.lower().split(b"content-length: ")[1].split(b"\r\n")[0])
        return head + await self.reader.readexactly(length)

    async def closed(self, seconds: float = 10) -> bytes:
        """Read until the server closes the connection."""
        async with asyncio.timeout(seconds):
            try:
                return await self.reader.read()
            except ConnectionResetError:
                return b""

    async def drip(self, data: bytes, interval: float) -> None:
        """Send one byte at a time until the server disconnects."""
        with suppress(ConnectionError):
            for byte in data:
                self.writer.write(bytes([byte]))
                await self.writer.drain()
                await asyncio.sleep(interval)


def after(started: float, seconds: float) -> bool:
    """Whether this much virtual time has passed, apart from the network's latency."""
    return time.monotonic() - started == pytest.approx(seconds, abs=0.005)


@pytest.fixture
async def short() -> AsyncIterator[TestAgent]:
    async with running(limits=SHORT) as agent:
        yield agent


def test_h10_the_manual_gives_the_default_limits() -> None:
    limits, text = GateLimits(), section("reference/http-api", "Limits")
    assert f"| {limits.per_client}, besides its {limits.per_client} other connections |" in text
    assert f"| blocking queries on one port | {limits.blocking:,} |" in text


def test_h10_the_other_default_limits_are_unchanged() -> None:
    limits = GateLimits()
    assert (limits.total, limits.header_timeout, limits.body_timeout) == (4096, 5, 10)
    assert (limits.idle_timeout, limits.write_timeout, limits.min_rate) == (75, 10, 1024)


# Deadlines


async def test_a_deadline_can_be_set_while_another_is_due() -> None:
    """For a delay below 0.5 ms, uvloop returns a handle that has no `when`."""
    gate = Mock(limits=GateLimits(header_timeout=0, idle_timeout=0.01), timed_out=0)
    transport = Mock()
    connection = Connection(gate, is_unix=True)
    connection.connection_made(transport)

    connection.request_ends()
    connection.pause_writing()
    connection.resume_writing()

    await eventually(lambda: transport.abort.called)
    assert gate.timed_out == 1


async def test_h10_slowloris_s1_silent_connections_are_closed(short: TestAgent) -> None:
    async with AsyncExitStack() as stack:
        clients = [
            await stack.enter_async_context(await Client.connect(short.port)) for _ in range(50)
        ]
        assert await asyncio.gather(*(client.closed() for client in clients)) == [b""] * 50
    assert short.http.gate.timed_out == 50
    assert len(short.http.gate) == 0


@pytest.mark.virtual_time
async def test_h10_slowloris_s1_silence_may_last_for_the_header_timeout(short: TestAgent) -> None:
    async with await Client.connect(short.port) as client:
        started = time.monotonic()
        assert await client.closed() == b""
        assert after(started, SHORT.header_timeout)


@pytest.mark.virtual_time
async def test_h10_slowloris_s2_dripped_headers_are_cut_off(short: TestAgent) -> None:
    async with await Client.connect(short.port) as client:
        started = time.monotonic()
        drip = asyncio.ensure_future(client.drip(REQUEST * 100, 0.02))
        assert await client.closed() == b""
        assert after(started, SHORT.header_timeout)
        drip.cancel()
    assert short.http.gate.timed_out == 1


@pytest.mark.virtual_time
async def test_h10_slowloris_s2_dripped_headers_of_a_later_request_are_cut_off() -> None:
    limits = replace(SHORT, idle_timeout=600)  # so only the header timeout can close it
    async with running(limits=limits) as agent, await Client.connect(agent.port) as client:
        client.writer.write(REQUEST)
        assert b"200 OK" in await client.answer()
        started = time.monotonic()
        drip = asyncio.ensure_future(client.drip(REQUEST * 100, 0.02))
        assert await client.closed() == b""
        assert after(started, SHORT.header_timeout)
        assert agent.http.gate.timed_out == 1
        drip.cancel()


@pytest.mark.virtual_time
async def test_h10_slowloris_s3_a_dripped_body_is_answered_408_and_cut_off(
    short: TestAgent,
) -> None:
    async with await Client.connect(short.port) as client:
        started = time.monotonic()
        client.writer.write(
            b"PUT /v1/event/fire/x HTTP/1.1\r\nHost: localhost\r\nContent-Length: 400\r\n\r\n"
        )
        drip = asyncio.ensure_future(client.drip(b"x" * 400, 0.02))
        assert b" 408 " in (await client.answer()).split(b"\r\n")[0]
        assert after(started, SHORT.body_timeout + 16 / SHORT.min_rate)  # 16 bytes have come
        assert await client.closed() == b""
        assert time.monotonic() - started < 1
        drip.cancel()
    assert short.http.gate.timed_out == 1
    assert short.agent.events.recent() == []


@pytest.mark.virtual_time
async def test_h10_slowloris_s3_a_body_nobody_reads_is_cut_off(short: TestAgent) -> None:
    async with await Client.connect(short.port) as client:
        client.writer.write(
            b"PUT /v1/agent/force-leave/x HTTP/1.1\r\nHost: localhost\r\nContent-Length: 400\r\n\r\n"
        )
        assert b"200 OK" in await client.answer()
        drip = asyncio.ensure_future(client.drip(b"x" * 400, 0.02))
        started = time.monotonic()
        assert await client.closed() == b""
        assert after(started, SHORT.body_timeout)
        drip.cancel()


@pytest.mark.virtual_time
async def test_h10_a_body_that_keeps_the_minimum_rate_may_take_longer() -> None:
    limits = GateLimits(body_timeout=0.2, min_rate=200)
    async with running(limits=limits) as agent, await Client.connect(agent.port) as client:
        client.writer.write(
            b"PUT /v1/event/fire/x HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100\r\n\r\n"
        )
        for _ in range(10):  # 400 bytes per second
            client.writer.write(b"0123456789")
            await asyncio.sleep(0.025)
        assert b"200 OK" in await client.answer()


@pytest.fixture
async def big(one: TestAgent) -> TestAgent:
    """An agent with an 8 MiB response, more than the kernel buffers."""

    async def megabytes(_call: Call) -> Reply:
        return Reply("x" * (8 << 20), version=1)

    one.http.dispatcher.router = Router([Route("/big", Methods.READ, megabytes, OPEN)])
    return one


async def slow_socket(port: int) -> Client:
    """A connection whose client offers a small window."""
    sock = socket.socket()
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    sock.setblocking(False)
    await asyncio.get_running_loop().sock_connect(sock, ("127.0.0.1", port))
    return Client(*await asyncio.open_connection(sock=sock, limit=1024))


@pytest.mark.parametrize("keep_alive", [True, False])
async def test_h10_slowloris_s4_a_client_that_does_not_read_is_cut_off(
    big: TestAgent, keep_alive: bool
) -> None:
    big.http.gate.limits = GateLimits(write_timeout=0.3)
    connection = b"" if keep_alive else b"Connection: close\r\n"
    async with await slow_socket(big.port) as client:
        client.writer.write(b"GET /big HTTP/1.1\r\nHost: localhost\r\n" + connection + b"\r\n")
        await eventually(lambda: big.http.gate.timed_out == 1, within=5)
        await eventually(lambda: len(big.http.gate) == 0)


async def test_h10_slowloris_s4_the_kernel_does_not_hide_that_a_client_reads(
    big: TestAgent, monkeypatch: pytest.MonkeyPatch
) -> None:
    spy = create_autospec(Connection.pause_writing, side_effect=Connection.pause_writing)
    monkeypatch.setattr(Connection, "pause_writing", spy)  # each call starts a new write timeout
    async with await slow_socket(big.port) as client:
        client.writer.write(BIG_REQUEST)
        await client.reader.readuntil(b"\r\n\r\n")
        for _ in range(4):
            before = await eventually(lambda: spy.call_count)
            await client.reader.readexactly(128 << 10)
            await eventually(lambda before=before: spy.call_count > before)
        assert len(await client.closed(60)) > (8 << 20) - 4 * (128 << 10)
    assert big.http.gate.timed_out == 0


class SlowReader(asyncio.BufferedProtocol):
    """Reads no more than `allow` has permitted."""

    received = allowed = 0

    def connection_made(self, transport: asyncio.Transport) -> None:
        self.transport = transport
        transport.pause_reading()

    def allow(self, size: int) -> None:
        self.allowed += size
        self.transport.resume_reading()

    def get_buffer(self, hint: int) -> bytearray:
        return bytearray(min(hint, self.allowed - self.received))

    def buffer_updated(self, size: int) -> None:
        self.received += size
        if self.received == self.allowed:
            self.transport.pause_reading()


@pytest.mark.parametrize(("rate", "is_enough"), [(1200, True), (900, False)])
@pytest.mark.virtual_time
async def test_h10_slowloris_s4_a_client_that_reads_at_the_minimum_rate_gets_everything(
    big: TestAgent, rate: int, is_enough: bool
) -> None:
    connect = asyncio.get_running_loop().create_connection
    transport, client = await connect(SlowReader, "127.0.0.1", big.port)
    transport.write(BIG_REQUEST)
    for second in range(1, 40):  # several windows of 10 s
        await asyncio.sleep(1)
        client.allow(rate)
        assert big.http.gate.timed_out == (not is_enough and second > 10)
    client.allow(9 << 20)
    await eventually(transport.is_closing)
    assert (client.received > 8 << 20) == is_enough


@pytest.mark.virtual_time
async def test_h10_an_idle_connection_is_kept_for_the_idle_timeout(short: TestAgent) -> None:
    async with await Client.connect(short.port) as client:
        for _ in range(2):
            client.writer.write(REQUEST)
            assert b"200 OK" in await client.answer()
            answered = time.monotonic()
            await asyncio.sleep(0.4)  # more than the header timeout
        assert await client.closed() == b""
        assert after(answered, SHORT.idle_timeout)


@pytest.mark.virtual_time
async def test_h10_a_blocking_query_outlives_every_deadline(short: TestAgent) -> None:
    async with await Client.connect(short.port) as client:
        client.writer.write(
            b"GET /v1/event/list?index=1&wait=1s HTTP/1.1\r\nHost: localhost\r\n\r\n"
        )
        started = time.monotonic()
        assert b"200 OK" in await client.answer()
        assert 1 <= time.monotonic() - started < 1.07  # a sixteenth is added at random
    assert short.http.gate.timed_out == 0


async def test_h10_pipelined_requests_are_answered_in_order(one: TestAgent) -> None:
    async with await Client.connect(one.port) as client:
        client.writer.write(
            REQUEST + REQUEST.replace(b"/agent/members", b"/status/peers") + REQUEST
        )
        answers = [await client.answer() for _ in range(3)]
        assert [b'"Name"' in answer for answer in answers] == [True, False, True]


# Connection limits


async def test_h10_a_client_has_at_most_its_share_of_connections() -> None:
    limits = GateLimits(per_client=3, silence=60)
    async with running(limits=limits) as agent, AsyncExitStack() as stack:
        clients = [
            await stack.enter_async_context(await Client.connect(agent.port)) for _ in range(4)
        ]
        assert b" 429 " in (await clients[3].closed()).split(b"\r\n")[0]
        async with await Client.connect(agent.port, source="127.0.0.2") as other:
            other.writer.write(REQUEST)
            assert b"200 OK" in await other.answer()
        for client in clients[:3]:
            client.writer.write(REQUEST)
            assert b"200 OK" in await client.answer()
        assert agent.http.gate.counts()["refused"] == 1


async def test_h10_a_freed_place_can_be_taken_again() -> None:
    limits = GateLimits(per_client=1, silence=60)
    async with running(limits=limits) as agent:
        for _ in range(3):
            async with await Client.connect(agent.port) as client:
                client.writer.write(REQUEST)
                assert b"200 OK" in await client.answer()
            await eventually(lambda: len(agent.http.gate) == 0)
        assert internals.peers(internals.gate_slots(agent.http.gate)) == {}


async def test_h10_silent_connections_do_not_lock_out_their_own_address() -> None:
    limits = GateLimits(per_client=2, silence=0.05)
    async with running(limits=limits) as agent, AsyncExitStack() as stack:
        silent = [
            await stack.enter_async_context(await Client.connect(agent.port)) for _ in range(2)
        ]
        await asyncio.sleep(0.1)
        async with await Client.connect(agent.port) as client:
            client.writer.write(REQUEST)
            assert b"200 OK" in await client.answer()
            assert await silent[0].closed() == b""  # the oldest
            assert len(agent.http.gate) == 2
        assert (agent.http.gate.counts()["displaced"], agent.http.gate.counts()["refused"]) == (
            1,
            0,
        )


async def test_h10_busy_connections_are_not_displaced() -> None:
    limits = GateLimits(per_client=2, silence=0)
    async with running(limits=limits) as agent, AsyncExitStack() as stack:
        for _ in range(2):
            client = await stack.enter_async_context(await Client.connect(agent.port))
            client.writer.write(REQUEST)
            assert b"200 OK" in await client.answer()
        async with await Client.connect(agent.port) as late:
            assert b" 429 " in (await late.closed()).split(b"\r\n")[0]


async def test_h10_total_connections_are_limited() -> None:
    limits = GateLimits(total=2, silence=60)
    async with running(limits=limits) as agent, AsyncExitStack() as stack:
        for number in (2, 3):
            client = await Client.connect(agent.port, source=f"127.0.0.{number}")
            await stack.enter_async_context(client)
        async with await Client.connect(agent.port, source="127.0.0.4") as late:
            assert b" 429 " in (await late.closed()).split(b"\r\n")[0]
        assert agent.http.gate.counts()["refused"] == 1


async def test_silent_connections_of_others_do_not_lock_a_client_out() -> None:
    limits = GateLimits(total=2, silence=0.05)
    async with running(limits=limits) as agent, AsyncExitStack() as stack:
        for number in (2, 3):
            client = await Client.connect(agent.port, source=f"127.0.0.{number}")
            await stack.enter_async_context(client)
        await asyncio.sleep(0.1)
        assert (await agent.get("/v1/agent/members")).status == 200
        assert (agent.http.gate.counts()["displaced"], agent.http.gate.counts()["refused"]) == (
            1,
            0,
        )


async def test_refused_connections_are_in_the_log_once_and_in_the_statistics(
    caplog: pytest.LogCaptureFixture,
) -> None:
    limits = GateLimits(per_client=2, silence=60)
    async with running(limits=limits) as agent, AsyncExitStack() as stack:
        for _ in range(5):
            client = await Client.connect(agent.port, source="127.0.0.2")
            await stack.enter_async_context(client)
        await eventually(lambda: agent.http.gate.counts()["refused"] == 3)
        (line,) = [line for line in caplog.messages if "too many connections" in line]
        assert f"port={agent.port} " in line
        assert "most_from=127.0.0.2 theirs=2" in line
        counts = (await agent.get("/v1/agent/self")).json["Stats"]["connections"]
        assert (counts["http_refused"], counts["http_displaced"]) == ("3", "0")


@pytest.mark.skipif(not shutil.which("ss"), reason="needs ss of iproute2")
async def test_the_kernel_keeps_a_burst_of_connections_until_they_are_accepted() -> None:
    most = int(Path("/proc/sys/net/core/somaxconn").read_text())  # noqa: ASYNC240 - no disk
    ports = Ports(http=0, server=0, serf_lan=0, serf_wan=-1)
    async with running("one", server=True, ports=ports) as agent:
        gossip = int(agent.gossip.rpartition(":")[2])
        for port, wanted in ((agent.port, 16_384), (agent.server_port, 16_384), (gossip, 512)):
            assert backlog_of(port) == min(wanted, most)


def backlog_of(port: int) -> int:
    """Return the backlog of a listening socket, as reported by the kernel."""
    shown = subprocess.run(
        ["ss", "-Hltn", f"sport = :{port}"], capture_output=True, text=True, check=True, timeout=10
    )
    return int(shown.stdout.split()[2])


async def test_h10_the_configured_share_is_used() -> None:
    async with running() as agent:
        assert agent.http.gate.limits.per_client == 200
    async with running(config_limits={"http_max_conns_per_client": 7}) as agent:
        assert agent.http.gate.limits.per_client == 7


async def test_h10_a_share_of_zero_sets_no_bound() -> None:
    limits = GateLimits(per_client=0)
    async with running(limits=limits) as agent, AsyncExitStack() as stack:
        for _ in range(250):
            await stack.enter_async_context(await Client.connect(agent.port))
        await eventually(lambda: len(agent.http.gate) == 250)


@pytest.mark.parametrize(
    ("peer", "client"),
    [
        (("10.0.0.1", 5), "10.0.0.1"),
        (("::ffff:10.0.0.1", 5, 0, 0), "10.0.0.1"),
        (("2001:db8:1:2:3:4:5:6", 5, 0, 0), "2001:db8:1:2::/64"),
        (("2001:db8:1:2::9", 5, 0, 0), "2001:db8:1:2::/64"),
        (("fe80::1%eth0", 5, 0, 2), "fe80::/64"),
        ("", None),
        (None, None),
    ],
)
def test_h10_ipv6_clients_are_counted_by_network(peer: object, client: str | None) -> None:
    assert client_of(peer) == client


# Blocking queries


async def test_h10_blocking_queries_beyond_the_limit_are_429() -> None:
    limits = GateLimits(blocking=2)
    async with running(limits=limits) as agent:
        waiting = [
            asyncio.ensure_future(agent.get("/v1/event/list?index=1&wait=30s")) for _ in range(2)
        ]
        await eventually(lambda: agent.http.gate.blocked == 2)
        late = await agent.get("/v1/event/list?index=1&wait=30s")
        assert (late.status, late.headers["retry-after"]) == (429, "1")
        assert (await agent.get("/v1/event/list?index=0&wait=30s")).status == 200
        await agent.put("/v1/event/fire/x")
        assert [answer.status for answer in await asyncio.gather(*waiting)] == [200, 200]
        assert agent.http.gate.blocked == 0


async def test_h10_a_client_that_goes_away_frees_its_blocking_query(one: TestAgent) -> None:
    async with await Client.connect(one.port) as client:
        client.writer.write(b"GET /v1/event/list?index=1 HTTP/1.1\r\nHost: localhost\r\n\r\n")
        await eventually(lambda: one.http.gate.blocked == 1)
        assert one.agent.events.waiting == 1
    await eventually(lambda: one.http.gate.blocked == 0)
    assert one.agent.events.waiting == 0
    assert len(one.http.gate) == 0


async def test_h5_closing_the_server_ends_blocking_queries_and_connections(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(listener, "SHUTDOWN_TIMEOUT", 600)  # neither may be waited for
    async with running() as agent:
        async with (
            await Client.connect(agent.port) as waiting,
            await Client.connect(agent.port) as silent,
        ):
            waiting.writer.write(b"GET /v1/event/list?index=1 HTTP/1.1\r\nHost: localhost\r\n\r\n")
            await eventually(lambda: agent.http.gate.blocked == 1)
            await asyncio.wait_for(agent.http.close(), 30)
            assert agent.http.gate.timed_out == 0
            assert [await silent.closed(), await waiting.closed()] == [b"", b""]
        assert len(agent.http.gate) == 0
