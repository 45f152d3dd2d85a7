"""The server port: members are served and other peers are refused."""

import asyncio
import logging
import os
import random
from contextlib import AsyncExitStack
from typing import Any

import pytest

from agent.forward.envelope import open_clear, open_sealed, seal
from agent.forward.messages import Answer as Forwarded
from agent.forward.messages import Challenge, Request, decode_answer, encode_request
from agent.forward.post import FORWARD_PATH, Poster
from agent.http.endpoint import Call, Reply
from agent.http.gate import GateLimits
from tests.support import internals
from tests.support.agents import Answer, TestAgent, eventually, parse_answer, raw_exchange, running
from tests.support.forwarding import (
    KEY,
    NEW_KEY,
    SERVER,
    encrypted,
    join,
    serve,
    server,
    stats,
    two_datacenters,
)

pytestmark = [pytest.mark.slow, pytest.mark.both_loops, pytest.mark.usefixtures("no_sync")]

REFUSED = "This port answers members of the pool only"
STRANGER = (
    REFUSED + ". The request came from {}; if that is NAT or a proxy, "
    "a gossip key (encrypt) on all agents solves it"
)
HEAD = (
    f"POST {FORWARD_PATH} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/octet-stream\r\n"
)
"""The headers that an agent sends before Content-Length."""


async def post(
    agent: TestAgent, envelope: bytes, *, source: str = "127.0.0.1", more: str = ""
) -> Answer:
    """Send an envelope to the server port, from a given address and with extra headers."""
    head = f"{HEAD}{more}Connection: close\r\nContent-Length: {len(envelope)}"
    async with asyncio.timeout(10):
        reader, writer = await asyncio.open_connection(
            "127.0.0.1", agent.server_port, local_addr=(source, 0)
        )
        writer.write(head.encode() + b"\r\n\r\n" + envelope)
        answer = parse_answer(await reader.read())
        writer.close()
    return answer


def fire(challenge: str = "", hops: int = 1, target: str = "/v1/event/fire/x") -> bytes:
    return encode_request(Request("PUT", target, {}, b"", hops, challenge))


async def challenge_of(agent: TestAgent, key: bytes = KEY) -> str:
    salt = os.urandom(16)
    answer = await post(agent, seal(fire(), key, salt))
    received = decode_answer(open_sealed(answer.body, [key], answers=salt)[0])
    assert isinstance(received, Challenge)
    return received.value


@pytest.mark.promise("Port 8300 answers members only.")
async def test_without_a_key_members_are_answered_and_strangers_are_not() -> None:
    async with server("one", "dc1") as one:
        clear = seal(fire(), None, b"")
        answer = await post(one, clear, source="127.0.0.99")
        assert (answer.status, answer.text) == (403, STRANGER.format("127.0.0.99"))
        assert stats(one) == {"refused_strangers": 1}
        assert one.agent.cluster.stats()["event_time"] == "1"
        assert (await post(one, clear)).status == 200
        assert one.agent.cluster.stats()["event_time"] == "2"


async def test_s15_with_a_key_unsealed_requests_are_refused_even_from_a_member() -> None:
    async with server("one", "dc1", KEY) as one:
        answer = await post(one, seal(fire(), None, b""))
        assert (answer.status, answer.text) == (403, REFUSED)
        assert one.agent.cluster.stats()["event_time"] == "1"


async def test_s15_with_a_key_requests_are_encrypted() -> None:
    async with server("one", "dc1", KEY) as one, running("web", **encrypted(KEY)) as web:
        await join(web, one)
        serve(lambda _call: None, one, web)
        sent: list[bytes] = []
        real = internals.poster(web.agent.forwarder).post

        async def recorded(address: Any, data: bytes, *tls: Any, **options: Any) -> bytes:
            sent.append(data)
            sent.append(await real(address, data, *tls, **options))
            return sent[-1]

        async def handler(_call: Call) -> Reply:
            return Reply("hush-answer")

        internals.poster(web.agent.forwarder).post = recorded
        serve(handler, one, web)
        assert (await web.get("/x?hush-target&token=hush-token")).json == "hush-answer"
        assert len(sent) == 4  # the first one fetches the challenge
        assert not any(b"hush" in data or b'"/x?' in data for data in sent)


async def test_any_key_of_the_ring_authenticates_from_any_address() -> None:
    async with server("one", "dc1", KEY) as one:
        assert (await post(one, seal(fire(), NEW_KEY, os.urandom(16)))).status == 403
        challenge, salt = await challenge_of(one), os.urandom(16)
        answer = await post(one, seal(fire(challenge), KEY, salt), source="127.0.0.99")
        received = decode_answer(open_sealed(answer.body, [KEY], answers=salt)[0])
        assert isinstance(received, Forwarded)
        assert received.status == 200


@pytest.mark.promise("A copy of a sealed request does nothing.")
async def test_a_replayed_request_has_no_effect() -> None:
    async with server("one", "dc1", KEY) as one:
        challenge = await challenge_of(one)
        sealed = seal(fire(challenge), KEY, os.urandom(16))
        assert (await post(one, sealed)).status == 200
        for _ in range(3):
            answer = await post(one, sealed)
            assert (answer.status, answer.text) == (403, REFUSED)
        assert one.agent.cluster.stats()["event_time"] == "2"
        assert stats(one)["refused_malformed"] == 3
    async with server("one", "dc1", KEY) as one:  # nor after a restart
        await post(one, sealed)
        assert one.agent.cluster.stats()["event_time"] == "1"


async def test_r46_forwarding_follows_the_keys_while_they_are_rotated() -> None:
    async with two_datacenters(KEY) as (web1, one, two, _):

        def rings() -> list[Any]:
            clusters = [web1.agent.cluster, *one.agent.servers.clusters]
            return [c.node.keyring for c in (*clusters, *two.agent.servers.clusters)]

        async def works() -> bool:
            return (await web1.put("/v1/event/fire/x?dc=dc2")).status == 200

        assert await works()
        for ring in rings():
            ring.install(NEW_KEY)
            assert await works()
        for ring in reversed(rings()):
            ring.use(NEW_KEY)
            assert await works()
        for ring in rings():
            ring.remove(KEY)
            assert await works()
        assert (await post(one, seal(fire(), KEY, os.urandom(16)))).status == 403


async def test_only_endpoints_that_declare_it_are_served() -> None:
    async with server("one", "dc1") as one:
        for method, target, status in (
            ("PUT", "/v1/agent/leave", 404),
            ("GET", "/v1/agent/self", 404),
            ("PUT", "/v1/agent/join/127.0.0.1", 404),
            ("GET", "/v1/event/fire/x", 405),
            ("PUT", "no path", 400),
            ("PUT", "/v1/event/fire/%zz", 400),
            ("PUT", "/v1/event/fire/x?%zz", 500),
            ("PUT", "http://[/v1/event/fire/x", 400),
        ):
            request = encode_request(Request(method, target, {}, b"", 1))
            answer = await post(one, seal(request, None, b""))
            received = decode_answer(answer.body[1:])
            assert isinstance(received, Forwarded)
            assert received.status == status
        assert not one.agent.finished.done()
        assert one.agent.cluster.stats()["event_time"] == "1"


@pytest.mark.parametrize("key", [None, KEY])
@pytest.mark.parametrize(
    "request_line",
    ["GET / ", "GET /v1/agent/self ", "PUT /v1/agent/leave ", "OPTIONS * ", f"GET {FORWARD_PATH} "],
)
async def test_the_server_port_does_not_serve_the_http_interface(
    key: bytes | None, request_line: str
) -> None:
    async with server("one", "dc1", key) as one:
        request = f"{request_line}HTTP/1.1\r\nHost: localhost\r\n\r\n".encode()
        answer = parse_answer(await raw_exchange(one.server_port, request))
        assert (answer.status, answer.text) == (403, REFUSED)
        assert answer.headers["connection"] == "close"
        assert not one.agent.finished.done()


@pytest.mark.parametrize("key", [None, KEY])
async def test_s20_arbitrary_bytes_get_a_short_refusal(
    key: bytes | None, caplog: pytest.LogCaptureFixture
) -> None:
    rng = random.Random(4)
    good = seal(fire(), key, bytes(16))
    async with server("one", "dc1", key) as one:
        for round_ in range(150):
            data = bytearray(good)
            if round_ % 3 == 0:
                data = bytearray(rng.randbytes(rng.randrange(200)))
            elif round_ % 3 == 1:
                data[rng.randrange(1, len(data))] ^= 1 << rng.randrange(8)
            else:
                del data[rng.randrange(len(data)) :]
            answer = await post(one, bytes(data))
            assert answer.status in {200, 403}  # an unsealed request may survive a changed letter
            if answer.status == 403:
                assert answer.text == REFUSED
            raw = await raw_exchange(one.server_port, bytes(data) + b"\r\n\r\n")
            assert len(raw) < 500
        assert [r for r in caplog.records if r.levelno >= logging.ERROR] == []
        await eventually(lambda: not len(one.listener.gate))


async def test_h10_slow_and_silent_connections_are_cut() -> None:
    limits = GateLimits(header_timeout=0.1, body_timeout=0.1)
    async with running("one", forward_limits=limits, **SERVER) as one:
        for sent in (
            b"",
            b"POST ",
            b"\x00",
            f"{HEAD}Content-Length: 9\r\n\r\nabc".encode(),
        ):
            assert len(await raw_exchange(one.server_port, sent)) < 500
        await eventually(lambda: one.forward and not len(one.listener.gate))


async def test_h10_connections_are_counted() -> None:
    limits = GateLimits(per_client=3, silence=60)
    async with running("one", forward_limits=limits, **SERVER) as one:
        held = [await asyncio.open_connection("127.0.0.1", one.server_port) for _ in range(3)]
        await eventually(lambda: one.forward and len(one.listener.gate) == 3)
        assert b" 429 " in await raw_exchange(one.server_port, b"")
        for _, writer in held:
            writer.close()


async def test_strangers_cannot_use_the_slots_reserved_for_members() -> None:
    limits = GateLimits(total=8, silence=60)
    async with running("one", forward_limits=limits, **SERVER) as one, AsyncExitStack() as stack:

        async def connect(source: str) -> asyncio.StreamReader:
            reader, writer = await asyncio.open_connection(
                "127.0.0.1", one.server_port, local_addr=(source, 0)
            )
            stack.callback(writer.close)
            return reader

        for number in (2, 3):
            for _ in range(5):
                await connect(f"127.0.0.{number}")
        await eventually(lambda: one.listener.gate.counts()["refused"] == 4)
        assert len(one.listener.gate) == 6
        for _ in range(2):
            await connect("127.0.0.1")  # where this agent itself is a member
        await eventually(lambda: len(one.listener.gate) == 8)
        assert one.listener.gate.counts()["refused"] == 4


@pytest.mark.parametrize("length", [None, 2**40])
@pytest.mark.virtual_time
async def test_an_envelope_needs_a_content_length(length: int | None) -> None:
    header = "Transfer-Encoding: chunked" if length is None else f"Content-Length: {length}"
    async with server("one", "dc1", KEY) as one:
        request = f"{HEAD}{header}\r\n\r\n".encode()
        answer = parse_answer(await raw_exchange(one.server_port, request))
        assert (answer.status, answer.text) == (403, REFUSED)


async def test_bytes_buffered_for_strangers_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("agent.http.forward_listener.STRANGERS_BYTES", 1000)
    head = f"{HEAD}Content-Length: 600\r\n\r\n".encode()
    async with server("one", "dc1", KEY) as one:
        stranger = ("127.0.0.99", 0)
        first = await asyncio.open_connection("127.0.0.1", one.server_port, local_addr=stranger)
        first[1].write(head)
        await eventually(lambda: internals.strangers(one.listener) == 600)
        second = await asyncio.open_connection("127.0.0.1", one.server_port, local_addr=stranger)
        second[1].write(head)
        assert b" 429 " in await second[0].readline()
        await challenge_of(one)  # members are still served
        for _, writer in (first, second):
            writer.close()
        await eventually(lambda: internals.strangers(one.listener) == 0)


async def test_without_a_key_the_body_of_a_stranger_is_not_even_read() -> None:
    head = f"{HEAD}Content-Length: 600\r\n\r\n".encode()
    async with server("one", "dc1") as one, asyncio.timeout(5):
        reader, writer = await asyncio.open_connection(
            "127.0.0.1", one.server_port, local_addr=("127.0.0.99", 0)
        )
        writer.write(head)
        assert b" 403 " in await reader.readline()
        writer.close()


async def test_a_client_behind_nat_is_told_the_source_address_and_the_remedy() -> None:
    async with two_datacenters() as (web1, one, _, _):
        for sender, target in ((web1, "/v1/kv/a"), (one, "/v1/kv/a?dc=dc2")):
            await internals.poster(sender.agent.forwarder).close()
            internals.poster.set(sender.agent.forwarder, Poster("127.0.0.99"))
            assert STRANGER.format("127.0.0.99") in (await sender.put(target, b"1")).text


async def test_without_a_key_a_proxy_on_the_machine_of_a_member_is_no_member() -> None:
    async with server("one", "dc1") as one:
        answer = await post(one, seal(fire(), None, b""), more="X-Forwarded-For: 127.0.0.1\r\n")
        assert (answer.status, answer.text) == (403, STRANGER.format("127.0.0.1"))
        assert stats(one) == {"refused_strangers": 1}
    async with server("one", "dc1", KEY) as one:  # the key authenticates from any address
        sealed = seal(fire(), KEY, os.urandom(16))
        assert (await post(one, sealed, more="X-Forwarded-For: 127.0.0.1\r\n")).status == 200


async def test_blocked_endpoints_are_blocked_for_the_clients_of_other_agents_too() -> None:
    rules = {"block_endpoints": ("/v1/event/fire",)}
    async with server("one", "dc1", http_config=rules) as one, running("web") as web:
        await join(web, one)
        answer = await web.put("/v1/event/fire/x?dc=dc2")
        assert answer.status == 403
        assert answer.text == (
            "rpc error making call: Endpoint is blocked by agent configuration:"
            " see http_config.block_endpoints of one"
        )
        assert (await web.put("/v1/event/fire/x")).status == 200  # it is not blocked there
        assert (await web.get("/v1/catalog/datacenters")).status == 200


@pytest.mark.parametrize(("from_client", "status"), [(True, 403), (False, 200)])
async def test_agents_own_requests_pass_blocked_endpoints_across_servers(
    from_client: bool, status: int
) -> None:
    body = b'{"Node": "n", "Address": "10.0.0.1"}'
    request = Request("PUT", "/v1/catalog/register", {}, body, 1, from_client=from_client)
    rules = {"block_endpoints": ("/v1/catalog",)}
    async with (
        server("lead", "dc1", bootstrap=True, http_config=rules) as lead,
        server("follow", "dc1") as follow,
    ):
        await join(follow, lead)
        for asked in (lead, follow):
            envelope = await post(asked, seal(encode_request(request), None, b""))
            answer = decode_answer(open_clear(envelope.body))
            assert isinstance(answer, Forwarded)
            assert answer.status == status
        assert (lead.store.catalog.node("n") is not None) is (not from_client)


async def test_a_client_that_has_left_does_not_blame_nat() -> None:
    async with server("one", "dc1") as one, running("web", bind_addr="127.0.0.2") as web:
        await join(web, one)
        serve(lambda _call: None, one, web)
        await web.agent.cluster.leave()
        await eventually(lambda: not one.agent.servers.clusters_with("127.0.0.2"))
        answer = await web.get("/x")
        assert answer.status == 500
        assert answer.text.endswith(f"status 403: {REFUSED}, and this agent is leaving it")
        behind_nat = await post(one, seal(fire(), None, b""), source="127.0.0.2")
        assert (behind_nat.status, behind_nat.text) == (403, STRANGER.format("127.0.0.2"))


async def test_a_client_behind_nat_passes_on_the_advice(monkeypatch: pytest.MonkeyPatch) -> None:
    async with server("one", "dc1") as one, running("web") as web:
        await join(web, one)
        serve(lambda _call: None, one, web)
        monkeypatch.setattr(one.agent.servers, "clusters_with", lambda _ip: [])
        assert (await web.get("/x")).text.endswith(STRANGER.format("127.0.0.1"))
