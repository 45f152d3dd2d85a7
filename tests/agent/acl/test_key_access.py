"""Who may use the gossip keys over HTTP."""

import asyncio
import json
import os
import socket
import ssl
from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import aiohttp
import pytest

from agent.acl.key_access import start_warning
from agent.commands.support.client import ApiError
from agent.commands.support.requests import with_next_step
from agent.config.blocks import HttpsSettings, Ports
from agent.model.watches import HttpHandler
from agent.net.dial import Dialer
from agent.net.names import Names
from agent.watches.webhook import call_handler
from gossip.wire.keyring import encode_key
from tests.agent.acl.test_check_rights import (  # noqa: F401
    _short_intervals,
    application,
    output,
    url,
    web,
)
from tests.support.agents import agent_config, eventually, running
from tests.support.local_users import STRANGER, as_stranger
from tests.support.tls import Certificates

pytestmark = [
    pytest.mark.slow,
    pytest.mark.promise(
        "On Linux, other local users cannot read or change the gossip keys, also through a proxy of"
        " their own, a check or a watch."
    ),
]

KEY, OTHER = (encode_key(bytes([n]) * 32) for n in (1, 2))
KEYRING = "/v1/operator/keyring"
BODY = json.dumps({"Key": OTHER}).encode()
MASTER = "secret-master"
ACLS = {"server": True, "bootstrap": True, "acl_datacenter": "dc1", "acl_master_token": MASTER}
NOBODY = 65534


@pytest.fixture
def stranger(monkeypatch):
    as_stranger(monkeypatch)


def keys(one):
    return [encode_key(key) for key in one.agent.cluster.gossip_keys()]


async def register(one, check):
    answer = await one.put("/v1/agent/service/register", json.dumps(web(check)).encode())
    assert answer.status == 200, answer.text
    return await output(one)


async def test_the_agents_user_lists_and_installs():
    async with running(encrypt=KEY) as one:
        assert KEY in (await one.get(KEYRING)).text
        assert (await one.ask("POST", KEYRING, body=BODY)).status == 200
        assert keys(one) == [KEY, OTHER]


@pytest.mark.virtual_time
async def test_a_simulated_connection_needs_no_owner():
    async with running(encrypt=KEY) as one:
        assert KEY in (await one.get(KEYRING)).text


@pytest.mark.usefixtures("stranger")
async def test_another_user_is_refused_each_method_but_may_still_write():
    async with running(encrypt=KEY) as one:
        for method in ("GET", "POST", "PUT", "DELETE"):
            answer = await one.ask(method, f"{KEYRING}?token=made-up", body=BODY)
            assert answer.status == 403
            assert f"user {STRANGER}'s. Run the command with sudo" in answer.text
        assert keys(one) == [KEY]
        assert (await one.put("/v1/event/fire/deploy")).status == 200
    assert with_next_step(ApiError(answer.text, status=403)) == answer.text


@pytest.mark.as_root
@pytest.mark.parametrize(("agents_user", "status"), [(0, b"403"), (NOBODY, b"200")])
async def test_the_kernels_owner_decides_and_root_always_passes(monkeypatch, agents_user, status):
    async with running(encrypt=KEY) as one:
        monkeypatch.setattr("os.geteuid", lambda: agents_user)
        with socket.socket() as client:
            os.fchown(client.fileno(), NOBODY, -1)
            client.connect(("127.0.0.1", one.port))
            client.sendall(f"GET {KEYRING} HTTP/1.0\r\n\r\n".encode())
            client.setblocking(False)
            assert (await asyncio.get_running_loop().sock_recv(client, 100)).split()[1] == status
        assert (await one.get(KEYRING)).status == 200


async def test_a_client_that_has_closed_its_socket_installs_nothing(caplog):
    caplog.set_level("DEBUG", "agent.http.access_log")
    async with running(encrypt=KEY) as one:
        with socket.create_connection(("127.0.0.1", one.port)) as client:
            head = f"POST {KEYRING} HTTP/1.0\r\nContent-Length: {len(BODY)}\r\n\r\n"
            client.sendall(head.encode() + BODY)
        await eventually(lambda: "user is unknown" in caplog.text)
        assert keys(one) == [KEY]


async def test_https_has_the_same_rule_and_the_unix_socket_stays_open(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Certificates(tmp_path).make("web")
    https = HttpsSettings(cert_file="web.pem", key_file="web-key.pem")
    ports, path = Ports(http=0, https=0, serf_lan=0), Path("http.sock")
    async with (
        running(encrypt=KEY, ports=ports, https=https) as one,
        aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(path))) as over_unix,
        aiohttp.ClientSession() as over_tcp,
    ):
        await one.http.listen_at(path)
        address = f"https://127.0.0.1:{one.monitor.https_port}{KEYRING}"
        tls = ssl.create_default_context(cafile="ca.pem")
        async with over_tcp.get(address, ssl=tls) as answer:
            assert answer.status == 200
        as_stranger(monkeypatch)
        async with over_tcp.get(address, ssl=tls) as answer:
            assert answer.status == 403
        async with over_unix.get(f"http://localhost{KEYRING}") as answer:
            assert answer.status == 200


@pytest.mark.usefixtures("stranger")
@pytest.mark.parametrize(("network", "status"), [("127.0.0.1/32", 200), ("192.0.2.0/24", 403)])
async def test_only_a_listed_address_needs_no_owner(network, status):
    async with running(encrypt=KEY, http_config={"allow_write_http_from": (network,)}) as one:
        assert (await one.get(KEYRING)).status == status


@pytest.mark.usefixtures("stranger")
@pytest.mark.parametrize("policy", ["allow", "deny"])
async def test_only_a_token_that_was_made_for_the_keys_opens_them(policy):
    async with running(encrypt=KEY, acl_default_policy=policy, acl_token=MASTER, **ACLS) as one:
        for path, name, rules in [
            ("create", "reader", 'keyring = "read"'),
            ("create", "other", 'operator = "write"'),
            ("update", "anonymous", 'keyring = "write"'),
        ]:
            token = json.dumps({"ID": name, "Rules": rules}).encode()
            assert (await one.put(f"/v1/acl/{path}", token)).status == 200
        for name in ("", "anonymous", "other"):
            answer = await one.get(f"{KEYRING}?token={name}")
            assert answer.status == 403
            assert answer.text.endswith("a token that has a rule for keyring")
        assert (await one.get(f"{KEYRING}?token=unknown")).status == 403
        assert KEY in (await one.get(f"{KEYRING}?token=reader")).text
        assert KEY in (await one.get(KEYRING, Authorization=f"Bearer {MASTER}")).text
        assert (await one.ask("POST", f"{KEYRING}?token=reader", body=BODY)).status == 403


async def test_a_check_reads_no_key_of_its_own_agent_or_of_another():
    async with running(encrypt=KEY) as one, running("two", encrypt=KEY) as two:
        assert "closed to checks" in await register(one, {"HTTP": url(one, KEYRING)})
        assert "closed to checks" in await register(two, {"HTTP": url(one, KEYRING)})


async def test_an_application_cannot_redirect_its_check_to_the_keys():
    async with (
        running(encrypt=KEY) as one,
        application(lambda: f"302 Found\r\nLocation: {url(one, KEYRING)}") as (address, _),
    ):
        assert "closed to checks" in await register(one, {"HTTP": address})


@pytest.mark.parametrize(
    "headers",
    [
        {"Connection": ["keep-alive"]},
        {"Connection": ["upgrade"], "Upgrade": ["websocket"]},
        {"Proxy-Connection": ["keep-alive, upgrade"], "Upgrade": ["websocket"]},
        {"Content-Length": ["0"], "Proxy-Connection": ["keep-alive"]},
    ],
)
async def test_the_body_of_a_check_installs_no_key(headers):
    inner = f"POST {KEYRING} HTTP/1.0\r\nContent-Length: {len(BODY)}\r\n\r\n{BODY.decode()}"
    async with running(encrypt=KEY) as one:
        await register(
            one, {"HTTP": url(one, "/v1/status/leader"), "Header": headers, "Body": inner}
        )
        assert OTHER not in (await one.get(KEYRING)).text


async def test_a_watch_of_a_kv_entry_installs_no_key():
    """Such a watch posts an object whose ``Key`` a local user may have chosen."""
    async with running(encrypt=KEY) as one:
        handler = HttpHandler(url=url(one, KEYRING))
        await call_handler(
            Dialer(Names()), handler, Mock(data=BODY, index=1, missed=None), AsyncMock()
        )
        assert keys(one) == [KEY]


@pytest.mark.usefixtures("stranger")
async def test_a_system_without_owners_admits_local_users_but_no_check(monkeypatch):
    monkeypatch.setattr("agent.acl.key_access.can_tell_owners", lambda: False)
    async with running(encrypt=KEY) as one:
        assert KEY in (await one.get(KEYRING)).text
        assert "closed to checks" in await register(one, {"HTTP": url(one, KEYRING)})


def test_such_a_system_warns_until_the_advice_is_followed(monkeypatch):
    config = agent_config(rpc_addr="127.0.0.1:7373")
    assert not start_warning(config)
    monkeypatch.setattr("agent.acl.key_access.can_tell_owners", lambda: False)
    assert "set http_config.trust_local to false" in start_warning(config)
    rules = replace(config.http_config, trust_local=False)
    closed = config.replace(http_config=rules, http_tokens=())
    assert start_warning(closed).endswith("the gossip keys: set rpc_auth")
    assert not start_warning(closed.replace(rpc_auth="secret"))
