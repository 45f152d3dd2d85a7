"""The HTTPS port of real agents, on both event loops."""

import asyncio
import json
import socket
import ssl
from contextlib import asynccontextmanager
from dataclasses import replace
from itertools import count
from unittest.mock import Mock

import aiohttp
import pytest

from agent.config.blocks import HttpsSettings, Ports
from agent.daemon.reload import take_over
from agent.http import handshakes
from agent.http.gate import GateLimits
from gossip.errors import ConfigError
from gossip.swim.runtime.connection_limits import Bounds
from tests.agent.config.test_spellings import load
from tests.support.agents import eventually, parse_answer, raw_exchange, running
from tests.support.tls import Certificates

pytestmark = [pytest.mark.slow, pytest.mark.both_loops]

PORTS = Ports(http=0, https=0, serf_lan=0)
FIRE = "/v1/event/fire/deploy"


def pair(name):
    return {"cert_file": f"{name}.pem", "key_file": f"{name}-key.pem"}


OPEN = HttpsSettings(**pair("web"))
VERIFYING = replace(OPEN, verify_incoming=True, ca_file="ca.pem")


@pytest.fixture(autouse=True)
def certificates(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    made = Certificates(tmp_path)
    made.make("web", dns_names=["Deploy.example", "*.pool.example"], ip_addresses=["192.0.2.7"])
    made.make("stranger", ca="other")
    return made


def client_tls(certificate="", ca="ca", version=ssl.TLSVersion.TLSv1_3):
    context = ssl.create_default_context(cafile=f"{ca}.pem")
    context.maximum_version = version
    if certificate:
        context.load_cert_chain(*pair(certificate).values())
    return context


@asynccontextmanager
async def request(one, method, target, tls=None, **options):
    url = f"https://127.0.0.1:{one.monitor.https_port}{target}"
    async with (
        aiohttp.ClientSession() as client,
        client.request(method, url, ssl=tls or client_tls(), **options) as answer,
    ):
        yield answer


async def fire(one, tls=None, **headers):
    """Return the status, or None if the connection fails."""
    try:
        async with request(one, "PUT", FIRE, tls, headers=headers) as answer:
            return answer.status
    except aiohttp.ClientError:
        return None


async def blocking_query(one, tls):
    index = (await one.get("/v1/event/list")).index

    async def wait():
        async with request(one, "GET", f"/v1/event/list?index={index}", tls) as answer:
            return await answer.json()

    task = asyncio.create_task(wait())
    await eventually(lambda: one.http.gate.blocked)
    return task


async def reload(one, https, **changes):
    restart = await take_over(one.agent, one.agent.config.replace(https=https, **changes))
    one.http.follow_config()
    await one.http.start_https()
    return restart


async def test_the_port_is_reported_and_ignores_the_rules_of_the_server_port(certificates):
    rpc = certificates.server(verify_incoming=True)
    async with (
        running(ports=PORTS, https=OPEN, tls=rpc) as one,
        request(one, "GET", "/v1/agent/self") as answer,
    ):
        shown = await answer.json()
    assert shown["Config"]["Ports"]["HTTPS"] == shown["DebugConfig"]["HTTPSPort"] == answer.url.port
    assert shown["DebugConfig"]["HTTPSAddrs"] == [f"tcp://127.0.0.1:{answer.url.port}"]


async def test_a_stream_outlives_a_reload():
    async with (
        running(ports=PORTS, https=OPEN) as one,
        request(one, "GET", "/v1/event/stream") as stream,
    ):
        assert stream.status == 200
        await reload(one, HttpsSettings(**pair("stranger")))
        await one.put(FIRE)
        await stream.content.readuntil(b"deploy")
        assert not stream.content.is_eof()


async def test_bodies_of_many_records_arrive_whole():
    value = bytes(range(256)) * 2000
    async with running(ports=PORTS, https=OPEN, server=True, bootstrap=True) as one:
        await eventually(lambda: one.agent.leads)
        async with request(one, "PUT", "/v1/kv/large", data=value) as answer:
            assert await answer.json() is True
        async with request(one, "GET", "/v1/kv/large?raw") as answer:
            assert await answer.read() == value


@pytest.mark.promise("The HTTPS port serves nothing without TLS 1.2 or later.")
async def test_plain_http_and_older_versions_are_refused():
    older = client_tls(version=ssl.TLSVersion.TLSv1_2)
    async with running(ports=PORTS, https=OPEN) as one:
        plain = parse_answer(await raw_exchange(one.monitor.https_port, b"GET / HTTP/1.0\r\n\r\n"))
        assert plain.status == 400
        assert "HTTP request to an HTTPS server" in plain.text
        assert one.agent.https.current.context.minimum_version is ssl.TLSVersion.TLSv1_2
        assert await fire(one, older) == 200
        await reload(one, replace(OPEN, min_version="TLSv1_3"))
        assert (await fire(one, older), await fire(one)) == (None, 200)


@pytest.mark.promise(
    "With `verify_incoming_https`, HTTPS answers only clients with a certificate of the CA."
)
@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
async def test_clients_are_verified(certificates, version):
    expired = certificates.make("expired", days=1, ago=3)
    async with running(ports=PORTS, https=VERIFYING) as one:
        for name in ("", "stranger", expired):
            assert await fire(one, client_tls(name, version=version)) is None
        assert await fire(one, client_tls("web", version=version)) == 200


@pytest.mark.promise("HTTPS has the same guards and limits as HTTP.")
async def test_guards_know_the_scheme_and_the_names_in_the_certificate():
    async with running(ports=PORTS, https=OPEN) as one:
        for host in ("deploy.example", "a.pool.example:8501", "192.0.2.7"):
            assert await fire(one, Host=host, Origin=f"https://{host}") == 200
            assert await fire(one, Host=host, Origin=f"http://{host}") == 403
            assert (await one.put(FIRE, Host=host)).status == 421
        for host in ("other.example", "pool.example", "a.b.pool.example"):
            assert await fire(one, Host=host) == 421
        assert await fire(one, Origin="https://other.example") == 403
        assert await fire(one, Via="1.1 proxy") == 403


@pytest.mark.promise("HTTPS has the same guards and limits as HTTP.")
async def test_both_ports_share_the_limit_on_connections():
    limits = GateLimits(per_client=1, silence=60, header_timeout=60)
    async with running(ports=PORTS, https=OPEN, limits=limits) as one:
        with socket.create_connection(one.http.addresses[0]):
            await eventually(lambda: len(one.http.gate))
            assert await fire(one) is None
        await eventually(lambda: not len(one.http.gate))
        assert await fire(one) == 200


@pytest.mark.promise("HTTPS stays off if its settings are unusable.")
@pytest.mark.parametrize(
    ("keys", "reason"),
    [
        ({"cert_file": "", "key_file": ""}, "needs cert_file"),
        ({"tls": {"https": pair("missing")}}, "cannot read missing.pem"),
        ({"tls": {"https": {"key_file": "stranger-key.pem"}}}, "is not the key"),
        ({"tls": {"https": {"cert_file": 7}}}, "not a string"),
        ({"tls": {"https": {"verify_incoming": True, "ca_file": "gone"}}}, "cannot read gone"),
        ({"verify_incoming_https": "true"}, "not true or false"),
        ({"verify_incoming_https": True}, "needs ca_file"),
        ({"addresses": {"https": "localhost"}}, "addresses.https"),
        ({"addresses": {"https": ["127.0.0.1"]}}, "addresses.https"),
        ({"addresses": {"https": "{{ Nonsense }}"}}, "addresses.https"),
        ({"addresses": {"https": "unix://https.sock"}}, "addresses.https"),
    ],
)
async def test_unusable_settings_prevent_neither_start_nor_reload(tmp_path, keys, reason):
    config = load(tmp_path, pair("web") | keys)
    async with running(ports=PORTS, https=config.https, addresses=config.addresses) as one:
        await reload(one, config.https)
        shown = (await one.get("/v1/agent/self")).json
    assert shown["Config"]["Ports"]["HTTPS"] == -1
    assert reason in json.dumps(shown["Stats"])


async def test_a_reload_opens_the_port_once_it_has_a_certificate_and_is_free(caplog):
    with socket.create_server(("127.0.0.1", 0)) as busy:
        async with running(ports=replace(PORTS, https=busy.getsockname()[1])) as one:
            await reload(one, OPEN)
            assert "HTTPS is not served: cannot bind" in caplog.text
            busy.close()
            await reload(one, OPEN)
            assert await fire(one) == 200
            assert one.monitor.https_warnings == []


@pytest.mark.promise("A reload keeps the old certificate if the new one is unusable.")
async def test_blocking_queries_outlive_bad_and_renewed_certificates(certificates):
    certificates.make("expired", days=1, ago=3)
    async with running(ports=PORTS, https=VERIFYING) as one:
        waiting = await blocking_query(one, client_tls("web"))
        certificates.path("stranger").replace("web.pem")  # its key has yet to be copied
        for bad in (VERIFYING, HttpsSettings(**pair("expired")), HttpsSettings()):
            with pytest.raises(ConfigError, match="keeps its previous certificate"):
                await reload(one, bad)
        client = certificates.make("client")
        async with request(one, "GET", "/v1/agent/members", client_tls(client)) as answer:
            assert answer.status == 200
        certificates.path("stranger-key").replace("web-key.pem")
        await reload(one, VERIFYING)
        assert await fire(one, client_tls(client, ca="other")) == 200
        assert (await waiting)[0]["Name"] == "deploy"


@pytest.mark.promise(
    "A reload that admits fewer client certificates closes the open HTTPS connections."
)
@pytest.mark.parametrize("before", [OPEN, replace(VERIFYING, ca_file="other.pem")])
async def test_stricter_verification_ends_queries_and_answers_the_reload(before):
    tls = client_tls("stranger")
    async with running(ports=PORTS, https=before) as one:
        one.agent.reloader = lambda: reload(one, VERIFYING)
        waiting = await blocking_query(one, tls)
        async with request(one, "PUT", "/v1/agent/reload", tls) as answer:
            assert (answer.status, answer.headers["Connection"]) == (200, "close")
        with pytest.raises(aiohttp.ClientError):
            await waiting


async def test_a_removed_port_keeps_its_verification_until_the_restart():
    async with running(ports=PORTS, https=VERIFYING) as one:
        assert "ports.https" in await reload(one, OPEN, ports=replace(PORTS, https=-1))
        assert (await fire(one), await fire(one, client_tls("web"))) == (None, 200)


async def test_a_bundle_may_have_comments_in_utf_8(certificates):
    bundle = "# Főtanúsítvány\n".encode() + certificates.path("ca").read_bytes()
    certificates.path("bundle").write_bytes(bundle)
    async with running(ports=PORTS, https=replace(VERIFYING, ca_file="bundle.pem")) as one:
        assert await fire(one, client_tls("web")) == 200


@pytest.mark.promise("Handshakes are limited in number and time, and take turns with gossip.")
@pytest.mark.virtual_time
async def test_unfinished_handshakes_are_refused_replaced_and_timed_out(monkeypatch):
    monkeypatch.setattr(handshakes, "BOUNDS", Bounds(total=1, grace=1.0))
    now = asyncio.get_running_loop().time
    async with running(ports=PORTS, https=OPEN) as one:
        began = now()

        async def closed_at(delay):
            await asyncio.sleep(delay)
            assert await raw_exchange(one.monitor.https_port, b"\x16\x03") == b""
            return now() - began

        times = await asyncio.gather(*map(closed_at, (0, 0.5, 2)))
    assert times == pytest.approx([2, 0.5, 2 + GateLimits.header_timeout], abs=0.1)


@pytest.mark.promise("Handshakes are limited in number and time, and take turns with gossip.")
@pytest.mark.virtual_time
async def test_handshakes_rest_as_long_as_they_work(monkeypatch):
    monkeypatch.setattr(handshakes, "perf_counter", count(step=0.01).__next__)
    now = asyncio.get_running_loop().time
    began = now()
    paced = handshakes.Handshakes()
    ran = {}
    for name in ("a", "b", "closed", "finishing"):
        transport = Mock(is_closing=Mock(return_value=name == "closed"))
        paced.run(
            transport,
            lambda name=name: ran.update({name: now() - began}),
            first=name == "finishing",
        )
    await asyncio.sleep(1)
    assert ran == pytest.approx({"a": 0, "finishing": 0.01, "b": 0.02}, abs=0.001)


async def test_all_clients_of_a_burst_are_served(monkeypatch):
    monkeypatch.setattr(handshakes, "SLICE", 1e-9)  # every step has to wait
    async with running(ports=PORTS, https=OPEN) as one:
        assert await asyncio.gather(*(fire(one) for _ in range(20))) == [200] * 20


@pytest.mark.parametrize(("name", "cause"), [("expired", "has expired"), ("gone", "not served")])
async def test_a_reload_says_that_https_still_does_not_work(certificates, name, cause):
    certificates.make("expired", days=1, ago=3)
    settings = HttpsSettings(**pair(name))
    async with running(ports=PORTS, https=settings) as one:
        one.agent.reloader = lambda: reload(one, settings)
        assert cause in (await one.put("/v1/agent/reload")).headers["x-reload-warning"]
        assert cause in json.dumps((await one.get("/v1/agent/self")).json["Stats"])


@pytest.mark.parametrize(("days", "warns"), [(10, True), (40, False)])
async def test_info_warns_of_a_certificate_that_expires_soon(certificates, days, warns):
    certificates.make("brief", days=days)
    async with running(ports=PORTS, https=HttpsSettings(**pair("brief"))) as one:
        stats = (await one.get("/v1/agent/self")).json["Stats"]
    assert ("brief.pem expires on" in stats["agent"]["warnings"]) is warns
