"""A second Content-Type is dropped, as Terraform's provider needs. Nothing else changes."""

import asyncio
import random
from itertools import pairwise

import pytest

from agent.http.endpoint import Methods, Reply
from agent.http.protocol import HttpProtocol
from tests.support.agents import eventually, raw_exchange, running
from tests.support.forwarding import SERVER, serve

pytestmark = [pytest.mark.slow, pytest.mark.both_loops]

START = b"PUT /x HTTP/1.1\r\nHost: localhost\r\n"
TYPE = b"Content-Type: text/plain\r\n"
CLOSE = b"Connection: close\r\n"
EMPTY = b"Content-Length: 0\r\n"


@pytest.fixture
async def echo():
    """An agent whose route /x keeps each request's Content-Type and body."""
    seen = []

    async def keep(call):
        seen.append((call.headers.get("Content-Type"), await call.read_body(1024)))
        return Reply()

    async with running(**SERVER) as one:
        serve(keep, one, methods=Methods.REGISTER)
        yield one, seen


async def status_of(reader):
    """Read one response. Return its status, or None if the connection has ended."""
    try:
        async with asyncio.timeout(10):
            head = await reader.readuntil(b"\r\n\r\n")
            await reader.readexactly(int(head.partition(b"Content-Length: ")[2].split()[0]))
    except asyncio.IncompleteReadError, ConnectionError:
        return None
    return int(head.split()[1])


async def test_the_first_content_type_counts_in_each_request_of_a_connection(echo):
    one, seen = echo
    reader, writer = await asyncio.open_connection("127.0.0.1", one.port)
    for method in (b"PUT", b"POST", b"PUT"):
        head = START.replace(b"PUT", method) + TYPE + b"Content-Length: 1\r\ncontent-type: a/b\r\n"
        writer.write(head + b"\r\n1")
        assert await status_of(reader) == 200
    writer.close()
    assert seen == [("text/plain", b"1")] * 3


@pytest.mark.parametrize(
    "headers",
    [
        TYPE * 2 + EMPTY * 2,
        TYPE * 2 + b"Host: localhost\r\n",
        TYPE * 2 + b"User-Agent: a\r\n" * 2,
        TYPE * 3,
        TYPE + b"Content-Type: a\nContent-Length: 4\r\n",
        TYPE + b"Content-Type: a\n\n\r\n",
        TYPE + b"Content-Type: a\nOrigin: http://other.example\r\n",
        TYPE + b"Content-Type: a\r\n folded\r\n",
    ],
    ids=["length", "host", "agent", "third", "hidden_length", "hidden_end", "origin", "folded"],
)
async def test_other_repeats_and_hidden_headers_stay_refused(echo, headers):
    one, seen = echo
    answer = await raw_exchange(one.port, START + CLOSE + headers + b"\r\n")
    assert (answer.split()[1], seen) == (b"400", [])


async def test_without_aiohttp_s_private_count_only_the_repeat_is_refused(echo, monkeypatch):
    one, seen = echo

    def without_count(protocol, name, default):
        assert isinstance(protocol, HttpProtocol)
        return default

    monkeypatch.setattr("agent.http.protocol.getattr", without_count, raising=False)
    answers = [await raw_exchange(one.port, START + CLOSE + TYPE * n + b"\r\n") for n in (2, 1)]
    assert [answer.split()[1] for answer in answers] == [b"400", b"200"]
    assert seen == [("text/plain", b"")]


LOOK_ALIKE = START + TYPE * 2 + EMPTY + b"\r\n"
"""A part of a body that the agent must not take for a head."""
UPGRADE = b"Connection: upgrade\r\nUpgrade: websocket\r\n"


def draw_request(dice):
    """Return a request's bytes, its body, and whether it repeats its Content-Type."""
    parts = dice.choices([LOOK_ALIKE, LOOK_ALIKE, TYPE, b"\r\n", b"x"], k=dice.randrange(4))
    body = b"".join(parts)
    repeats = dice.random() < 0.3
    lines = [TYPE] * (1 + repeats)
    if dice.random() < 0.3:
        lines.append(b"Transfer-Encoding: chunked\r\n")
        sent = b"".join(b"%x\r\n%b\r\n" % (len(part), part) for part in [*parts, b""])
    else:
        lines.append(b"Content-Length: %d\r\n" % len(body))
        sent = body
    if not sent and dice.random() < 0.5:
        lines.append(UPGRADE)
    dice.shuffle(lines)
    return START + b"".join(lines) + b"\r\n" + sent, body, repeats


def draw_pieces(dice, data):
    """Cut mostly where something that looks like a head begins."""
    starts = [at for at in range(len(data)) if data.startswith(START, at) and dice.random() < 0.7]
    cuts = sorted({0, len(data), *starts, *dice.sample(range(len(data)), dice.randrange(2))})
    return [data[start:end] for start, end in pairwise(cuts)]


@pytest.mark.any_seed
@pytest.mark.parametrize("seed", range(8))
async def test_no_body_changes_however_requests_are_cut_or_pipelined(echo, seed):
    one, seen = echo
    dice = random.Random(seed)
    repeats_accepted = 0
    for _ in range(40):
        reader, writer = await asyncio.open_connection("127.0.0.1", one.port)
        requests = [draw_request(dice) for _ in range(dice.randint(1, 3))]
        for piece in draw_pieces(dice, b"".join(data for data, _, _ in requests)):
            if not writer.is_closing():
                writer.write(piece)
            for _ in range(dice.choice([1, 2, 3, 12])):  # the agent gets this many turns
                await asyncio.sleep(0)
        accepted = []
        for _, body, repeats in requests:
            if await status_of(reader) != 200:
                assert any(repeats for _, _, repeats in requests), "an ordinary request failed"
                break
            accepted.append(body)
            repeats_accepted += repeats
        writer.close()
        await eventually(lambda: not one.http.gate and not one.http.dispatcher.writes, every=0)
        bodies = [body for _, body in seen]
        assert bodies[: len(accepted)] == accepted
        assert bodies == [body for _, body, _ in requests][: len(bodies)]
        seen.clear()
    assert repeats_accepted
