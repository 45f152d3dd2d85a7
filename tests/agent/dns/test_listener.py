"""The sockets of the DNS interface: damaged queries, bursts, bounds, and its place in the process."""

import asyncio
import json
import random
import signal
from contextlib import AsyncExitStack, closing

import asyncio_dgram
import dns.message
import pytest
from dns.edns import ECSOption

from agent.config.parse import parse
from agent.dns import listener, sources
from agent.dns.throttle import PER_ROUND
from agent.forward.messages import Answer
from agent.process.first_use import ReplacedError
from tests.agent.daemon.test_first_use import COMMAND
from tests.support.agent_process import client, started
from tests.support.agents import eventually, running
from tests.support.dig import dig, serving

pytestmark = pytest.mark.both_loops

QUERY = dns.message.make_query(
    "node.role.members.consul", "SRV", options=[ECSOption("10.0.0.0", 8)]
).to_wire()


def framed(query):
    return len(query).to_bytes(2, "big") + query


async def next_answer(reader):
    return await reader.readexactly(int.from_bytes(await reader.readexactly(2), "big"))


async def test_damaged_queries_get_a_valid_answer_or_none(caplog):
    rng = random.Random(1)
    async with running() as one, serving(one) as ask:
        with closing(await asyncio_dgram.connect(("127.0.0.1", ask.port))) as stream:
            for query in (b"\0", b"short", QUERY[:2] + b"\x80" + QUERY[3:]):
                await stream.send(query)
            await stream.send(QUERY + bytes(5000))
            assert dns.message.from_wire((await stream.recv())[0]).rcode().name == "FORMERR"
            assert ask.stats["ignored"] == 3
            for _ in range(1500):
                query = bytearray(QUERY[: rng.choice([len(QUERY), rng.randrange(12, len(QUERY))])])
                for _ in range(rng.randrange(1, 4)):
                    query[rng.randrange(3, len(query))] = rng.choice(
                        [0, 1, 46, 192, rng.randrange(256)]
                    )
                await stream.send(bytes(query))
                assert dns.message.from_wire((await stream.recv())[0]).id == int.from_bytes(
                    QUERY[:2]
                )
        assert min(ask.stats[code] for code in ("formerr", "noerror", "nxdomain", "refused")) > 0
    assert not caplog.records


async def test_equal_lookups_are_merged_bounded_and_answered_a_few_per_round(monkeypatch):
    for module, name, value in ((listener, "MAX_PENDING", 100), (sources, "TIMEOUT", 60)):
        monkeypatch.setattr(module, name, value)
    asked, may_answer = [], asyncio.Event()

    async def slow_server(target, _token):
        asked.append(target)
        await may_answer.wait()
        return Answer(200, b"[]")

    query = dns.message.make_query("web.service.consul", "A").to_wire()
    async with running(server=True) as one:
        monkeypatch.setattr(one.http, "ask", slow_server)
        async with serving(one) as ask:
            with closing(await asyncio_dgram.connect(("127.0.0.1", ask.port))) as stream:
                for _ in range(120):
                    await stream.send(query)
                await eventually(lambda: (ask.stats["queries"], ask.stats["dropped"]) == (100, 20))
                may_answer.set()
                for _ in range(200):
                    before = ask.stats["nxdomain"]
                    await asyncio.sleep(0)
                    assert ask.stats["nxdomain"] - before <= PER_ROUND
                assert ask.stats["nxdomain"] == 100
    assert len(asked) == 1


async def test_tcp_serves_several_queries_and_makes_room_for_new_clients(monkeypatch):
    monkeypatch.setattr(listener, "MAX_CONNECTIONS", 2)
    async with running() as one, serving(one) as ask, AsyncExitStack() as stack:
        readers = []
        for _ in range(3):
            reader, writer = await asyncio.open_connection("127.0.0.1", ask.port)
            stack.callback(writer.close)
            writer.write(framed(QUERY) * 2)
            for _ in range(2):
                assert dns.message.from_wire(await next_answer(reader)).answer
            readers.append(reader)
        assert await readers[0].read() == b""
        monkeypatch.setattr(listener, "TCP_TIMEOUT", 0.01)
        reader, writer = await asyncio.open_connection("127.0.0.1", ask.port)
        stack.callback(writer.close)
        assert await reader.read() == b""


async def test_queries_on_one_connection_are_answered_concurrently_up_to_a_bound(monkeypatch):
    for module, name in ((sources, "TIMEOUT"), (listener, "TCP_TIMEOUT")):
        monkeypatch.setattr(module, name, 60)
    may_answer, bound = asyncio.Event(), listener.MAX_PIPELINED

    async def slow_server(_target, _token):
        await may_answer.wait()
        return Answer(200, b"[]")

    quick = dns.message.make_query("members.consul", "A").to_wire()
    slow = framed(dns.message.make_query("web.service.consul", "A").to_wire())
    async with running(server=True) as one:
        monkeypatch.setattr(one.http, "ask", slow_server)
        async with serving(one) as ask:
            reader, writer = await asyncio.open_connection("127.0.0.1", ask.port)
            with closing(writer):
                writer.write(slow * 2 + framed(quick) + slow * bound)
                writer.write_eof()
                assert dns.message.from_wire(await next_answer(reader)).answer
                await eventually(lambda: ask.stats["queries"] > bound)
                for _ in range(20):
                    await asyncio.sleep(0)
                assert ask.stats["queries"] == bound + 1
                may_answer.set()
                for _ in range(bound + 2):
                    assert dns.message.from_wire(await next_answer(reader)).rcode() == 3
                assert await reader.read() == b""


@pytest.mark.parametrize("edns", [True, False])
async def test_after_an_upgrade_the_first_query_fails_with_the_reason(monkeypatch, edns):
    def refuse(_name):
        raise ReplacedError

    monkeypatch.setattr(listener, "import_module", refuse)
    query = dns.message.make_query("members.consul", "A", use_edns=edns)
    async with running() as one, serving(one) as ask:
        with closing(await asyncio_dgram.connect(("127.0.0.1", ask.port))) as stream:
            await stream.send(query.to_wire())
            answer = dns.message.from_wire((await stream.recv())[0])
        assert ask.stats.pop("errors") == 1
    assert query.is_response(answer)
    assert answer.rcode().name == "SERVFAIL"
    assert ("restart the agent" in answer.to_text()) == edns


@pytest.mark.system
async def test_a_process_loads_the_codec_at_the_first_query_and_warns_of_a_taken_port(tmp_path):
    probe = "import os, signal, sys\nsignal.signal(signal.SIGUSR1, lambda *_: os.write(1, b'codec=%r\\n' % ('dns' in sys.modules)))\n"
    with started(*client(tmp_path, "-dns-port=0"), before=probe, code=COMMAND) as first:
        first.until("Log data")
        port = json.loads(first.get("/v1/agent/self")[1])["Config"]["Ports"]["DNS"]
        assert f"DNS: {port})" in "".join(first.lines)
        first.process.send_signal(signal.SIGUSR1)
        first.until("codec=False")
        assert (await dig(port, "web-1.node.consul")).data == ["127.0.0.1"]
        first.process.send_signal(signal.SIGUSR1)
        first.until("codec=True")
        with started(*client(tmp_path / "second", f"-dns-port={port}")) as second:
            second.until("no DNS is served at this address.*in use")
            assert "DNS: -1)" in "".join(second.lines)
            assert second.get("/v1/agent/members")[0] == 200


@pytest.mark.parametrize(
    ("flags", "port"),
    [
        ((), 8600),
        (("-http-port=8510",), -1),
        (("-http-port=8510", "-dns-port=53"), 53),
        (("-hcl=ports { dns = 0 }",), -1),
    ],
)
def test_only_the_agent_on_the_usual_http_port_takes_the_usual_dns_port(flags, port):
    assert parse(["-dev", *flags]).ports.dns == port


def test_settings_are_read_and_bad_ones_only_warn():
    text = """
        addresses { dns = "127.0.0.2 localhost" }
        dns_config {
          soa { min_ttl = 5 }
          service_ttl { "*" = "5s", web = "soon" }
          node_ttl = 5
          only_pasing = true
        }"""
    config = parse(["-dev", "-node=a", f"-hcl={text}", "-alt-domain=a b"])

    assert (config.dns_binds, config.dns_domains) == (("127.0.0.2",), ("consul",))
    assert (config.dns_config.soa_min_ttl, config.dns_config.ttl_of("web")) == (5, 5)
    causes = ["node_ttl: 5 is not", 'mean "only_passing"', "'soon'", "'a b'", '"localhost"']
    for warning, cause in zip(config.warnings(), causes, strict=True):
        assert cause in warning


@pytest.mark.parametrize(("given", "used"), [(0, 512), (512, 512), (1232, 1232), (65_535, 65_507)])
def test_an_impossible_udp_size_is_replaced_with_a_warning(given, used):
    config = parse(["-dev", "-node=a", f"-hcl=dns_config {{ max_udp_size = {given} }}"])

    assert config.dns_config.udp_size == used
    assert any(f"using {used}" in warning for warning in config.warnings()) == (given != used)
