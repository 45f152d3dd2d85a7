"""A forwarded request does each piece of work once."""

import builtins
from unittest.mock import Mock

import pytest

from agent.forward import envelope, forwarder, post
from agent.http import query
from agent.http.api import fire_options
from tests.support.agents import eventually
from tests.support.forwarding import KEY, join_wan, server

pytestmark = pytest.mark.slow

FIRE = "/v1/event/fire/deploy?dc=dc2"


@pytest.fixture
async def near():
    """A server of dc1 that has a connection to a server of dc2, and knows its challenge."""
    async with server("one", "dc1", KEY) as one, server("two", "dc2", KEY) as two:
        await join_wan(two, one)
        await fire(one)
        yield one


async def fire(agent):
    assert (await agent.put(FIRE, b"v2")).status == 200


def counted(monkeypatch, module, name):
    monkeypatch.setattr(module, name, spy := Mock(wraps=getattr(module, name)))
    return spy


async def test_each_agent_parses_the_options_of_a_fire_once(near, monkeypatch):
    parsed = counted(monkeypatch, fire_options, "FireOptions")
    await fire(near)
    assert parsed.call_count == 2


async def test_a_request_without_a_token_is_copied_only_for_its_challenge(near, monkeypatch):
    copied = counted(monkeypatch, forwarder, "replace")
    await fire(near)
    assert copied.call_count == 1


async def test_the_options_of_a_socket_are_set_again_only_after_probes(near, monkeypatch):
    started = counted(monkeypatch, post, "start_probes")
    await fire(near)
    await eventually(lambda: started.called)
    monkeypatch.setattr(post, "PROBE_DELAY", 60)
    stopped = counted(monkeypatch, post, "stop_probes")
    for _ in range(3):
        await fire(near)
    assert stopped.call_count == 1


def test_a_query_is_not_decoded_for_a_name_that_it_lacks(monkeypatch):
    decoded = counted(monkeypatch, query, "unquote")
    assert query.parse_all("dc=dc2&coalesce=false", "node") == []
    assert decoded.call_count == 0


@pytest.mark.parametrize(("text", "name"), [("n%6Fde=a", "node"), ("my+node=a", "my node")])
def test_an_encoded_name_is_still_found(text, name):
    assert query.parse_all(text, name) == ["a"]


def test_an_envelope_runs_no_import_after_the_first(monkeypatch):
    def round_trip():
        envelope.open_sealed(envelope.seal(b"", KEY, bytes(16)), [KEY])

    round_trip()
    with monkeypatch.context() as patch:
        imported = counted(patch, builtins, "__import__")
        round_trip()
        imports = imported.call_count
    assert imports == 0
