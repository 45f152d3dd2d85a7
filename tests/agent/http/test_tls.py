"""TLS on the server port: accepted clients, refusals, and the limits of the gate."""

import asyncio
import datetime as dt
import logging
import ssl
import subprocess
import sys
from typing import Any
lazy from pathlib import Path

import pytest

from agent.config.blocks import TlsSettings
from agent.config.schema import AgentConfig
from agent.daemon.reload import take_over
from agent.forward.envelope import seal
from agent.forward.messages import Request, encode_request
from agent.forward.post import FORWARD_PATH
from agent.http.endpoint import Call, Methods, Reply
from agent.http.gate import GateLimits
from agent.tls.contexts import load_tls
from gossip.errors import ConfigError
from tests.support import internals
from tests.support.agents import eventually, raw_exchange, running
from tests.support.forwarding import (
    KEY,
    SERVER,
    encrypted,
    join,
    join_wan,
    know,
    serve,
    server,
    stats,
)
from tests.support.tls import PROVED, Certificates
lazy from tests.support.agents import TestAgent

pytestmark = [pytest.mark.slow, pytest.mark.both_loops, pytest.mark.usefixtures("no_sync")]

MUTUAL = {"verify_incoming": True}
HELLO = b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03"
"""The first bytes of a TLS connection."""


@pytest.fixture
def certificates(tmp_path: Path) -> Certificates:
    return Certificates(tmp_path)


async def echo(call: Call) -> Reply:
    body = await call.read_body(2**20) if call.method == "PUT" else b""
    return Reply("x" * int(call.get("size") or "0") + body.decode())


def client_context(certificates: Certificates) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=certificates.path("ca"))
    context.check_hostname = False
    return context


# Accepted clients


@pytest.mark.parametrize("key", [None, KEY])
@pytest.mark.parametrize(
    ("servers", "clients", "certificate"),
    [
        ({}, None, ""),  # while TLS is rolled out: plain beside TLS
        ({}, {}, ""),
        ({}, {"verify_outgoing": True}, ""),
        ({}, PROVED, ""),
        (MUTUAL, PROVED, "client.dc1.consul"),
    ],
)
async def test_requests_get_through(
    key: bytes | None, servers: Any, clients: Any, certificate: str, certificates: Certificates
) -> None:
    own = TlsSettings() if clients is None else certificates.settings(certificate, **clients)
    async with (
        server("one", "dc1", key, tls=certificates.server(**servers)) as one,
        running("web", tls=own, **encrypted(key)) as web,
    ):
        await join(web, one)
        serve(echo, one, web)
        answers = await asyncio.gather(*(web.get(f"/x?size={size}") for size in (1, 10, 10**6)))
        assert [len(answer.json) for answer in answers] == [1, 10, 10**6]
        serve(echo, one, web, methods=Methods.UPDATE)
        assert (await web.put("/x", b"y" * 1024)).json == "y" * 1024
        assert "refused_tls" not in stats(one)


async def test_a_server_of_another_datacenter_has_another_name(certificates: Certificates) -> None:
    tls = [certificates.server(dc, **PROVED, **MUTUAL) for dc in ("dc1", "dc2")]
    async with server("one", "dc1", tls=tls[0]) as one, server("two", "dc2", tls=tls[1]) as two:
        await join_wan(two, one)
        assert (await one.put("/v1/event/fire/x?dc=dc2")).status == 200
        # The open connection must not count as verified for another datacenter.
        (known,) = one.agent.servers.of("dc2")
        know(one, type(known)("two.dc3", "dc3", known.address, ours=True, bootstrap=False))
        for dc, reason in (
            ("dc3", "Hostname mismatch, certificate is not valid for 'server.dc3.consul'"),
            ("d" * 64, "tls: no certificate can name a server of this datacenter"),
        ):
            know(one, type(known)("two", dc, known.address, ours=True, bootstrap=False))
            answer = await one.put(f"/v1/event/fire/x?dc={dc}")
            assert (answer.status, reason in answer.text) == (500, True)


# Refused clients


@pytest.mark.parametrize(
    ("servers", "clients", "reason"),
    [
        (("server.dc1.consul", MUTUAL), None, "This server takes TLS only: set verify_outgoing"),
        (
            ("server.dc1.consul", MUTUAL),
            ("", PROVED),
            "the server demands a certificate: set cert_f",
        ),
        (("server.dc1.consul", MUTUAL), ("alien", PROVED), "the server refuses {}/alien.pem: unkn"),
        (
            ("alien", {}),
            ("", PROVED),
            "refused by {}/ca.pem: unable to get local issuer certificate",
        ),
        (("client.dc1.consul", {}), ("", PROVED), "refused by {}/ca.pem: Hostname mismatch"),
        (None, ("", PROVED), "tls: the server has no TLS: it needs cert_file and key_file"),
    ],
)
async def test_a_refusal_names_file_and_reason(
    servers: Any, clients: Any, reason: str, certificates: Certificates
) -> None:
    certificates.make("alien", ca="other")
    one_tls, web_tls = (
        TlsSettings() if side is None else certificates.settings(side[0], **side[1])
        for side in (servers, clients)
    )
    async with server("one", "dc1", tls=one_tls) as one, running("web", tls=web_tls) as web:
        await join(web, one)
        serve(echo, one, web)
        answer = await web.get("/x")
        assert (answer.status, "served" in stats(one)) == (500, False)
        assert reason.format(certificates.folder) in answer.text


async def test_a_client_that_speaks_neither_tls_nor_http_is_disconnected(
    certificates: Certificates,
) -> None:
    async with server("one", "dc1", tls=certificates.server(**MUTUAL)) as one:
        assert b" 403 " in await raw_exchange(one.server_port, b"GET / HTTP/1.1\r\n\r\n")
        assert b" 403 " in await raw_exchange(one.server_port, b"\x00" * 100)
        alert = await raw_exchange(one.server_port, b"\x16\x03\x01\x00\x05hello")
        assert alert[:1] == b"\x15"
        await eventually(lambda: not len(one.listener.gate))
        assert stats(one) == {"refused_tls": 3}


# The gate


@pytest.mark.parametrize("sent", [b"", HELLO[:1], HELLO, None])
async def test_silent_clients_are_cut_during_the_handshake_and_after(
    sent: bytes | None, certificates: Certificates
) -> None:
    limits = GateLimits(header_timeout=0.2 if sent is not None else 1.0)
    tls = certificates.server()
    async with running("one", forward_limits=limits, tls=tls, **SERVER) as one:
        if sent is None:  # a whole handshake, and then nothing
            context = client_context(certificates)
            _, writer = await asyncio.open_connection("127.0.0.1", one.server_port, ssl=context)
            assert len(one.listener.gate) == 1
            await eventually(lambda: one.listener.gate.timed_out)
            writer.close()
        else:
            assert await raw_exchange(one.server_port, sent) == b""
        assert one.listener.gate.timed_out == 1
        await eventually(lambda: not len(one.listener.gate))


async def test_connections_with_tls_are_counted(certificates: Certificates) -> None:
    # With the default grace period, slow handshakes would get the first connection evicted.
    limits, tls = GateLimits(per_client=2, silence=60), certificates.server()
    async with running("one", forward_limits=limits, tls=tls, **SERVER) as one:
        context, port = client_context(certificates), one.server_port
        held = [await asyncio.open_connection("127.0.0.1", port, ssl=context) for _ in range(2)]
        assert b" 429 " in await raw_exchange(port, b"")
        for _, writer in held:
            writer.close()
        await eventually(lambda: not len(one.listener.gate))


async def test_a_client_that_reads_nothing_is_cut(certificates: Certificates) -> None:
    limits, tls = GateLimits(write_timeout=0.2), certificates.server()
    async with running("one", forward_limits=limits, tls=tls, **SERVER) as one:
        context, port = client_context(certificates), one.server_port
        reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=context, limit=1)
        request = b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"
        answer = b"x" * 2**23
        internals.respond.set(one.listener, lambda *_: big(answer))
        writer.write(request)
        await eventually(lambda: one.listener.gate.timed_out == 1)
        writer.transport.abort()
        del reader


def big(answer: bytes) -> Any:
    from agent.http.sending import WholeAnswer  # noqa: PLC0415

    return WholeAnswer(200, {}, answer)


async def test_a_client_that_hangs_up_ends_its_blocking_query(certificates: Certificates) -> None:
    ended = asyncio.Event()

    async def handler(_call: Call) -> Reply:
        try:
            await asyncio.sleep(60)
        finally:
            ended.set()
        return Reply()

    tls = certificates.settings(**PROVED)
    async with (
        server("one", "dc1", tls=certificates.server()) as one,
        running("web", tls=tls) as web,
    ):
        await join(web, one)
        serve(handler, one, web)
        asking = asyncio.create_task(web.get("/x?index=7&wait=60s"))
        await eventually(lambda: one.listener.gate.blocked)
        asking.cancel()
        async with asyncio.timeout(5):
            await ended.wait()


# Certificates that change


async def test_certificates_are_read_again_at_a_reload(certificates: Certificates) -> None:
    tls, client = certificates.server(), certificates.settings(**PROVED)
    async with server("one", "dc1", tls=tls) as one, running("web", tls=client) as web:
        await join(web, one)
        serve(echo, one, web)
        assert (await web.get("/x")).status == 200

        # The same files, signed by another CA: first the servers, then the client.
        for end in (".pem", "-key.pem"):
            (certificates.folder / f"server.dc1.consul{end}").unlink()
        certificates.make("server.dc1.consul", ca="other")
        both = certificates.path("ca").read_text() + certificates.path("other").read_text()
        certificates.path("ca").write_text(both)
        assert await take_over(one.agent, one.agent.config) == []
        _, pool = internals.connection_pools(internals.poster(web.agent.forwarder)).popitem()
        await pool.close()
        assert "the server's certificate is refused by" in (await web.get("/x")).text
        assert await take_over(web.agent, web.agent.config) == []
        assert (await web.get("/x")).status == 200


@pytest.mark.parametrize("key", [None, KEY])
async def test_no_request_is_lost_while_running_agents_switch_to_tls(
    key: bytes | None, certificates: Certificates
) -> None:
    statuses: list[int] = []

    async def ask_on(web: TestAgent) -> None:
        while True:
            statuses.append((await web.put("/x", b"y")).status)

    async with server("one", "dc1", key) as one, running("web", **encrypted(key)) as web:
        await join(web, one)
        serve(echo, one, web, methods=Methods.UPDATE)
        clients = [asyncio.create_task(ask_on(web)) for _ in range(4)]
        client = certificates.settings("client.dc1.consul", **PROVED)
        for agent, tls in (
            (one, certificates.server()),
            (web, client),
            (one, certificates.server(**PROVED)),
            (one, certificates.server(**PROVED, **MUTUAL)),
        ):
            assert await take_over(agent.agent, agent.agent.config.replace(tls=tls)) == []
            if agent.forward is not None:
                agent.forward.follow_config()
            before = len(statuses)
            await eventually(lambda before=before: len(statuses) > before + 20)
        for task in clients:
            task.cancel()
        await asyncio.gather(*clients, return_exceptions=True)
        assert set(statuses) == {200}
        assert "refused_tls" not in stats(one)


def leader_request() -> bytes:
    """Return the raw bytes of a forwarded request."""
    message = encode_request(Request("GET", "/v1/status/leader", {}, b"", 1))
    body = seal(message, None, b"")
    head = f"POST {FORWARD_PATH} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {len(body)}\r\n"
    return f"{head}Content-Type: application/octet-stream\r\n\r\n".encode() + body


@pytest.mark.parametrize(
    ("had_certificate", "with_tls", "status"),
    [(False, False, b" 403 "), (True, False, b" 403 "), (True, True, b" 200 ")],
)
async def test_connections_from_before_a_reload_end_with_their_next_answer(
    had_certificate: bool, with_tls: bool, status: bytes, certificates: Certificates
) -> None:
    before = certificates.server() if had_certificate else TlsSettings()
    async with server("one", "dc1", tls=before) as one:
        reader, writer = await asyncio.open_connection(
            "127.0.0.1", one.server_port, ssl=client_context(certificates) if with_tls else None
        )

        async def ask() -> bytes:
            writer.write(leader_request())
            head = await reader.readuntil(b"\r\n\r\n")
            await reader.readexactly(int(head.partition(b"Content-Length: ")[2].split()[0]))
            return head

        for _ in range(2):
            assert b" 200 " in await ask()
        strict = one.agent.config.replace(tls=certificates.server(**MUTUAL))
        assert await take_over(one.agent, strict) == []
        one.listener.follow_config()
        assert status in await ask()
        assert await reader.read() == b""
        writer.close()


async def test_a_reload_with_a_damaged_certificate_changes_nothing(
    certificates: Certificates,
) -> None:
    async with server("one", "dc1", tls=certificates.server()) as one:
        before, used = one.agent.config, one.agent.tls
        certificates.path("server.dc1.consul").write_text("oops")
        with pytest.raises(ConfigError, match=r"server\.dc1\.consul\.pem has no certificate"):
            await take_over(one.agent, before.replace(acl_token="new"))
        assert (one.agent.config, one.agent.tls) == (before, used)


@pytest.mark.usefixtures("no_sync")
async def test_an_agent_with_an_expired_certificate_runs_and_says_so(
    certificates: Certificates, caplog: pytest.LogCaptureFixture
) -> None:
    certificates.make("client.dc1.consul", days=10, ago=20)
    path = certificates.path("client.dc1.consul")
    async with running("one", tls=certificates.settings("client.dc1.consul")) as one:
        await eventually(lambda: "has expired on" in caplog.text)
        stats = (await one.get("/v1/agent/self")).json["Stats"]
    assert f"{path} has expired on " in stats["agent"]["warnings"]
    (record,) = caplog.records
    assert record.levelname == "ERROR"
    assert record.getMessage().startswith(f"tls: {path} has expired on ")


@pytest.mark.parametrize(
    ("certificate", "ca", "is_server", "reason"),
    [
        ("server.dc1.consul", "ca", True, ""),
        ("client.dc1.consul", "ca", False, ""),
        ("client.dc1.consul", "ca", True, "Hostname mismatch"),
        ("server.dc1.consul", "other", True, "unable to get local issuer certificate"),
        ("client.dc1.consul", "other", False, "unable to get local issuer certificate"),
    ],
)
def test_a_certificate_that_others_will_refuse_is_an_error_in_the_log(
    certificate: str, ca: str, is_server: bool, reason: str, certificates: Certificates
) -> None:
    certificates.make(certificate, ca=ca, days=365)
    config = AgentConfig(
        node_name="one", server=is_server, dev=True, tls=certificates.settings(certificate)
    )
    remarks = list(load_tls(config).remarks(dt.datetime.now(dt.UTC)))
    assert [level for level, _ in remarks] == ([logging.ERROR] if reason else [])
    assert all(reason in text and certificate in text for _, text in remarks)


def test_a_certificate_that_expires_soon_is_a_warning(certificates: Certificates) -> None:
    tls = load_tls(AgentConfig(node_name="one", dev=True, tls=certificates.settings("a")))
    now = dt.datetime.now(dt.UTC)
    assert list(tls.remarks(now + dt.timedelta(days=334))) == []
    ((level, text),) = tls.remarks(now + dt.timedelta(days=336))
    assert (level, text.endswith(", in 28 days")) == (logging.WARNING, True)


def test_a_private_key_that_every_user_may_read_is_a_warning(certificates: Certificates) -> None:
    config = AgentConfig(node_name="one", dev=True, tls=certificates.settings("a"))
    for mode, warned in ((0o640, False), (0o644, True)):
        certificates.path("a-key").chmod(mode)
        remarks = [text for _, text in load_tls(config).remarks(dt.datetime.now(dt.UTC))]
        expected = f"every user may read the private key {certificates.path('a-key')}"
        assert remarks == ([expected] if warned else [])


def test_an_agent_without_tls_imports_no_tls_modules() -> None:
    code = """
import asyncio, sys
from tests.support.forwarding import join, server
from tests.support.agents import running

async def main():
    async with server("one", "dc1") as one, running("web") as web:
        await join(web, one)
        assert (await web.put("/v1/event/fire/x?dc=dc2")).status == 500

asyncio.run(main())
loaded = {"cryptography", "agent.tls.contexts", "agent.tls.certificates", "agent.http.tls_layer"}
assert not loaded & set(sys.modules), loaded & set(sys.modules)
"""
    ended = subprocess.run(
        [sys.executable, "-c", code], check=False, capture_output=True, text=True, timeout=60
    )
    assert (ended.returncode, ended.stderr) == (0, "")
