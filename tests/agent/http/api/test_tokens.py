"""Separate tokens for clients and for the agent, and changing them at run time."""

import json
from typing import Any
lazy from pathlib import Path

import pytest

from agent.http.api.tokens import routes
from agent.http.endpoint import Forwards
from agent.local.anti_entropy.catalogs import ForwardedCatalog
from agent.model.definitions import ServiceDefinition
from agent.model.entries import ServiceEntry
from tests.support.agent_process import client, started
from tests.support.agents import eventually, running
from tests.support.forwarding import join, server
from tests.support.tls import PROVED, Certificates
lazy from tests.support.agents import Answer, TestAgent

pytestmark = pytest.mark.slow

TOKENS = {
    "acl_token": "t-default",
    "acl_agent_token": "t-agent",
    "acl_agent_master_token": "t-master",
    "acl_replication_token": "t-replication",
}


async def put(agent: TestAgent, kind: str, body: Any) -> Answer:
    data = body if isinstance(body, bytes) else json.dumps(body).encode()
    return await agent.put(f"/v1/agent/token/{kind}", data)


@pytest.mark.parametrize(
    ("kind", "setting"),
    [
        ("default", "acl_token"),
        ("acl_token", "acl_token"),
        ("agent", "acl_agent_token"),
        ("acl_agent_token", "acl_agent_token"),
        ("agent_master", "acl_agent_master_token"),
        ("agent_recovery", "acl_agent_master_token"),
        ("acl_agent_master_token", "acl_agent_master_token"),
        ("replication", "acl_replication_token"),
        ("acl_replication_token", "acl_replication_token"),
    ],
)
async def test_a_token_is_changed_by_its_new_and_old_names(
    kind: str, setting: str, one: TestAgent, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(1)
    for token in ("a-s3cret-token", ""):
        answer = await put(one, kind, {"Token": token})
        assert (answer.status, answer.body) == (200, b"")
        assert getattr(one.agent.config, setting) == token
    assert "s3cret" not in caplog.text


async def test_tokens_that_cannot_be_forwarded_cause_one_warning(
    one: TestAgent, caplog: pytest.LogCaptureFixture
) -> None:
    for kind in ("default", "agent", "default"):
        assert (await put(one, kind, {"Token": f"a-token-for-{kind}"})).status == 200
    assert caplog.text.count("tokens are configured and not sent to any server") == 1


async def test_invalid_requests_change_nothing_and_quote_no_token(one: TestAgent) -> None:
    answer = await put(one, "master", {"Token": "a-s3cret-token"})
    assert (answer.status, answer.text) == (404, 'Token "master" is unknown')
    for body in (
        b'{"Token": "a-s3cret-token',
        {"Token": ["a-s3cret-token"]},
        {"Token": "s3cret\n"},
    ):
        answer = await put(one, "default", body)
        assert (answer.status, "s3cret" in answer.text) == (400, False)
    assert (await one.get("/v1/agent/token/default")).status == 405
    assert one.agent.config.acl_token == ""


async def test_self_shows_no_token() -> None:
    async with running(**TOKENS) as one:
        await put(one, "agent", {"Token": "t-changed"})
        shown = (await one.get("/v1/agent/self")).text
    assert not any(token in shown for token in (*TOKENS.values(), "t-changed"))


def test_the_route_declares_that_it_is_secret_and_serves_this_agent_only() -> None:
    (route,) = routes()
    assert (route.secret, route.forwards, route.writes) == (True, Forwards.NEVER, True)


async def test_each_write_uses_the_same_token_as_in_consul(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("agent.local.anti_entropy.schedule.SERVER_INTERVAL", 0.0)
    certificates = Certificates(tmp_path)
    services = tuple(
        ServiceDefinition(service=ServiceEntry(node="web", id=name, service=name), token=token)
        for name, token in (("plain", ""), ("owned", "t-service"))
    )
    settings: dict[str, Any] = TOKENS | {"services": services}
    async with (
        server("lead", "dc1", bootstrap=True, tls=certificates.server()) as lead,
        running("web", tls=certificates.settings(**PROVED), **settings) as web,
    ):
        sent: dict[str, str] = {}
        real = web.agent.forwarder.request

        async def recorded(
            dc: str, method: str, target: str, body: bytes = b"", **more: Any
        ) -> Any:
            service = json.loads(body).get("Service") if body else None
            sent[service["Service"] if service else f"{method} {target}"] = more["token"]
            return await real(dc, method, target, body, **more)

        monkeypatch.setattr(web.agent.forwarder, "request", recorded)
        await join(web, lead)
        await eventually(lambda: web.agent.sync.in_step)
        assert sent == {
            "GET /v1/catalog/node/web": "t-agent",
            "GET /v1/health/node/web": "t-agent",
            "PUT /v1/catalog/register": "t-agent",  # the node
            "plain": "t-default",
            "owned": "t-service",
        }
        await put(web, "agent", {"Token": ""})
        await ForwardedCatalog(web.agent.forwarder, lambda: web.agent.config).read()
        assert sent["GET /v1/catalog/node/web"] == "t-default"


def test_a_token_that_was_changed_is_hidden_in_the_log(tmp_path: Path) -> None:
    with started(*client(tmp_path), "-log-level=TRACE") as agent:
        agent.until("Log data")
        agent.get("/v1/agent/token/default", "PUT", b'{"Token": "a-changed-s3cret"}')
        agent.until("token changed setting=acl_token")
        agent.until("tokens are configured and not sent to any server")
        agent.get("/v1/agent/self?name=a-changed-s3cret")
        agent.until("url=.*name=<hidden>")
    assert "s3cret" not in "\n".join(agent.lines)
