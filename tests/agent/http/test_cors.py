"""The CORS headers for the sites in ``http_config.allow_origins``."""

import asyncio

import pytest

from agent.config.blocks import HttpConfig
from agent.http import keep_alive
from agent.http.access import OPEN
from agent.http.api.routes import ROUTES
from agent.http.endpoint import Methods, Reply, Route
from agent.http.routing import Router
from agent.overload import OverloadError
from tests.support.agents import parse_answer, raw_exchange, running

pytestmark = pytest.mark.slow

SITE = "http://localhost:3000"
LISTED = {"allow_origins": (SITE,)}
STREAMS = ["/v1/event/stream", "/v1/agent/members/stream", "/v1/agent/stream"]
READABLE = {
    "access-control-allow-origin": SITE,
    "access-control-expose-headers": "Retry-After, X-Consul-Index, X-Gossip-Warning",
    "vary": "Origin",
}


def cors(answer):
    return {
        name: value
        for name, value in answer.headers.items()
        if name.startswith("access-control-") or name == "vary"
    }


async def test_only_the_routes_of_events_and_members_pass_a_preflight():
    allowed = {}
    async with running(http_config=LISTED) as agent:
        for path in {route.path for route in ROUTES}:
            answer = await agent.ask("OPTIONS", path, headers={"Origin": SITE})
            if headers := cors(answer):
                assert answer.status == 200
                allowed[path] = headers.pop("access-control-allow-methods")
                assert "X-Consul-Token" in headers.pop("access-control-allow-headers")
                assert headers == {"access-control-allow-origin": SITE, "vary": "Origin"}
    reads = dict.fromkeys(["/v1/event/list", "/v1/agent/members", *STREAMS], "GET")
    assert allowed == reads | {"/v1/event/fire/": "PUT"}


async def test_a_listed_site_can_read_answers_streams_and_errors(monkeypatch):
    def busy():
        raise OverloadError("too many")

    async with running(http_config=LISTED | {"block_endpoints": ("/v1/agent/overview",)}) as agent:
        answers = [
            await agent.put("/v1/event/fire/x", Origin=SITE),
            await agent.get("/v1/event/list?name=x", Origin=SITE),
            await agent.get("/v1/agent/members", Origin=SITE),
            *[await agent.ask("HEAD", path, headers={"Origin": SITE}) for path in STREAMS],
            await agent.get("/v1/event/list?index=x", Origin=SITE),
            await agent.get("/v1/agent/stream?of=overview", Origin=SITE),
        ]
        monkeypatch.setattr(agent.http.gate, "blocking_slot", busy)
        answers.append(await agent.get("/v1/event/stream", Origin=SITE))
    assert [answer.status for answer in answers] == [200] * 6 + [400, 403, 429]
    assert [cors(answer) for answer in answers] == [READABLE] * len(answers)


async def test_a_response_that_is_kept_alive_has_the_headers(monkeypatch):
    async def slow(_call):
        for _ in range(10):  # enough turns of the loop for the first empty line
            await asyncio.sleep(0)
        return Reply({})

    monkeypatch.setattr(keep_alive, "INTERVAL", 0)
    async with running(http_config=LISTED) as agent:
        agent.http.dispatcher.router = Router(
            [Route("/v1/event/fire/", Methods.UPDATE, slow, OPEN)]
        )
        request = (
            f"PUT /v1/event/fire/x HTTP/1.0\r\nOrigin: {SITE}\r\n{keep_alive.HEADER}: 1\r\n\r\n"
        )
        answer = parse_answer(await raw_exchange(agent.port, request.encode()), "HEAD")  # no length
    assert (answer.headers["content-type"], cors(answer)) == ("application/x-ndjson", READABLE)


async def test_a_page_needs_a_token_like_any_client_and_can_read_the_refusal():
    async with running(http_config=LISTED | {"trust_local": False}, http_tokens=()) as agent:
        preflight = await agent.ask("OPTIONS", "/v1/event/fire/x", headers={"Origin": SITE})
        answer = await agent.put("/v1/event/fire/x", Origin=SITE)
    assert (preflight.status, answer.status, cors(answer)) == (200, 403, READABLE)


async def test_other_sites_and_routes_get_nothing():
    async with running(http_config=LISTED) as agent:
        for origin in ("http://localhost:3001", "https://localhost:3000", "null", f"{SITE}/é"):
            for method in ("GET", "OPTIONS"):
                answer = await agent.ask(method, "/v1/event/list", headers={"Origin": origin})
                assert (answer.status, cors(answer)) == (200, {})
        for path in ("/v1/agent/self", "/v1/agent/members/one/history", "/v1/operator/keyring"):
            assert cors(await agent.get(path, Origin=SITE)) == {}


async def test_a_response_without_an_origin_varies_only_where_a_site_would_get_headers():
    async with running(http_config=LISTED) as agent:
        assert cors(await agent.get("/v1/event/list")) == {"vary": "Origin"}
        assert cors(await agent.get("/v1/agent/self")) == {}
    async with running() as agent:
        assert cors(await agent.get("/v1/event/list")) == {}


async def test_only_the_preflight_of_a_listed_site_skips_the_redirect_to_a_clean_path():
    path = "/v1/event/fire/a//b"
    async with running(http_config=LISTED) as agent:
        answers = [
            await agent.ask("OPTIONS", path, headers={"Origin": SITE}),
            await agent.ask("OPTIONS", path, headers={"Origin": "http://localhost:3001"}),
            await agent.ask("OPTIONS", path),
            await agent.ask("OPTIONS", "/v1/kv/a//b", headers={"Origin": SITE}),
            await agent.put(path, Origin=SITE),
        ]
    assert [answer.status for answer in answers] == [200, 301, 301, 301, 301]


@pytest.mark.parametrize("name", ["Access-Control-Allow-Origin", "ACCESS-control-max-age"])
async def test_a_configured_cors_header_turns_ours_off(name):
    async with running(http_config=LISTED | {"response_headers": {name: "1"}}) as agent:
        for method in ("GET", "OPTIONS"):
            answer = await agent.ask(method, "/v1/event/list", headers={"Origin": SITE})
            assert cors(answer) == {name.lower(): "1"}


async def test_cors_is_left_to_a_proxy_that_names_itself():
    headers = {"Origin": SITE, "X-Forwarded-For": "10.0.0.9"}
    async with running(http_config=LISTED) as agent:
        for method in ("GET", "OPTIONS"):
            answer = await agent.ask(method, "/v1/event/list", headers=headers)
            assert (answer.status, cors(answer)) == (200, {})


async def test_a_configured_vary_is_extended():
    request = f"GET /v1/event/list HTTP/1.0\r\nOrigin: {SITE}\r\n\r\n".encode()
    async with running(http_config=LISTED | {"response_headers": {"vary": "Accept"}}) as agent:
        lines = (await raw_exchange(agent.port, request)).lower().splitlines()
    assert [line for line in lines if line.startswith(b"vary")] == [b"vary: accept, origin"]


async def test_the_headers_follow_a_reload():
    async with running() as agent:
        for settings, expected in ((LISTED, READABLE), ({}, {})):
            agent.agent.config = agent.agent.config.replace(http_config=HttpConfig(**settings))
            agent.http.follow_config()
            assert cors(await agent.get("/v1/event/list", Origin=SITE)) == expected
