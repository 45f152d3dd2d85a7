"""Tokens are sent to verified servers only."""

import asyncio
import base64
import logging
import os
from contextlib import asynccontextmanager
from typing import Any
from urllib.parse import quote
lazy from collections.abc import AsyncIterator
lazy from pathlib import Path

import pytest

from agent.forward.envelope import is_sealed, open_clear, open_sealed, salt_of, seal
from agent.forward.messages import Answer, Request, decode_request, encode_answer
from agent.http.endpoint import Call, Reply
from agent.model.definitions import ServiceDefinition
from agent.model.entries import ServiceEntry
from gossip import Cluster, Config
from gossip.wire.address import join_host_port
from tests.support.agents import TestAgent, eventually, running
from tests.support.forwarding import KEY, encrypted, join, join_wan, serve, server
from tests.support.tls import PROVED, Certificates

pytestmark = [pytest.mark.slow, pytest.mark.both_loops]

SECRETS = ["the-default+token", "the-agent+token", "the-service+token", "the-client+token"]
OWN: dict[str, Any] = {"acl_token": SECRETS[0], "acl_agent_token": SECRETS[1]}
WITHOUT = "its request is forwarded without"


class LookAlike:
    """An ordinary member that poses as a server and records all requests."""

    def __init__(self) -> None:
        self.address = ""
        self.connections = 0
        self.received = bytearray()
        self.requests: list[Request] = []

    async def take(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        try:
            while True:
                head = await reader.readexactly(1)
                if not head.isalpha():
                    self.received += head + await reader.read(64 * 1024)
                    return
                head += await reader.readuntil(b"\r\n\r\n")
                self.received += head
                length = int(head.lower().partition(b"content-length: ")[2].partition(b"\r\n")[0])
                answer = self.answer(await reader.readexactly(length))
                writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % len(answer))
                writer.write(answer)
        except asyncio.IncompleteReadError as error:
            self.received += error.partial
        finally:
            writer.close()

    def answer(self, envelope: bytes) -> bytes:
        """Report an empty catalog and accept every write."""
        key, salt = (KEY, salt_of(envelope)) if is_sealed(envelope) else (None, b"")
        message = open_sealed(envelope, [KEY])[0] if key else open_clear(envelope)
        self.received += message
        request = decode_request(message)
        self.requests.append(request)
        body = (
            b"true" if request.method == "PUT" else b"[]" if "health" in request.target else b"null"
        )
        return seal(encode_answer(Answer(200, body)), key, os.urandom(16), answers=salt)


@asynccontextmanager
async def look_alike(key: bytes | None) -> AsyncIterator[LookAlike]:
    recorder = LookAlike()
    listening = await asyncio.start_server(recorder.take, "127.0.0.1", 0)
    port = listening.sockets[0].getsockname()[1]
    tags = {"role": "consul", "dc": "dc1", "port": str(port), "gapi": "1", "bootstrap": "1"}
    keys = (key,) if key else ()
    config = Config.local("not-a-server", bind="127.0.0.1", port=0, tags=tags, keys=keys)
    try:
        async with Cluster(config) as cluster:
            recorder.address = join_host_port(*cluster.local_address)
            yield recorder
    finally:
        listening.close()
        await listening.wait_closed()


async def ask_with_tokens(web: TestAgent, status: int) -> None:
    """Send a client's token in all ways that Consul knows."""
    token = SECRETS[3]
    target = "/v1/catalog/service/db"
    for query, headers in (
        (f"?token={quote(token)}", {}),
        (f"?stale&%74oken={quote(token)}", {}),
        ("", {"X-Consul-Token": token}),
        ("", {"Authorization": f"Bearer {token}"}),
        ("", {}),
    ):
        assert (await web.get(target + query, **headers)).status == status


@pytest.mark.promise("A token is sent only over TLS, and only to a server that proved to be one.")
@pytest.mark.parametrize("key", [None, KEY])
async def test_a_member_that_calls_itself_a_server_gets_no_token(
    key: bytes | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("agent.local.anti_entropy.schedule.SERVER_INTERVAL", 0.0)
    service = ServiceDefinition(
        service=ServiceEntry(node="web", id="db", service="db"), token=SECRETS[2]
    )
    settings = OWN | {"services": (service,)} | encrypted(key)
    async with look_alike(key) as other, running("web", **settings) as web:
        await web.agent.join(other.address)
        for part in (b'"Node": "web"', b'"Service": "db"'):  # the agent's own work
            await eventually(lambda part=part: part in other.received)
        await ask_with_tokens(web, 200)
    assert {"GET", "PUT"} == {request.method for request in other.requests}
    assert all(not request.headers for request in other.requests)
    for secret in SECRETS:
        word = secret.partition("+")[0].encode()
        assert word not in other.received
        assert base64.b64encode(word)[:8] not in other.received


@pytest.mark.promise("A token is sent only over TLS, and only to a server that proved to be one.")
async def test_with_hostname_verification_an_impostor_receives_nothing(tmp_path: Path) -> None:
    certificates = Certificates(tmp_path)
    tls = certificates.settings(**PROVED)
    async with look_alike(None) as other, running("web", tls=tls, **OWN) as web:
        await web.agent.join(other.address)
        await ask_with_tokens(web, 500)
        assert other.connections
        assert (other.requests, b"HTTP" in other.received) == ([], False)


@pytest.mark.usefixtures("no_sync")
async def test_a_certificate_of_a_client_does_not_make_a_server(tmp_path: Path) -> None:
    certificates = Certificates(tmp_path)
    fake = certificates.settings("client.dc1.consul")
    client = certificates.settings(**PROVED)
    async with server("fake", "dc1", tls=fake) as one, running("web", tls=client, **OWN) as web:
        await join(web, one)
        answer = await web.get("/v1/catalog/service/db")
        assert answer.status == 500
        assert f"is refused by {certificates.path('ca')}: Hostname mismatch" in answer.text
        assert "served" not in one.agent.forwarder.stats


@pytest.mark.usefixtures("no_sync")
@pytest.mark.parametrize("key", [None, KEY])
@pytest.mark.parametrize(
    ("asked", "token"),
    [
        (("/x", {}), "default-secret"),
        (("/x?token=query-secret", {"X-Consul-Token": "header-secret"}), "query-secret"),
        (("/x", {"X-Consul-Token": "header-secret"}), "header-secret"),
        (("/x", {"Authorization": "Bearer bearer-secret"}), "bearer-secret"),
    ],
)
async def test_tokens_reach_verified_servers_and_are_never_logged(
    key: bytes | None,
    asked: tuple[str, dict[str, str]],
    token: str,
    tmp_path: Path,
    caplog: pytest.LogCaptureFixture,
) -> None:
    caplog.set_level(logging.DEBUG)
    seen: list[str] = []

    async def handler(call: Call) -> Reply:
        seen.append(call.headers["X-Consul-Token"])
        return Reply()

    certificates = Certificates(tmp_path)
    tls = certificates.settings(**PROVED)
    async with (
        server("one", "dc1", key, tls=certificates.server()) as one,
        running("web", acl_token="default-secret", tls=tls, **encrypted(key)) as web,
    ):
        await join(web, one)
        serve(handler, one, web)
        target, headers = asked
        assert (await web.get(target, **headers)).status == 200
        assert seen == [token]
    assert "forwarded request method=GET" in caplog.text
    assert "secret" not in caplog.text
    assert WITHOUT not in caplog.text


@pytest.mark.usefixtures("no_sync")
@pytest.mark.parametrize("given", ["", "the-client+token"])
async def test_a_server_does_not_use_its_own_token_for_forwarded_requests(
    given: str, tmp_path: Path
) -> None:
    seen: list[str] = []

    async def handler(call: Call) -> Reply:
        seen.append(call.headers.get("X-Consul-Token", ""))
        return Reply()

    certificates = Certificates(tmp_path)
    tls = [certificates.server(dc, **PROVED) for dc in ("dc1", "dc2")]
    async with (
        server("one", "dc1", tls=tls[0], **OWN) as one,
        server("two", "dc2", tls=tls[1]) as two,
        running("web", tls=certificates.settings(**PROVED)) as web,
    ):
        await join_wan(two, one)
        await join(web, one)
        serve(handler, web, one, two)
        headers = {"X-Consul-Token": given} if given else {}
        assert (await web.get("/x?dc=dc2", **headers)).status == 200
        assert (await one.get("/x?dc=dc2", **headers)).status == 200
    assert seen == [given, given or OWN["acl_token"]]


@pytest.mark.usefixtures("no_sync")
@pytest.mark.parametrize("settings", [None, {}, {"verify_outgoing": True}])
async def test_a_dropped_client_token_causes_one_warning(
    settings: dict[str, bool] | None, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    seen: list[Any] = []

    async def handler(call: Call) -> Reply:
        seen.append((dict(call.headers), call.target))
        return Reply()

    certificates = Certificates(tmp_path)
    tls = {} if settings is None else {"tls": certificates.settings(**settings)}
    async with (
        server("one", "dc1", KEY, tls=certificates.server()) as one,
        running("web", **tls, **encrypted(KEY)) as web,
    ):
        await join(web, one)
        serve(handler, one, web)
        for target in ("/x?token=a-token", "/x?a=1&token=a-token&b"):
            assert (await web.get(target)).status == 200
    assert seen == [({}, "/x"), ({}, "/x?a=1&b")]
    assert caplog.text.count(WITHOUT) == 1
