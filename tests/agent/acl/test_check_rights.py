"""A check has no more rights at its agent than the client that registered it."""

import asyncio
import json
import logging
from contextlib import asynccontextmanager, suppress
from dataclasses import replace

import pytest

from agent.config.http_tokens import HttpToken
from agent.config.schema import Ports
from agent.daemon.reload import take_over
from agent.forward.post import FORWARD_PATH
from agent.http.endpoint import Call
from agent.http.guard import Caller
from gossip.wire.keyring import encode_key
from tests.support.agents import eventually, running

pytestmark = [
    pytest.mark.slow,
    pytest.mark.promise(
        "A check has no more rights at its agent than the client that registered it."
    ),
]

KEY = encode_key(bytes(range(32)))
WEB = HttpToken("web", "secret-of-the-web-service", 'service "web" { policy = "write" }')
READER = HttpToken("reader", "secret-of-the-reader", 'agent "" { policy = "read" }')
WITH_TOKENS = {"http_tokens": (WEB, READER), "encrypt": KEY}
LISTED = {"http_config": {"allow_write_http_from": ("192.0.2.0/24",)}, "encrypt": KEY}
KEYRING = "/v1/operator/keyring"
MARK = "X-Gossip-Check"


def url(one, path):
    return f"http://127.0.0.1:{one.port}{path}"


def web(check):
    return {"Name": "web", "Check": {"CheckID": "probe", "Interval": "20ms", **check}}


async def put(one, path, data, secret=WEB.secret, source="192.0.2.9"):
    async def read_body(_limit):
        return json.dumps(data).encode()

    headers = {"X-Consul-Token": secret} if secret else {}
    call = Call(one.agent, "PUT", path, headers, read_body)
    answer = await one.http.dispatcher.dispatch(call, Caller(source, "127.0.0.1", headers, True))
    assert answer.status == 200, answer.body


async def output(one, check_id="probe"):
    await eventually(lambda: one.agent.local.checks.get(check_id).entry.output)
    return one.agent.local.checks.get(check_id).entry.output


async def result(one, check, **client):
    """Register a service with a check, and return the output of its first run."""
    await put(one, "/v1/agent/service/register", web(check), **client)
    return await output(one)


@pytest.fixture(autouse=True)
def _short_intervals(monkeypatch):
    monkeypatch.setattr("agent.model.definitions.MIN_INTERVAL", 0.01)
    monkeypatch.setattr("agent.check_runners.runners.ALIAS_INTERVAL", 0.02)


@asynccontextmanager
async def application(head):
    """Answer each request with the status and headers of `head()`. Yield the URL, and the requests received."""
    seen = []

    async def answer(reader, writer):
        with suppress(OSError, EOFError):  # the agent may stop during a run
            seen.append((await reader.readuntil(b"\r\n\r\n")).decode())
            writer.write(f"HTTP/1.1 {head()}\r\nContent-Length: 0\r\n\r\n".encode())
        writer.close()

    async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
        yield f"http://localhost:{server.sockets[0].getsockname()[1]}/", seen


@pytest.mark.parametrize("source", ["192.0.2.9", "127.0.0.1"])
@pytest.mark.parametrize("headers", [{}, {MARK: [""]}, {MARK.lower(): ["token=reader"]}])
async def test_a_token_cannot_read_the_key_through_a_check(source, headers):
    async with running(**WITH_TOKENS) as one:
        found = await result(one, {"HTTP": url(one, KEYRING), "Header": headers}, source=source)
        assert "403 Forbidden" in found
        assert KEY not in found


async def test_a_check_without_a_service_definition_is_limited_too():
    async with running(**WITH_TOKENS) as one:
        await put(one, "/v1/agent/service/register", {"Name": "web"})
        check = {"Name": "probe", "ServiceID": "web", "Interval": "20ms", "HTTP": url(one, KEYRING)}
        await put(one, "/v1/agent/check/register", check)
        assert "403 Forbidden" in await output(one)


async def test_a_redirect_from_another_host_gains_nothing():
    async with (
        running(**WITH_TOKENS) as one,
        application(lambda: f"302 Found\r\nLocation: {url(one, KEYRING)}") as (address, _),
    ):
        assert "403 Forbidden" in await result(one, {"HTTP": address})


@pytest.mark.parametrize(
    ("path", "headers", "status"),
    [
        ("/v1/status/leader", {}, "200 OK"),
        ("/v1/agent/health/service/name/other", {}, "403 Forbidden"),
        ("/v1/agent/service/web", {}, "200 OK"),
        ("/v1/agent/self", {}, "403 Forbidden"),
        ("/v1/agent/self", {MARK: ["token=reader"]}, "403 Forbidden"),
        ("/v1/agent/self", {"X-Consul-Token": [READER.secret]}, "200 OK"),
    ],
)
async def test_a_check_reads_what_its_token_may_read(path, headers, status):
    async with running(**WITH_TOKENS) as one:
        assert status in await result(one, {"HTTP": url(one, path), "Header": headers})


@pytest.mark.parametrize(
    ("source", "trust_local"), [("192.0.2.9", True), ("127.0.0.1", False)], ids=["far", "untrusted"]
)
async def test_the_header_is_no_substitute_for_a_token(source, trust_local):
    async with running(**WITH_TOKENS) as one:
        headers = {MARK: "token=reader"}
        caller = Caller(source, "127.0.0.1", headers, True, trust_local=trust_local)
        call = Call(one.agent, "GET", "/v1/agent/self", headers, None)
        assert (await one.http.dispatcher.dispatch(call, caller)).status == 403


@pytest.mark.parametrize(("settings", "secret"), [(WITH_TOKENS, WEB.secret), (LISTED, "")])
async def test_another_machine_cannot_register_a_script_through_a_check(settings, secret):
    async with running(enable_script_checks=True, **settings) as one:
        check = {
            "HTTP": url(one, "/v1/agent/service/register"),
            "Method": "PUT",
            "Header": {"X-Consul-Token": [secret]} if secret else {},
            "Body": json.dumps(web({"CheckID": "script", "Args": ["true"]})),
        }
        assert "Scripts are accepted from" in await result(one, check, secret=secret)


async def test_a_check_that_a_check_registers_is_limited_too():
    async with running(**WITH_TOKENS) as one:
        inner = web({"CheckID": "inner", "HTTP": url(one, KEYRING)})
        register = url(one, "/v1/agent/service/register")
        await result(one, {"HTTP": register, "Method": "PUT", "Body": json.dumps(inner)})
        assert "403 Forbidden" in await output(one, "inner")


@pytest.mark.parametrize(
    ("headers", "prefix"),
    [
        ({"Content-Length": ["0"]}, ""),
        ({"Transfer-Encoding": ["chunked"]}, "0\r\n\r\n"),
        ({"Upgrade": ["websocket"]}, ""),
    ],
)
async def test_a_body_is_never_taken_for_a_second_request(headers, prefix):
    async with running(**WITH_TOKENS) as one:
        check = {
            "HTTP": url(one, "/v1/status/leader"),
            "Header": {"Connection": ["keep-alive, upgrade"], **headers},
            "Body": f"{prefix}PUT /v1/agent/maintenance?enable=true HTTP/1.0\r\n\r\n",
        }
        await result(one, check)
        await one.put("/v1/agent/check/deregister/probe")
        assert not list(one.agent.local.checks)


async def test_the_server_port_answers_no_check_of_a_client(caplog):
    ports = Ports(http=0, serf_lan=0, serf_wan=-1, server=0)
    async with running(http_tokens=(WEB,), server=True, bootstrap=True, ports=ports) as one:
        check = {
            "HTTP": f"http://127.0.0.1:{one.server_port}{FORWARD_PATH}",
            "Method": "POST",
            "Header": {"Content-Type": ["application/octet-stream"]},
        }
        assert "403 Forbidden" in await result(one, check)
    assert f"they send no {MARK}" in caplog.text


async def test_an_application_sees_no_proxy_header_and_no_secret():
    async with running(**WITH_TOKENS) as one, application(lambda: "200 OK") as (address, seen):
        check = {"HTTP": address, "Header": {"X-Mine": ["1"], "Connection": [MARK]}}
        assert "200 OK" in await result(one, check)
        names = [line.partition(":")[0] for line in seen[0].splitlines()[1:-1]]
        assert sorted(names) == ["Accept", "Connection", "Host", "User-Agent", MARK, "X-Mine"]
        assert WEB.secret not in seen[0]


async def test_a_check_without_a_body_keeps_its_connection_header():
    async with running(**WITH_TOKENS) as one, application(lambda: "200 OK") as (address, seen):
        await result(one, {"HTTP": address, "Header": {"Connection": ["Upgrade"]}})
        assert "Connection: Upgrade" in seen[0]


async def test_a_check_of_a_trusted_local_client_needs_no_token():
    async with running(**WITH_TOKENS) as one:
        check = {"HTTP": url(one, "/v1/agent/self")}
        assert "200 OK" in await result(one, check, secret="", source="127.0.0.1")


@pytest.mark.parametrize("left", [READER, HttpToken("web", "another-secret-of-web", WEB.rules)])
async def test_a_check_loses_its_rights_with_its_token(left):
    async with running(**WITH_TOKENS) as one:
        assert "200 OK" in await result(one, {"HTTP": url(one, "/v1/agent/services")})
        await take_over(one.agent, one.agent.config.replace(http_tokens=(left,)))
        await eventually(lambda: "403" in one.agent.local.checks.get("probe").entry.output)


async def test_a_check_loses_its_rights_with_its_network():
    async with running(**LISTED) as one:
        check = {"HTTP": url(one, "/v1/agent/maintenance?enable=false"), "Method": "PUT"}
        assert "200 OK" in await result(one, check, secret="")
        rules = replace(one.agent.config.http_config, allow_write_http_from=("127.0.0.0/8",))
        await take_over(one.agent, one.agent.config.replace(http_config=rules))
        one.http.follow_config()
        await eventually(lambda: "403" in one.agent.local.checks.get("probe").entry.output)


@pytest.mark.parametrize(
    ("is_old", "path", "status"),
    [
        (False, KEYRING, "403 Forbidden"),
        (False, "/v1/agent/services", "200 OK"),
        (False, "/v1/agent/self", "403 Forbidden"),
        (True, "/v1/agent/self", "200 OK"),
        (True, KEYRING, "403 Forbidden"),
    ],
)
async def test_a_restart_keeps_the_rights_that_the_file_names(tmp_path, is_old, path, status):
    async with application(lambda: f"302 Found\r\nLocation: {target}") as (address, _):
        async with running(data_dir=str(tmp_path), **WITH_TOKENS) as one:
            target = url(one, path)
            await result(one, {"HTTP": address})
        if is_old:
            (file,) = (item for item in (tmp_path / "checks").iterdir() if item.is_file())
            data = json.loads(file.read_text())
            data = {key: value for key, value in data.items() if not key.startswith("Registrant")}
            file.write_text(json.dumps(data))
        async with running(data_dir=str(tmp_path), **WITH_TOKENS) as one:
            target = url(one, path)
            await eventually(lambda: status in one.agent.local.checks.get("probe").entry.output)


async def test_an_alias_of_a_token_mirrors_another_node_without_its_output():
    async with running(server=True, bootstrap=True, **WITH_TOKENS) as one:
        one.agent.local.use_catalog(one.http.ask)
        check = {"Name": "hidden", "Status": "warning", "Output": "hidden"}
        other = {"Node": "other", "Address": "192.0.2.1", "Check": check}
        await put(one, "/v1/catalog/register", other, secret="", source="127.0.0.1")
        assert await result(one, {"AliasNode": "other"}) == "Aliased check failing"
        assert one.agent.local.checks.get("probe").entry.status == "warning"


async def test_an_alias_of_a_token_mirrors_another_service_without_its_output():
    async with running(**WITH_TOKENS) as one:
        other = {"Name": "db", "Check": {"CheckID": "db", "Name": "hidden", "TTL": "1h"}}
        await put(one, "/v1/agent/service/register", other, secret="", source="127.0.0.1")
        await one.put("/v1/agent/check/warn/db?note=hidden")
        assert "hidden" not in await result(one, {"AliasService": "db"})
        assert one.agent.local.checks.get("probe").entry.status == "warning"


@pytest.mark.promise("Each listing of the gossip keys is logged.")
async def test_a_listing_is_logged_with_its_client(caplog):
    caplog.set_level(logging.INFO)
    async with running(**LISTED) as one:
        await one.get(KEYRING)
        assert (await one.get(KEYRING, Via="1.1 proxy")).status == 403
        assert "403 Forbidden" in await result(one, {"HTTP": url(one, KEYRING)}, secret="")
        headers = {"Via": "1.1 proxy"}
        call = Call(one.agent, "GET", KEYRING, headers, None)
        await one.http.dispatcher.dispatch(call, Caller("192.0.2.9", "127.0.0.1", headers))
    lines = [line for line in caplog.messages if line.startswith("gossip keys listed")]
    assert lines == [
        'gossip keys listed interface=http from=127.0.0.1 client="without a token"',
        'gossip keys listed interface=http from=192.0.2.9 client="without a token, through a proxy (Via)"',
    ]
