"""Checks while the system's resolver hangs."""

import asyncio
import socket
import threading
from collections import Counter
from types import SimpleNamespace

import pytest

from agent.check_runners.probes import Probes
from agent.decode import Body
from agent.model.definitions import check_definition
from agent.net.names import THREADS, Names
from tests.support.agents import eventually

pytestmark = pytest.mark.slow


@pytest.fixture
def resolver(monkeypatch):
    """Only the names in `hosts` have an address. Other lookups fail once `gives_up` is set."""
    real = socket.getaddrinfo
    fake = SimpleNamespace(hosts={"localhost", "own"}, asked=[], gives_up=threading.Event())

    def getaddrinfo(host, *args, flags=0):
        if flags or host is None:
            return real(host, *args, flags=flags)
        if host in fake.hosts:
            return real("127.0.0.1", *args)
        fake.asked.append(host)
        fake.gives_up.wait()
        raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    yield fake
    fake.gives_up.set()


@pytest.fixture
async def run():
    """Run a check of a host, by default at the port of a web server on loopback."""

    async def answer(reader, writer):
        if await reader.read(4096):
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
        writer.close()

    def run(kind, host, within=10, port=0):
        target = (
            f"{'http://' * (kind == 'HTTP')}{host}:{port or server.sockets[0].getsockname()[1]}"
        )
        check = check_definition(Body({"Name": "c", kind: target, "Interval": "1s"}))
        return probes.run(check, within)

    names = Names()
    probes = Probes(names, Counter())
    async with await asyncio.start_server(answer, "127.0.0.1") as server:
        yield run
    names.close()


@pytest.mark.parametrize("kind", ["HTTP", "TCP"])
async def test_localhost_passes_beside_any_number_of_hanging_lookups(resolver, run, kind):
    await asyncio.gather(*(run("TCP", f"n{number}.test", 0.01) for number in range(300)))
    assert (await run(kind, "localhost")).status == "passing"
    await eventually(lambda: len(resolver.asked) == THREADS)

    resolver.gives_up.set()
    assert (await run(kind, "own")).status == "passing"
    assert len(resolver.asked) == THREADS  # the checks that timed out have left no queue


async def test_localhost_passes_if_the_system_asks_the_name_server_even_for_that(resolver, run):
    resolver.hosts.clear()
    assert (await run("TCP", "LocalHost.")).status == "passing"


async def test_the_checks_of_one_name_share_two_lookups_and_keep_no_result(resolver, run):
    for port in range(1, 2 * THREADS):
        await run("TCP", "db.test", 0.001, port)
    assert (await run("TCP", "own")).status == "passing"
    await eventually(lambda: resolver.asked == ["db.test", "db.test"])

    resolver.gives_up.set()
    assert "Temporary failure" in (await run("TCP", "db.test")).output
    resolver.hosts.add("db.test")
    assert (await run("TCP", "db.test")).status == "passing"


@pytest.mark.parametrize("kind", ["HTTP", "TCP", "GRPC"])
async def test_a_timeout_during_the_lookup_says_so(resolver, run, kind):
    if kind == "GRPC":
        pytest.importorskip("grpclib")
    assert (await run(kind, "db.test", 0.01)).output.endswith(" (still looking up db.test)")
    await eventually(lambda: resolver.asked)  # a late thread would ask the real resolver


async def test_one_stalled_lookup_fails_only_one_run(resolver, run):
    assert (await run("TCP", "db.test", 0.01)).status == "critical"
    await eventually(lambda: resolver.asked)
    resolver.hosts.add("db.test")

    assert (await run("TCP", "db.test")).status == "passing"
