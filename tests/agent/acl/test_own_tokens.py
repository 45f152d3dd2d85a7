"""``http_tokens``. Requests of other machines enter at the dispatcher; the how-to uses a network."""

import asyncio
import json
import logging
from dataclasses import replace

import pytest

from agent.config.http_tokens import HttpToken
from agent.config.parse import parse
from agent.config.schema import AgentConfigError, Ports
from agent.daemon.reload import take_over
from agent.http.access import OPEN
from agent.http.admission import NEEDS_HTTPS, NEEDS_TOKEN, NO_KEYRING, NO_RULE, NOT_FORWARDED
from agent.http.api.routes import ROUTES
from agent.http.endpoint import Call
from agent.http.guard import Caller
from agent.monitoring.incidents.stored import Stored
from tests.support.agents import eventually, running

CI = HttpToken(
    "ci", "secret-of-the-ci-job", 'event "deploy" { policy = "write" } node "" { policy = "read" }'
)
WEAK = HttpToken("weak", "secret-of-the-weak-one", 'event "other" { policy = "read" }')
RESOURCES = ("agent", "event", "key", "node", "query", "service", "session")
STRONG = HttpToken(
    "strong",
    "secret-of-the-strong-one",
    'keyring = "write"\n' + "\n".join(f'{one} "" {{ policy = "write" }}' for one in RESOURCES),
)
TOKENS = (CI, WEAK, STRONG)
SERVER = {
    "server": True,
    "bootstrap": True,
    "ports": Ports(http=0, serf_lan=0, serf_wan=-1, server=0),
}
SERVICE = b'{"Name": "hidden", "Check": {"CheckID": "hidden", "TTL": "1h"}}'
WITHOUT_TOKEN = {"/v1/agent/ready", "/v1/status/leader", "/ui/"}
FILTERED = {
    "/v1/agent/changes", "/v1/agent/checks", "/v1/agent/members", "/v1/agent/members/",
    "/v1/agent/members/stream", "/v1/agent/services", "/v1/agent/stream", "/v1/coordinate/nodes",
    "/v1/event/feed", "/v1/event/list", "/v1/event/stream", "/v1/internal/rollout/plan/",
    "/v1/event/retained", "/v1/agent/targets", "/v1/event/consumers",
}  # fmt: skip
"""Routes that omit what a token may not read, instead of refusing it."""


async def remote(one, target, secret="", *, method="GET", body=b"", tls=True, source="192.0.2.9"):
    async def read_body(_limit):
        return await body() if callable(body) else body

    headers = {"X-Consul-Token": secret} if secret else {}
    call = Call(one.agent, method, target, headers, read_body)
    caller = Caller(source, "127.0.0.1", headers, tls)
    caller.trust_local = one.agent.config.http_config.trusts_local_tcp
    return await one.http.dispatcher.dispatch(call, caller)


async def reload(one, tokens):
    return await take_over(one.agent, one.agent.config.replace(http_tokens=tokens))


def every_request(one):
    rests = {"/ui/": "", "/": "", "/v1/agent/join/": one.gossip}
    for route in ROUTES:
        rest = rests.get(route.path, "hidden") if route.path.endswith("/") else ""
        for method in route.methods.allowed(strict=False):
            yield route, method, route.path + rest


@pytest.mark.promise(
    "Other machines need a token, for reading too.",
    "From another machine, a token counts only over HTTPS.",
)
@pytest.mark.parametrize(
    ("secret", "tls", "reason"),
    [
        ("", True, NEEDS_TOKEN),
        ("x" * 20, True, "ACL not found"),
        (STRONG.secret, False, NEEDS_HTTPS),
    ],
)
async def test_every_route_refuses_a_stranger(secret, tls, reason):
    listed = {"allow_write_http_from": ("192.0.2.0/24",)}
    async with running(http_tokens=TOKENS, http_config=listed) as one:
        for route, method, target in every_request(one):
            answer = await remote(one, target, secret, method=method, tls=tls)
            if route.path in WITHOUT_TOKEN:
                assert answer.status == 200
            elif not secret and answer.body.decode() in {NO_KEYRING, NO_RULE, NOT_FORWARDED}:
                with_token = await remote(one, target, STRONG.secret, method=method)
                assert (answer.status, answer.body) == (403, with_token.body), target
            else:
                assert (answer.status, answer.body.decode()) == (403, reason), target


@pytest.mark.promise("A token allows only what its rules say, wherever it comes from.")
@pytest.mark.parametrize("settings", [{}, SERVER], ids=["client", "server"])
async def test_no_route_gives_a_weak_token_anything(settings):
    async with running("hidden", http_tokens=TOKENS, **settings) as one:
        assert (await one.put("/v1/agent/service/register", SERVICE)).status == 200
        assert (await one.put("/v1/event/fire/hidden?retain")).status == 200
        assert (await one.put(f"/v1/event/fire/hidden?token={WEAK.secret}")).status == 403
        bodies = {"/v1/agent/check/register": b'{"Name": "new", "TTL": "1h"}'}
        allowed = set()
        for route, method, target in every_request(one):
            body = bodies.get(target, SERVICE)
            answer = await remote(one, target, WEAK.secret, method=method, body=body)
            if answer.lines is not None:
                assert "hidden" not in await anext(answer.lines)
                await answer.lines.aclose()
            if answer.status != 403:
                allowed.add(route.path)
                assert route.access is OPEN or b"hidden" not in answer.body, target
        assert allowed - FILTERED == WITHOUT_TOKEN | {"/v1/openapi.json"}


@pytest.mark.promise("None of these tokens opens the keyring.")
@pytest.mark.parametrize("secret", ["", STRONG.secret])
async def test_the_keyring_is_refused_with_the_true_reason(secret):
    async with running(http_tokens=TOKENS) as one:
        answer = await remote(one, "/v1/operator/keyring", secret)
        assert answer.status == 403
        assert b"opens the keyring" in answer.body
        assert b"server" not in answer.body


async def trust(one, value):
    config = one.agent.config
    rules = replace(config.http_config, trust_local=value)
    return await take_over(one.agent, config.replace(http_config=rules))


@pytest.mark.promise("With `trust_local: false`, every TCP client needs a token.")
async def test_without_local_trust_loopback_is_like_another_machine():
    settings = {"http_config": {"trust_local": False}, "enable_script_checks": True}
    async with running(http_tokens=TOKENS, **settings) as one:
        for route, method, target in every_request(one):
            is_public = route.path in WITHOUT_TOKEN
            assert (await one.ask(method, target)).status == (200 if is_public else 403), target
        register = f"/v1/agent/check/register?token={STRONG.secret}"
        assert (await one.put(register, b'{"Name": "a", "TTL": "1h"}')).status == 200
        script = b'{"Name": "b", "Args": ["true"], "Interval": "1h"}'
        assert (await one.put(register, script)).status == 403
        answer = await remote(one, "/v1/agent/members", CI.secret, tls=False)
        assert answer.body.decode() == NEEDS_HTTPS


async def test_a_reload_ends_the_waits_of_those_who_now_need_a_token():
    feed = "/v1/event/feed?wait=5m"
    async with running() as one, asyncio.timeout(20):
        far = asyncio.create_task(remote(one, feed))
        near = asyncio.create_task(one.get(feed))
        await eventually(lambda: one.http.gate.blocked == 2)

        await reload(one, TOKENS)
        assert b"became necessary" in (await far).body
        assert one.http.gate.blocked == 1
        await trust(one, False)
        assert b"became necessary" in (await near).body

        assert await trust(one, None) == ["http_config.trust_local"]
        assert (await one.get("/v1/agent/members")).status == 403
        await trust(one, True)
        assert (await one.get("/v1/event/feed?wait=1ms")).status == 200


@pytest.mark.parametrize(("value", "warnings"), [(None, 1), (True, 0), (False, 0)])
async def test_local_trust_is_warned_of_until_it_is_chosen(caplog, value, warnings):
    async with running(http_tokens=TOKENS, http_config={"trust_local": value}) as one:
        assert repr(one.agent.config.warnings()).count("trust_local") == warnings
        await one.get("/v1/agent/members")
        await remote(one, "/v1/status/leader", source="127.0.0.1")
        await remote(one, "/v1/agent/members", CI.secret, source="127.0.0.1")
        assert "trust_local" not in caplog.text
        for _ in range(2):
            await remote(one, "/v1/agent/members", source="127.0.0.1")
        assert caplog.text.count("trust_local") == warnings


def test_an_open_rpc_port_is_warned_of_without_local_trust(tmp_path):
    settings = {"http_config": {"trust_local": False}, "rpc_addr": "127.0.0.1:7373"}
    assert "without rpc_auth" in repr(configured(tmp_path, b"", copies=0, **settings).warnings())


def test_a_secret_that_looks_like_an_error_message_is_warned_of(tmp_path):
    warnings = repr(configured(tmp_path, b"404: Not Found, sorry").warnings())
    assert "has spaces" in warnings
    assert "Not Found" not in warnings


async def test_no_header_makes_plain_http_count_as_https():
    async with running(http_tokens=TOKENS) as one:
        headers = {"X-Forwarded-Proto": "https", "Authorization": f"Bearer {CI.secret}"}
        assert (await one.get("/v1/agent/members", **headers)).text == NEEDS_HTTPS


@pytest.mark.promise("These tokens are never forwarded, and open nothing that needs a server.")
async def test_a_server_gets_no_token_and_gives_it_nothing(monkeypatch):
    narrow = replace(WEAK, rules='agent "" { policy = "read" }')
    async with running("server", **SERVER) as server, running(http_tokens=(STRONG, narrow)) as one:
        sent = []
        request = one.agent.forwarder.request

        async def record(*args, **options):
            sent.append(repr((args, options)))
            return await request(*args, **options)

        monkeypatch.setattr(one.agent.forwarder, "request", record)
        await one.agent.join(server.gossip)
        await remote(one, "/v1/agent/service/register", STRONG.secret, method="PUT", body=SERVICE)
        await eventually(lambda: "hidden" in repr(sent) and one.agent.sync.in_step)
        for method, target in [
            ("PUT", "/v1/kv/a"),
            ("GET", "/v1/catalog/services?cached"),
            ("GET", "/v1/coordinate/nodes"),
            ("GET", "/v1/status/leader?dc=dc2"),
            ("PUT", "/v1/event/fire/deploy?dc=*"),
            ("PUT", "/v1/event/fire/deploy?dc=dc1&dc=dc2"),
        ]:
            answer = await remote(one, target, STRONG.secret, method=method)
            assert (answer.status, answer.body.decode()) == (403, NOT_FORWARDED), target
        assert b"hidden" in (await remote(one, "/v1/agent/overview", STRONG.secret)).body
        assert b"hidden" not in (await remote(one, "/v1/agent/overview", narrow.secret)).body
        assert (await one.put("/v1/kv/a", b"1")).status == 200
        assert "secret-of" not in repr(sent)


@pytest.mark.promise("A reload revokes a token, and ends its streams and blocking queries.")
@pytest.mark.parametrize("rest", [(), (replace(STRONG, rules=CI.rules),)], ids=["gone", "narrowed"])
async def test_a_reload_ends_the_requests_of_a_changed_token_only(rest):
    async def drain(lines):
        return [line async for line in lines]

    async with running(http_tokens=TOKENS) as one, asyncio.timeout(20):
        index = (await one.get("/v1/agent/members")).index
        feed = "/v1/event/feed?wait=5m"
        kept = asyncio.create_task(remote(one, feed, CI.secret))
        blocked = asyncio.gather(
            remote(one, feed, STRONG.secret),
            remote(one, f"/v1/agent/members?index={index}", STRONG.secret),
            remote(one, "/v1/event/fire/slow", STRONG.secret, method="PUT", body=asyncio.Future),
        )
        paths = ("/v1/agent/monitor", "/v1/agent/stream")
        streams = asyncio.gather(
            *[drain((await remote(one, path, STRONG.secret)).lines) for path in paths]
        )
        await one.get("/v1/agent/self")  # meanwhile, all of them begin to wait

        await reload(one, (CI, *rest))

        await streams
        assert all(b"was revoked" in answer.body for answer in await blocked)
        assert (await remote(one, "/v1/agent/self", STRONG.secret)).status == 403
        await one.put("/v1/event/fire/deploy")
        assert b"deploy" in (await kept).body


async def test_a_fire_with_receipts_is_refused_if_its_body_comes_after_tokens_are_required():
    body = asyncio.Future()
    async with running() as one:
        target = "/v1/event/fire/late?receipts"
        firing = asyncio.create_task(
            remote(one, target, method="PUT", body=lambda: asyncio.shield(body), source="127.0.0.1")
        )
        await eventually(lambda: one.http.dispatcher.writes)

        one.agent.own_tokens.change_local_trust(trusted=False)
        assert (await firing).status == 403
        body.set_result(b"v1")
        await eventually(lambda: not one.http.dispatcher.writes)

        assert (await remote(one, "/v1/event/list", source=None)).body.strip() == b"[]"


async def test_a_reload_closes_the_agent_but_never_opens_it():
    async with running() as one:
        stream = await remote(one, "/v1/agent/stream")
        await anext(stream.lines)
        await reload(one, TOKENS)
        assert await anext(stream.lines, None) is None
        assert await reload(one, None) == ["http_tokens"]
        for secret in ("", CI.secret):
            assert (await remote(one, "/v1/agent/members", secret)).status == 403


@pytest.mark.promise(
    "The log and the history name the token that fired an event, never its secret."
)
async def test_a_token_is_named_and_its_secret_is_nowhere(caplog, tmp_path):
    caplog.set_level(logging.DEBUG)
    async with running(http_tokens=TOKENS, data_dir=str(tmp_path)) as one:
        await one.monitor.incidents.start()
        await one.put(f"/v1/event/fire/deploy?token={CI.secret}")
        await one.put(f"/v1/agent/service/register?token={STRONG.secret}", SERVICE)
        paths = ("history", "self", "metrics", "services")
        texts = [(await one.get(f"/v1/agent/{path}")).text for path in paths]
    stored = Stored()
    stored.read(tmp_path / "history.log")
    assert ("ci",) in [mark.tokens for mark in stored.marks]
    assert '"Tokens":["ci"]' in texts[0]
    assert "token_name=ci" in caplog.text
    assert "secret-of" not in repr((texts, caplog.text, one.agent.config, contents(tmp_path)))


def contents(folder):
    return [path.read_bytes() for path in folder.rglob("*") if path.is_file()]


def configured(folder, content, entry=(), copies=1, **settings):
    (folder / "ci.token").write_bytes(content)
    token = {"name": "ci", "secret_file": str(folder / "ci.token"), "rules": CI.rules} | dict(entry)
    (folder / "ci.json").write_text(json.dumps({"http_tokens": [token] * copies} | settings))
    return parse(["-dev", f"-config-file={folder / 'ci.json'}"])


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("form", ["{}", "{}\n", " {} \r\n\r\n", "# for CI\n\n{}\n"])
def test_a_secret_is_read_as_people_save_it(tmp_path, form, encoding):
    config = configured(tmp_path, form.format(CI.secret).encode(encoding))
    assert config.http_tokens == (CI,)
    assert CI.secret in config.secrets


@pytest.mark.parametrize(
    ("mistake", "reason"),
    [
        ({"content": b"secret-of-15-ch\n"}, "fewer than 16"),
        ({"content": b"\n"}, "empty"),
        ({"content": b"secret-of-the-first\nsecret-of-the-second"}, "several lines"),
        ({"entry": {"secret_file": CI.secret}}, "No such file"),
        ({"entry": {"secret": CI.secret}}, "unknown"),
        ({"entry": {"name": ""}}, "name must"),
        ({"entry": {"rules": "event {"}}, "parse"),
        ({"entry": {"rules": 'event_prefix "" { policy = "read" }'}}, "event_prefix; leave out"),
        ({"entry": {"rules": 'events "" { policy = "deny" }'}}, "unknown words: events"),
        ({"http_tokens": None, "http_config": {"trust_local": False}}, "needs http_tokens"),
        ({"copies": 2}, "same name"),
        ({"acl_token": CI.secret}, "shares its secret"),
        ({"acl_datacenter": "dc1"}, "bypass the ACLs"),
        ({"http_tokens": CI.secret}, "list of tokens"),
    ],
)
def test_a_mistake_is_refused_without_showing_the_secret(tmp_path, mistake, reason):
    with pytest.raises(AgentConfigError, match=reason) as caught:
        configured(tmp_path, **{"content": CI.secret.encode()} | mistake)
    assert "secret-of" not in str(caught.value)


async def test_a_deny_in_a_newer_rule_is_obeyed(tmp_path):
    rules = 'event "" { policy = "write" } event_prefix "deploy" { policy = "deny" }'
    config = configured(tmp_path, CI.secret.encode(), {"rules": rules})
    async with running(http_tokens=config.http_tokens) as one:
        for name, status in (("deploy-web", 403), ("restart", 200)):
            answer = await remote(one, f"/v1/event/fire/{name}", CI.secret, method="PUT")
            assert answer.status == status


def test_an_empty_list_still_requires_a_token(tmp_path):
    assert configured(tmp_path, b"", copies=0).http_tokens == ()
