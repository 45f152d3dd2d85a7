"""A final dot counts for the lookup, but not for TLS. Each kind of client dials a real server."""

import asyncio
import json
import socket
import ssl
import sys
from collections import Counter
from contextlib import suppress
from types import SimpleNamespace

import pytest
from aiosmtpd.smtp import SMTP

from agent.check_runners.probes import Probes
from agent.commands.support import client
from agent.config.etcd import EtcdSettings
from agent.config.schema import AgentConfig
from agent.decode import Body
from agent.forward.post import Poster
from agent.model.definitions import check_definition
from agent.model.receivers import Receiver
from agent.monitoring.notifications import posting
from agent.net import apprise_child
from agent.net.dial import Dialer
from agent.net.names import Names
from agent.store.etcd.client import EtcdClient
from agent.tls.contexts import load_tls
from agent.watches.webhook import call_handler
from gossip.handlers.outcomes import HANDLED
from tests.agent.check_runners.test_http_check import serving
from tests.support.tls import PROVED, Certificates

pytestmark = [pytest.mark.slow, pytest.mark.both_loops]

NAME = "server.dc1.test"
DOTTED = f"{NAME}."
ANSWER = b'HTTP/1.1 200 OK\r\nContent-Length: 14\r\nConnection: close\r\n\r\n{"header": {}}'
PATIENCE = 60
APPRISE_ON_LOOPBACK = f"""
import runpy, socket
look_up = socket.getaddrinfo
socket.getaddrinfo = lambda _host, *rest, **options: look_up("127.0.0.1", *rest, **options)
runpy.run_path({apprise_child.__file__!r}, run_name="__main__")
"""


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    files = Certificates(tmp_path_factory.mktemp("dot"))
    files.make(NAME)
    return files


@pytest.fixture
async def looked_up(monkeypatch):
    """Resolve every name to loopback, and list the names."""
    names = []
    real = socket.getaddrinfo

    def look_up(host, port, family=0, type=0, proto=0, flags=0):  # noqa: A002, PLR0917 - socket's signature
        if host != "127.0.0.1" and not flags & socket.AI_NUMERICHOST:
            names.append(host)
            host = "127.0.0.1"
        return real(host, port, family, type, proto, flags & socket.AI_NUMERICHOST)

    async def look_up_on_loop(host, port, **options):
        return look_up(host, port, **options)

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", look_up_on_loop)
    return names


@pytest.fixture
async def site(files, looked_up, monkeypatch):
    """Serve HTTPS. `indicated` lists the names of the handshakes, and `heads` the requests."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(files.path(NAME), files.path(f"{NAME}-key"))
    site = SimpleNamespace(ca=str(files.path("ca")), tls=context, indicated=[], heads=[])
    context.sni_callback = lambda _socket, name, _context: site.indicated.append(name)
    monkeypatch.setenv("SSL_CERT_FILE", site.ca)

    async def serve(reader, writer):
        with suppress(OSError, EOFError):
            site.heads.append((await reader.readuntil(b"\r\n\r\n")).decode())
            writer.write(ANSWER)
            await reader.read()
        writer.transport.abort()

    async with serving(serve, ssl=context) as site.port:
        site.url = f"https://{DOTTED}:{site.port}"
        yield site


@pytest.fixture
def names():
    names = Names()
    yield names
    names.close()


async def check(names, **fields):
    definition = check_definition(Body({"Name": "x", "Interval": "1h"} | fields))
    return await Probes(names, Counter()).run(definition, PATIENCE)


async def test_an_http_check_keeps_the_dot_for_the_lookup_and_the_host_header(
    site, names, looked_up
):
    result = await check(names, HTTP=site.url)

    assert result.status == "passing", result.output
    assert site.indicated == [NAME]
    assert looked_up == [DOTTED]
    assert f"Host: {DOTTED}:{site.port}\r\n" in site.heads[0]


async def test_a_tcp_check(site, names):
    result = await check(names, TCP=f"{DOTTED}:{site.port}", TCPUseTLS=True)

    assert result.status == "passing", result.output
    assert site.indicated == [NAME]


@pytest.mark.parametrize(
    ("name", "status"),
    [(DOTTED, "passing"), ("other.test.", "critical"), (".", "critical"), ("..", "critical")],
)
async def test_a_checks_server_name_must_still_match(site, names, name, status):
    result = await check(names, HTTP=f"https://127.0.0.1:{site.port}", TLSServerName=name)

    assert result.status == status, result.output


async def test_a_watchs_http_handler(site, names):
    handler = SimpleNamespace(
        url=site.url, method="POST", headers=(), skip_verify=False, timeout=PATIENCE
    )
    news = SimpleNamespace(index=1, missed=None, data=b"{}")

    assert await call_handler(Dialer(names), handler, news, lambda: asyncio.sleep(0)) == HANDLED
    assert site.indicated == [NAME]


@pytest.mark.parametrize(("host", "server_name"), [(DOTTED, ""), ("127.0.0.1", DOTTED)])
async def test_a_command(site, host, server_name):
    tls = client.TlsSettings(ca_file=site.ca, server_name=server_name)

    await asyncio.to_thread(client.Client(f"https://{host}:{site.port}", tls=tls).get, "/v1/x")

    assert site.indicated == [NAME]


async def test_the_etcd_client(site, looked_up):
    settings = EtcdSettings(f"etcds://{DOTTED}:{site.port}", ca_file=site.ca)
    etcd = EtcdClient(settings)
    try:
        await etcd.ask(etcd.members[0], "kv/range", {}, PATIENCE)
    finally:
        await etcd.close()

    assert site.indicated == [NAME]
    assert looked_up == [DOTTED]


async def test_a_forwarded_request(site, files):
    config = AgentConfig(node_name="a", dev=True, domain="test.", tls=files.settings(**PROVED))
    poster = Poster()
    try:
        await poster.post(("127.0.0.1", site.port), b"", load_tls(config), "dc1")
    finally:
        await poster.close()

    assert site.indicated == [NAME]


async def test_a_notification(site, looked_up):
    await posting.post(Receiver(site.url, ca_file=site.ca), {})

    assert site.indicated == [NAME]
    assert looked_up == [DOTTED]


async def test_a_notification_through_a_proxy(site, looked_up, monkeypatch):
    targets = []

    async def relay(reader, writer):
        with suppress(OSError):
            while data := await reader.read(4096):
                writer.write(data)
        writer.close()

    async def tunnel(reader, writer):
        targets.append((await reader.readuntil(b"\r\n\r\n")).split()[1].decode())
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", site.port)
        writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
        await asyncio.gather(relay(reader, far_writer), relay(far_reader, writer))

    async with serving(tunnel) as port:
        monkeypatch.setenv("HTTPS_PROXY", f"127.0.0.1:{port}")
        await posting.post(Receiver(site.url, ca_file=site.ca), {})

    assert targets == [f"{DOTTED}:{site.port}"]
    assert site.indicated == [NAME]
    assert not looked_up  # as it would be for a direct connection


@pytest.mark.parametrize(
    "url",
    [
        "jsons://{host}:{https}/?cto=60&rto=60",
        "mailtos://{host}:{smtp}/?smtp={host}&from=a@example.com&to=b@example.com&cto=60",
    ],
    ids=["https", "mail"],
)
async def test_a_notification_by_apprise(site, url):
    def mail_server():
        return SMTP(object(), hostname="mx", tls_context=site.tls, require_starttls=True)

    loop = asyncio.get_running_loop()
    async with await loop.create_server(mail_server, "127.0.0.1", 0) as mail:
        url = url.format(host=DOTTED, https=site.port, smtp=mail.sockets[0].getsockname()[1])
        job = {"url": url, "title": "a", "body": "b", "type": "info"}
        pipe = asyncio.subprocess.PIPE
        child = await asyncio.create_subprocess_exec(
            sys.executable,
            "-c",
            APPRISE_ON_LOOPBACK,
            stdin=pipe,
            stdout=pipe,
            env={"SSL_CERT_FILE": site.ca},
        )
        output, _ = await child.communicate(json.dumps(job).encode())

    assert json.loads(output) == {"error": ""}
    assert site.indicated == [NAME]
