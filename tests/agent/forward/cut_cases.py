"""Connections through a cut, on a real kernel. `test_cuts.py` runs these in a namespace."""

import asyncio
import re
import socket
import subprocess
from contextlib import AsyncExitStack, contextmanager, suppress
from pathlib import Path
from types import SimpleNamespace

import pytest

from agent.commands.support.client import ApiError, Client
from agent.commands.support.requests import patiently
from agent.forward.post import Poster
from agent.http.endpoint import Reply
from simulations.cluster.network.nftables import Rule, replace_rules
from tests.support.agents import eventually, running
from tests.support.forwarding import join, join_wan, serve, server, stats

NOTICED_WITHIN = 35
RESERVED_PORTS = Path("/proc/sys/net/ipv4/ip_local_reserved_ports")


@contextmanager
def dropped(*ports):
    """A firewall drops all packets to these ports, and no new connection starts from one."""
    RESERVED_PORTS.write_text(",".join(map(str, ports)) + "\n")
    replace_rules([Rule(port=port) for port in ports], local=True)
    try:
        yield
    finally:
        replace_rules([], local=True)


def near_ends(*ports):
    """Return the local ports of the present connections to these ports."""
    sockets = subprocess.check_output(["ss", "-Htn"], text=True).splitlines()
    ends = [[int(end.rpartition(":")[2]) for end in line.split()[3:5]] for line in sockets]
    return [near for near, far in ends if far in ports]


def forgotten(*ports):
    """The present connections to these ports get no more packets. New ones work."""
    return dropped(*near_ends(*ports))


def unplugged(*ports):
    """The servers at these ports receive nothing, and nothing that they send arrives."""
    return dropped(*ports, *near_ends(*ports))


@pytest.mark.parametrize("blocks", [False, True])
async def test_an_abandoned_request_does_not_arrive_after_the_repair(blocks):
    late = asyncio.Queue()

    async def answer_once(reader, writer):
        sock = writer.get_extra_info("socket")  # a probe learns of the reset that the cut drops
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 2)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 2)
        await reader.readuntil(b"first")
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
        data = b""
        with suppress(ConnectionResetError):
            data = await reader.read(1000)
        late.put_nowait(data)
        writer.close()

    poster = Poster()
    async with await asyncio.start_server(answer_once, "127.0.0.1", 0) as listener:
        address = listener.sockets[0].getsockname()
        await poster.post(address, b"first", blocks=blocks)
        with dropped(address[1]):
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(poster.post(address, b"second", blocks=blocks), 0.3)
            await poster.close()

        assert await late.get() == b""


def sockets_to(port):
    """Describe the connections to a port, with their timers."""
    command = ["ss", "-Htnoi", "state", "established", f"dport = :{port}"]
    return subprocess.check_output(command, text=True)


async def until_probes_are_lost(*ports):
    """Wait until no connection to these ports has had a packet for 1.5 s."""

    def silences():
        text = "".join(map(sockets_to, ports))
        found = re.findall(r"lastack:(\d+)", text)
        return list(map(int, found)) if len(found) == text.count("rto:") else [0]

    await eventually(lambda: min(silences()) > 1500, every=0.1)


async def keep_connections(sender, servers, target):
    """Fire until each server has had an event."""

    async def all_served():
        assert (await sender.put(target)).status == 200
        return all(stats(one).get("served") for one in servers)

    await eventually(all_served)


@pytest.mark.usefixtures("no_sync")
@pytest.mark.parametrize(
    ("dead_in", "query"),
    [("west", "dc=west"), ("east", "dc=west"), ("west", "dc=west&receipts&wait=1s")],
)
async def test_an_event_avoids_the_kept_connections_of_dead_servers(dead_in, query):
    async with AsyncExitStack() as stack:
        sites = {"east": [], "west": []}
        for dc, servers in sites.items():
            for number in range(3 if dc == dead_in else 1):
                servers.append(await stack.enter_async_context(server(f"{dc}{number}", dc)))
        east, west = sites["east"][0], sites["west"][0]
        web = await stack.enter_async_context(running("web", datacenter="east"))
        for one in sites["east"]:
            await join(web, one)
            for other in sites["west"]:
                await join_wan(one, other)
        await keep_connections(web, sites[dead_in], f"/v1/event/fire/before?{query}")
        ports = [one.server_port for one in sites[dead_in][1:]]

        with unplugged(*ports):
            await until_probes_are_lost(*ports)
            for _ in range(16):
                assert (await web.put(f"/v1/event/fire/after?{query}")).status == 200

        assert [event.name for event in west.agent.events.recent()].count("after") == 16
        assert "failed_attempts" not in stats(web) | stats(east)


async def test_a_silent_server_is_still_asked_if_it_is_the_only_one(monkeypatch):
    monkeypatch.setattr("agent.forward.post.CONNECT_TIMEOUT", 0.5)
    async with server("east", "east") as east, server("west", "west") as west:
        await join_wan(east, west)
        await keep_connections(east, [west], "/v1/event/fire/before?dc=west")

        with unplugged(west.server_port):
            await until_probes_are_lost(west.server_port)
            firing = asyncio.create_task(east.put("/v1/event/fire/after?dc=west"))
            await eventually(lambda: "backoff:2" in sockets_to(west.server_port))

        assert (await firing).status == 200


@pytest.mark.usefixtures("no_sync")
async def test_only_idle_connections_of_requests_for_another_datacenter_are_probed():
    probed = []

    async def handler(_call):
        probed.append("keepalive" in sockets_to(one.server_port))
        return Reply("done")

    async with server("one", "dc1") as one, running("web") as web:
        await join(web, one)
        serve(handler, one, web)
        await web.get("/x?dc=dc2")
        await eventually(lambda: "keepalive" in sockets_to(one.server_port))

        await web.get("/x")

        assert probed == [False]
        assert "keepalive" not in sockets_to(one.server_port)


@pytest.mark.timeout(120)
async def test_watches_and_streams_notice_a_dead_connection_and_an_event_outlasts_it():
    arrived = []
    repaired = asyncio.Event()

    async def hold_first(call):
        arrived.append(call.get("hold"))
        if call.get("hold") and arrived.count(call.get("hold")) == 1:
            await repaired.wait()
        return Reply("news")

    async with (
        server("one", "dc1") as one,
        running("web") as web,
        server("east", "east") as east,
        server("west", "west") as west,
    ):
        await join(web, one)
        await join_wan(east, west)
        serve(hold_first, one, web)
        send = west.agent.user_events.sender.fire

        async def fire_late(*args, **options):
            arrived.append("event")
            await repaired.wait()
            return await send(*args, **options)

        def stream():
            with pytest.raises(ApiError, match=r"lost the connection .* timed out"):
                list(Client(f"127.0.0.1:{one.port}").lines("/x", {"hold": "stream"}))

        def follow():
            context = SimpleNamespace(note=print)
            patiently(context, Client(f"127.0.0.1:{one.port}"), "/x", {"hold": "follow"}, {})

        def ask(agent, method, target):
            return asyncio.to_thread(Client(f"127.0.0.1:{agent.port}").request, method, target)

        west.agent.user_events.sender.fire = fire_late
        event = asyncio.create_task(ask(east, "PUT", "/v1/event/fire/x?dc=*&wait=70s"))
        await eventually(lambda: arrived)
        watch = ask(web, "GET", "/x?index=1&hold=watch")
        readers = asyncio.gather(watch, asyncio.to_thread(stream), asyncio.to_thread(follow))
        await eventually(lambda: len(arrived) == 4)
        await ask(web, "GET", "/x?index=1")  # leaves an idle connection for the next watch
        try:
            with forgotten(one.port, one.server_port, west.server_port):
                async with asyncio.timeout(NOTICED_WITHIN + 10):  # for a busy machine
                    await asyncio.gather(readers, ask(web, "GET", "/x?index=1"))
        finally:
            repaired.set()

        assert (await event).json()["Datacenters"]["west"]["Error"] == ""
