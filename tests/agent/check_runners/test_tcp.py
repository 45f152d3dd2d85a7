"""Checks that connect."""

import asyncio
import socket
import ssl
lazy from pathlib import Path

import pytest

from agent.check_runners.periodic import Result
from agent.check_runners.tcp import connect
from agent.model.entries import Status
from agent.net.dial import ClientTls, Dialer
from agent.net.names import Names
from tests.support.prerequisites import require_ipv6
from tests.support.tls import Certificates


@pytest.mark.parametrize(
    ("family", "bind", "host"),
    [
        (socket.AF_INET, "127.0.0.1", "127.0.0.1"),
        (socket.AF_INET, "127.0.0.1", "localhost"),
        (socket.AF_INET6, "::1", "[::1]"),
    ],
)
async def test_an_open_port_is_passing(family: socket.AddressFamily, bind: str, host: str) -> None:
    if family == socket.AF_INET6:
        require_ipv6()
    with socket.create_server((bind, 0), family=family) as server:
        target = f"{host}:{server.getsockname()[1]}"
        assert await connect(target, 30, Dialer(Names())) == Result(
            Status.PASSING,
            f"TCP connect {target}: Success",
        )


async def test_a_closed_port_is_critical() -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        target = f"127.0.0.1:{taken.getsockname()[1]}"
        assert await connect(target, 30, Dialer(Names())) == Result(
            Status.CRITICAL,
            f"dial tcp {target}: connect: connection refused",
        )


async def test_an_invalid_host_name_is_critical() -> None:
    class Empty(Names):
        async def resolve(self, host: str, port: int) -> list[tuple[object, ...]]:
            if host.endswith(".invalid"):
                raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
            return await super().resolve(host, port)

    names = Empty()
    for host in ("a" * 64, "nonexistent.invalid"):
        status, output, *_ = await connect(f"{host}:1", 30, Dialer(names))
        assert status is Status.CRITICAL
        assert output.startswith(f"dial tcp {host}:1: ")
    names.close()


async def test_a_stalled_resolver_times_out_without_blocking_ip_addresses() -> None:
    class Silent(Names):
        async def resolve(self, host: str, port: int) -> list[tuple[object, ...]]:
            if host == "silent":
                await asyncio.Event().wait()
            return await super().resolve(host, port)

    names = Silent()
    assert (await connect("silent:1", 0.05, Dialer(names))).output == (
        "dial tcp silent:1: no connection within 50ms (still looking up silent)"
    )
    assert "refused" in (await connect("127.0.0.1:1", 30, Dialer(names))).output


async def test_a_tls_check_requires_a_handshake(tmp_path: Path) -> None:
    certificates = Certificates(tmp_path)
    name = certificates.make("web.example")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificates.path(name), certificates.path(f"{name}-key"))

    async def accept(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.close()

    dialer = Dialer(Names())
    for speaks in (context, None):
        server = await asyncio.start_server(accept, "127.0.0.1", 0, ssl=speaks)
        async with server:
            target = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
            trusting = await connect(target, 30, dialer, ClientTls(verify=False))
            strict = await connect(target, 30, dialer, ClientTls(name="web.example"))
        assert (trusting.status is Status.PASSING) is (speaks is not None), trusting.output
        assert strict.status is Status.CRITICAL
        assert strict.output.startswith(f"dial tcp {target}: ")
