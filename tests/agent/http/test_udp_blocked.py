"""R-04 on real sockets: a member whose UDP is blocked stays alive and shows as degraded."""

import asyncio
import contextlib
import time
lazy from collections.abc import AsyncIterator

import pytest

from gossip import Cluster, Config, MemberFailed
from simulations.local.ports import Ports
from tests.support.agents import FAST, TestAgent, eventually, running

pytestmark = [pytest.mark.slow, pytest.mark.both_loops]

HOST = "127.0.0.1"
WATCHED = 3.0  # seconds: fifteen probes


class Firewall(asyncio.DatagramProtocol):
    """Relays one port to another: TCP always, UDP once `udp` is True."""

    def __init__(self, port: int, behind: int) -> None:
        self.udp = False
        self._port = port
        self._behind = behind
        self._transport: asyncio.DatagramTransport | None = None
        self._streams: set[asyncio.Task[None]] = set()

    @contextlib.asynccontextmanager
    async def open(self) -> AsyncIterator[None]:
        loop = asyncio.get_running_loop()
        transport, _ = await loop.create_datagram_endpoint(
            lambda: self, local_addr=(HOST, self._port)
        )
        self._transport = transport
        server = await asyncio.start_server(self._on_stream, HOST, self._port)
        try:
            yield
        finally:
            server.close()
            transport.close()
            for task in self._streams:
                task.cancel()
            await asyncio.gather(*self._streams, return_exceptions=True)

    def datagram_received(self, data: bytes, addr: object) -> None:
        if self.udp and self._transport is not None:
            self._transport.sendto(data, (HOST, self._behind))

    def _on_stream(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.ensure_future(self._pass_on(reader, writer))
        self._streams.add(task)
        task.add_done_callback(self._streams.discard)

    async def _pass_on(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        async with contextlib.AsyncExitStack() as ends:
            ends.push_async_callback(_closed, writer)
            with contextlib.suppress(OSError):
                inside, outside = await asyncio.open_connection(HOST, self._behind)
                ends.push_async_callback(_closed, outside)
                await asyncio.gather(_copy(reader, outside), _copy(inside, writer))


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while data := await reader.read(65536):
        writer.write(data)
        await writer.drain()
    writer.write_eof()


async def _closed(writer: asyncio.StreamWriter) -> None:
    writer.transport.abort()
    with contextlib.suppress(OSError):
        await writer.wait_closed()


async def lan_stats(agent: TestAgent) -> dict[str, str]:
    shown = (await agent.get("/v1/agent/self")).json
    stats: dict[str, str] = shown["Stats"]["serf_lan"]
    return stats


@pytest.mark.virtual_time
async def test_r04_a_member_without_udp_stays_alive_and_shows_as_degraded_until_udp_is_open(
    caplog: pytest.LogCaptureFixture,
) -> None:
    with Ports() as ports:
        front, behind = ports.take(), ports.take()
        firewall = Firewall(front, behind)
        config = Config.lan("two", bind=HOST, port=behind, advertise_port=front, **FAST)
        async with firewall.open(), running("one") as one, Cluster(config) as two:
            assert (await lan_stats(one))["degraded"] == ""
            events = one.agent.cluster.subscribe()
            await two.join([one.gossip])

            late_before = 0

            async def degraded() -> bool:
                nonlocal late_before
                stats = await lan_stats(one)
                late_before = int(stats.get("probes_failed", 0))
                return stats["degraded"] == "UDP unreachable"

            await eventually(degraded)
            end = time.monotonic() + WATCHED
            while time.monotonic() < end:
                stats = await lan_stats(one)
                # A probe whose TCP answer is late takes the name off the list until the next one.
                late = int(stats.get("probes_failed", 0)) - late_before
                assert stats["udp_unreachable_members"] == "two" or late
                assert stats["failed"] == "0"
                assert 1 <= int(stats["udp_unreachable"]) <= 1 + late_before + late
                await asyncio.sleep(0.2)
            assert caplog.text.count("two answers over TCP but not over UDP") == 1

            firewall.udp = True

            async def recovered() -> bool:
                stats = await lan_stats(one)
                return (stats["degraded"], stats["udp_unreachable_members"]) == ("", "")

            await eventually(recovered)
            events.close()
            assert not [event async for event in events if isinstance(event, MemberFailed)]
