"""Cross-site browser requests, at every listener and for every endpoint.

The corresponding test for Serf's RPC is in tests/agent/rpc.
"""

lazy from collections.abc import Iterator

import pytest

from agent.forward.envelope import seal
from agent.forward.messages import Request, encode_request
from agent.forward.post import FORWARD_PATH
from agent.http.api.routes import ROUTES
from agent.http.endpoint import Methods
from tests.support.agents import TestAgent, parse_answer, raw_exchange, running
from tests.support.forwarding import KEY, server, stats

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("no_sync")]

OWN = "198.51.100.7"  # an address of the agent's that is not loopback
PAGES = {
    "a script": {
        "Origin": "https://other.example",
        "Sec-Fetch-Site": "cross-site",
        "Sec-Fetch-Mode": "no-cors",
        "Content-Type": "text/plain",
    },
    "a form": {
        "Origin": "https://other.example",
        "Content-Type": "application/x-www-form-urlencoded",
    },
    "a sandboxed frame": {"Origin": "null", "Content-Type": "multipart/form-data; boundary=x"},
    "another port of this machine": {
        "Origin": "http://127.0.0.1:3000",
        "Sec-Fetch-Site": "same-site",
    },
    "an image, asked of localhost": {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Dest": "image"},
    "a prefetch by speculation rules": {"Sec-Fetch-Site": "none", "Sec-Purpose": "prefetch"},
    "a foreign name for this address": {
        "Host": "other.example",
        "Origin": "http://other.example",
        "Sec-Fetch-Site": "same-origin",
    },
}
"""The headers of requests that browsers send without a preflight."""
pages = pytest.mark.parametrize("page", PAGES)


def changes() -> Iterator[tuple[str, str]]:
    """Every way to change state: method and target."""
    for route in ROUTES:
        if route.writes:
            target = f"{route.path}x" if route.path.endswith("/") else route.path
            for method in route.methods.allowed(strict=False):
                yield method, target


def post(path: str, headers: dict[str, str], body: bytes) -> bytes:
    lines = headers | {"Content-Length": str(len(body))}
    head = "".join(f"{name}: {value}\r\n" for name, value in lines.items())
    return f"POST {path} HTTP/1.1\r\n{head}\r\n".encode() + body


def untouched(agent: TestAgent) -> bool:
    clock = agent.agent.cluster.stats()["event_time"]
    return clock == "1" and not agent.agent.finished.done() and not agent.agent.leaving


@pytest.mark.promise("The pages of other sites change nothing, on any port.")
@pages
async def test_nothing_changes_state_on_the_http_interface(page: str) -> None:
    async with running() as one:
        answers = {
            (method, target): (await one.ask(method, target, headers=PAGES[page])).status
            for method, target in changes()
        }
        assert set(answers.values()) <= {403, 421}, answers
        assert untouched(one)


@pytest.mark.parametrize("key", [None, KEY], ids=["no key", "key"])
@pages
async def test_nothing_is_served_on_the_server_port(page: str, key: bytes | None) -> None:
    async with server("one", "dc1", key) as one:
        targets = [*changes(), ("GET", "/v1/catalog/nodes")]
        for method, target in targets:
            body = seal(encode_request(Request(method, target, {}, b"hi", 1)), None, b"")
            headers = {"Host": f"127.0.0.1:{one.server_port}"} | PAGES[page]
            request = post(FORWARD_PATH, headers, body)
            answer = parse_answer(await raw_exchange(one.server_port, request))
            assert answer.status == 403
        assert stats(one) == {"refused_browsers": len(targets)}
        assert untouched(one)


@pytest.mark.parametrize("strict", [None, False])
async def test_an_image_request_to_a_non_loopback_address_changes_nothing(
    strict: bool | None,
) -> None:
    """Browsers do not mark this request as cross-site, so it looks like any other GET."""
    rules = {"allow_hosts": (OWN,)}
    async with running(http_config=rules, strict_http_methods=strict) as one:
        gets = [
            f"{route.path}x"
            for route in ROUTES
            if route.methods is Methods.CONTROL and "join" not in route.path
        ]
        assert len(gets) > 5
        for target in gets:
            answer = await one.get(target, Host=f"{OWN}:{one.port}")
            if strict is None:
                assert answer.status == 403
                assert "use PUT, or set strict_http_methods to false" in answer.text
            else:
                assert answer.status != 403
            assert (await one.get(target)).status not in {403, 405}
            assert (await one.put(target, Host=f"{OWN}:{one.port}")).status != 403


@pytest.mark.parametrize("host", ["[::ffff:7f00:1]", "localhost."])
@pytest.mark.parametrize(("strict", "expected"), [(None, 403), (False, 200)])
async def test_another_spelling_of_loopback_loses_only_the_writing_get(
    host: str, strict: bool | None, expected: int
) -> None:
    async with running(strict_http_methods=strict) as one:
        asked = f"{host}:{one.port}"
        put = await one.put("/v1/agent/service/register", b'{"Name": "shop"}', Host=asked)

        get = await one.get("/v1/agent/service/deregister/shop", Host=asked)

        assert (put.status, get.status) == (200, expected)
        services = (await one.get("/v1/agent/services", Host=asked)).json
        assert ("shop" in services) == (expected == 403)


@pytest.mark.promise("The pages of other sites change nothing, on any port.")
async def test_a_page_cannot_join_through_the_gossip_ports() -> None:
    """The body is a valid gossip message, but the HTTP headers before it spoil the stream."""
    async with server("one", "dc1") as one, server("two", "dc1") as two:
        for pool, other in ((one.agent.lan, two.agent.lan), (one.agent.wan, two.agent.wan)):
            assert pool is not None
            assert other is not None
            cluster = pool.cluster
            body = other.cluster.node.membership.state_exchange.own_state(join=True).encode()
            port = cluster.local_address[1]
            request = post("/", {"Host": f"127.0.0.1:{port}"} | PAGES["a script"], body)

            await raw_exchange(port, request)
            assert len(cluster.members()) == 1

            await raw_exchange(port, body)  # without the headers, the same bytes take effect
            assert len(cluster.members()) == 2
