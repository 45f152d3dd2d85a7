"""The cases of `test_refused_clients.py`, which runs them in a network of their own.

Each case has one port under one protection. A refused client tries to fire an event there in each
way of hanging up. Then a permitted client sends the same requests, and only its events may be listed.
"""

import json
import os
import ssl
import time
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from itertools import product
from pathlib import Path

import pytest

from agent.config.blocks import HttpsSettings, Ports
from agent.config.http_tokens import HttpToken
from agent.forward.envelope import SALT_SIZE, seal
from agent.forward.messages import Request, encode_request
from agent.forward.post import FORWARD_PATH
from agent.rpc.server import RpcServer
from gossip.wire import rpc
from tests.support import internals
from tests.support.agents import eventually, running
from tests.support.forwarding import KEY, NEW_KEY, encrypted
from tests.support.hasty_clients import ENDINGS, HastyClient, head
from tests.support.own_network import ip
from tests.support.tls import Certificates

FAR, LISTED = "192.0.2.9", "192.0.2.200"
SECRET = "a-made-up-secret-of-this-test"
SOCKET = "http.sock"
MOMENTS = ("before it is accepted", "after the head", "after the body")
PAYLOADS = (b"", b"v1")

TOKENS = {"http_tokens": (HttpToken("ci", SECRET, 'event "" { policy = "write" }'),)}
UNTRUSTED = TOKENS | {"http_config": {"trust_local": False}}
NETWORKS = {"http_config": {"allow_write_http_from": (f"{LISTED}/32",)}}
ACLS = {"acl_datacenter": "dc1", "acl_master_token": SECRET}
DENYING = ACLS | {"acl_default_policy": "deny"}
HTTPS = HttpsSettings(cert_file="web.pem", key_file="web-key.pem")
VERIFYING = replace(HTTPS, verify_incoming=True, ca_file="ca.pem")
WITH_TOKEN = {"X-Consul-Token": SECRET}


@dataclass(frozen=True)
class Client:
    """Who connects. `certificate` is None without TLS, and `key` seals or authenticates."""

    source: str = "127.0.0.1"
    headers: dict = field(default_factory=dict)
    certificate: str | None = None
    key: bytes | None = None
    by_unix_socket: bool = False

    def context(self):
        context = ssl.create_default_context(cafile="ca.pem")
        context.check_hostname = False
        if self.certificate:
            context.load_cert_chain(f"{self.certificate}.pem", f"{self.certificate}-key.pem")
        return context


LOCAL, STRANGER = Client(), Client(FAR)
BOTH_HTTP_PORTS = {
    "default": ({}, STRANGER, LOCAL),
    "networks": (NETWORKS, STRANGER, Client(LISTED)),
    "tokens": (TOKENS, STRANGER, LOCAL),
    "untrusted": (UNTRUSTED, LOCAL, Client(headers=WITH_TOKEN)),
    "acls_allow": (ACLS, STRANGER, LOCAL),
    "acls_deny": (DENYING, LOCAL, Client(headers=WITH_TOKEN)),
    "acls_network": (DENYING, Client(FAR, WITH_TOKEN), Client(headers=WITH_TOKEN)),
    "origin": ({}, Client(headers={"Origin": "http://other.example"}), LOCAL),
    "host": ({}, Client(headers={"Host": "other.example"}), LOCAL),
    "proxy": ({}, Client(headers={"Via": "1.1 proxy"}), LOCAL),
}
"""Each protection's settings, a client that it refuses, and one that it permits."""
HTTP_CASES = BOTH_HTTP_PORTS | {
    "token_in_the_clear": (TOKENS, Client(FAR, WITH_TOKEN), Client(headers=WITH_TOKEN)),
    "unix_socket": (UNTRUSTED, STRANGER, Client(by_unix_socket=True)),
}
HTTPS_CASES = {
    name: (settings, replace(refused, certificate=""), replace(permitted, certificate=""))
    for name, (settings, refused, permitted) in BOTH_HTTP_PORTS.items()
} | {
    "no_tls": ({}, LOCAL, Client(certificate="")),
    "far_token": (TOKENS, Client(FAR, certificate=""), Client(FAR, WITH_TOKEN, "")),
    "no_certificate": ({"https": VERIFYING}, Client(certificate=""), Client(certificate="web")),
    "other_ca": ({"https": VERIFYING}, Client(certificate="stranger"), Client(certificate="web")),
}
SERVER_CASES = {
    "address": ({}, STRANGER, LOCAL),
    "browser": ({}, Client(headers={"Origin": "http://other.example"}), LOCAL),
    "proxy": ({}, Client(headers={"Via": "1.1 proxy"}), LOCAL),
    "no_key": (encrypted(KEY), LOCAL, Client(FAR, key=KEY)),
    "other_key": (encrypted(KEY), Client(key=NEW_KEY), Client(key=KEY)),
    "acls": (ACLS | {"tls": False}, LOCAL, Client(certificate="")),
    "no_tls": ({"tls": True}, LOCAL, Client(certificate="web")),
    "no_certificate": ({"tls": True}, Client(certificate=""), Client(certificate="web")),
    "other_ca": ({"tls": True}, Client(certificate="stranger"), Client(certificate="web")),
}
"""Here ``tls`` gives the server a certificate, and says whether it verifies its clients."""
RPC_CASES = {
    "no_key": (LOCAL, Client(key=SECRET.encode())),
    "other_key": (Client(key=b"another-key-of-some-length"), Client(key=SECRET.encode())),
}


@pytest.fixture(scope="module", autouse=True)
def _other_machines():
    """Only the agent's answers find a route to these addresses, so it does not take them for its own."""
    ip("route add local 192.0.2.0/24 dev lo table 9", "rule add from 127.0.0.1 table 9")


@pytest.fixture(autouse=True)
def certificates(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    made = Certificates(tmp_path)
    made.make("web")
    made.make("stranger", ca="other")
    return made


class HttpDoor:
    """An HTTP or HTTPS port."""

    def __init__(self, port, listener):
        self.port = port
        self.listener = listener

    def request(self, client, name, payload):
        """Return the head and the body that fire an event."""
        return head(f"/v1/event/fire/{name}", payload, **client.headers), payload

    def connections(self):
        return len(self.listener.gate)

    def is_idle(self):
        return not self.connections() and not self.listener.dispatcher.writes


class ServerDoor(HttpDoor):
    def request(self, client, name, payload):
        challenge = internals.challenges(self.listener).current(time.monotonic())
        fire = Request("PUT", f"/v1/event/fire/{name}", {}, payload, 1, challenge)
        body = seal(encode_request(fire), client.key, os.urandom(SALT_SIZE))
        headers = {"Content-Type": "application/octet-stream"} | client.headers
        return head(FORWARD_PATH, body, method="POST", **headers), body


class RpcDoor:
    def __init__(self, server):
        self.port = int(server.address.rpartition(":")[2])
        self.server = server

    def request(self, client, name, payload):
        greeting = rpc.encode_request("handshake", 0, {"Version": 1})
        if client.key:
            greeting += rpc.encode_request("auth", 1, {"AuthKey": client.key.decode()})
        whole = rpc.encode_request("event", 2, {"Name": name, "Payload": payload})
        split = len(rpc.encode_request("event", 2))
        return greeting + whole[:split], whole[split:]

    def connections(self):
        return self.server.counts()["open"]

    def is_idle(self):
        return not self.connections()


async def hang_up(door, client, request, moment, how):
    first, body = request
    await eventually(door.is_idle)
    with HastyClient(door.port, source=client.source) as hasty:
        if moment == "before it is accepted" and client.certificate is not None:
            hasty.say_hello(client.context())
            hasty.sock.sendall(first + body)  # nothing can be encrypted before the agent answers
        elif moment == "before it is accepted":
            hasty.send(first + body)
        else:
            await eventually(door.connections)
            if client.certificate is not None:
                await hasty.shake_hands(client.context())
            hasty.send(first if moment == "after the head" else first + body)
        hasty.end(how)
        # Connections are accepted in order, so the agent has seen this one once it has the next.
        with HastyClient(door.port) as next_one:
            next_one.end("half-close")
            assert await next_one.receive() == b""
        await eventually(door.is_idle)


async def only_the_permitted_fire(one, door, refused, permitted):
    async def fired():
        answer = await one.http.ask("/v1/event/list", SECRET)
        return {event["Name"] for event in json.loads(answer.body)}

    async def has_all():
        return names <= await fired()

    names = set()
    for moment, how, payload in product(MOMENTS, ENDINGS, PAYLOADS):
        await hang_up(door, refused, door.request(refused, "x", payload), moment, how)
        assert await fired() == set(), f"{how} {moment}, with the payload {payload}"
    for payload in PAYLOADS:
        names.add(name := f"permitted{len(payload)}")
        port = SOCKET if permitted.by_unix_socket else door.port
        with HastyClient(port, source=permitted.source) as patient:
            if permitted.certificate is not None:
                await patient.shake_hands(permitted.context())
            patient.send(b"".join(door.request(permitted, name, payload)))
            assert await patient.receive()
            await eventually(has_all)
    assert await fired() == names


@asynccontextmanager
async def server(**settings):
    ports = Ports(http=0, https=0 if "https" in settings else -1, serf_lan=0, serf_wan=-1, server=0)
    async with running(server=True, bootstrap=True, ports=ports, **settings) as one:
        await eventually(lambda: one.store.catalog.instances("consul"))
        yield one


@pytest.mark.parametrize("case", HTTP_CASES)
async def test_plain_http(case):
    settings, refused, permitted = HTTP_CASES[case]
    async with server(**settings) as one:
        await one.http.listen_at(Path(SOCKET))
        await only_the_permitted_fire(one, HttpDoor(one.port, one.http), refused, permitted)


@pytest.mark.parametrize("case", HTTPS_CASES)
async def test_https(case):
    settings, refused, permitted = HTTPS_CASES[case]
    async with server(**({"https": HTTPS} | settings)) as one:
        door = HttpDoor(one.monitor.https_port, one.http)
        await only_the_permitted_fire(one, door, refused, permitted)


@pytest.mark.parametrize("case", SERVER_CASES)
async def test_the_server_port(case, certificates):
    settings, refused, permitted = SERVER_CASES[case]
    if "tls" in settings:
        settings = settings | {"tls": certificates.server(verify_incoming=settings["tls"])}
    async with server(**settings) as one:
        door = ServerDoor(one.server_port, one.listener)
        await only_the_permitted_fire(one, door, refused, permitted)


@pytest.mark.parametrize("case", RPC_CASES)
async def test_serf_rpc(case, caplog):
    caplog.set_level("DEBUG", "agent.rpc")
    async with server(rpc_addr="127.0.0.1:0", rpc_auth=SECRET) as one:
        listener = RpcServer(one.agent)
        await listener.start()
        try:
            await only_the_permitted_fire(one, RpcDoor(listener), *RPC_CASES[case])
        finally:
            await listener.close()
    assert "client connected from=127.0.0.1:" in caplog.text
    assert "from=unix" not in caplog.text
