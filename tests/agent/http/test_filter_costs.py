"""The patterns of a request share one budget, and costly filters stay off the event loop."""

import asyncio
import threading
from urllib.parse import quote

import pytest

from agent.http.filters import matching
from gossip.patterns import Budget, PatternError, compile_pattern
from tests.support.agents import running
from tests.support.forwarding import server

pytestmark = pytest.mark.slow

LISTS = (
    ("/v1/agent/members", "Name"),
    ("/v1/agent/services", "ID"),
    ("/v1/agent/checks", "Name"),
    ("/v1/catalog/nodes", "Node"),
    ("/v1/catalog/services", "Node"),
    ("/v1/catalog/node/one", "ID"),
    ("/v1/health/state/any", "Node"),
)


def any_of(field: str, pattern: str, count: int) -> str:
    return "?filter=" + quote(" or ".join([f"{field} matches `{pattern}`"] * count))


async def test_patterns_that_are_too_costly_together_are_refused() -> None:
    async with running() as one:
        assert (await one.get("/v1/agent/members" + any_of("Name", r"\pL{50}", 1))).json == []
        refused = await one.get("/v1/agent/members" + any_of("Name", r"\pL{50}", 150))
        assert (refused.status, "the limit is 150000" in refused.text) == (400, True)
        ordinary = await one.get("/v1/agent/members" + any_of("Name", r"^\w{1,63}$", 130))
        assert [member["Name"] for member in ordinary.json] == ["one"]
        costly = quote(r"\pL{50}")
        event = await one.put(f"/v1/event/fire/x?node={costly}&service={costly}&tag={costly}")
        assert "the limit is 150000" in event.text


@pytest.mark.parametrize(
    "pattern",
    ["a{0,1000}" * 30, "((a?){31}){32}" * 30, "(aaaaaaaaa?)(?i){0,1000}", "[]a]{999}" * 9],
)
def test_one_pattern_with_long_repeats_is_refused(pattern: str) -> None:
    with pytest.raises(PatternError, match="too large"):
        compile_pattern(pattern)


def test_ordinary_patterns_fit_into_one_budget() -> None:
    budget = Budget()
    for pattern in (r"^([a-z0-9-]{1,63}\.){1,10}$", r"^[\pL\pN]{3,20}$", ".{1000}", r"\x{1000}"):
        compile_pattern(pattern, budget)


@pytest.mark.usefixtures("no_sync")  # or the agent removes the check that it does not have
async def test_costly_filters_are_matched_on_a_thread_and_for_a_limited_time(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    threads = set()
    monkeypatch.setattr(matching, "searches", lambda *_: threads.add(threading.current_thread()))
    async with server("one", "dc1", bootstrap=True) as one:
        await one.put("/v1/agent/service/register", b'{"Name":"web","Check":{"TTL":"1m"}}')
        await one.put(
            "/v1/catalog/register",
            b'{"Node":"one","Address":"127.0.0.1","Service":{"Service":"web"},"Check":{"Name":"c"}}',
        )
        for status, count in ((200, 40), (400, 41)):
            asked = (one.get(path + any_of(field, "x", count)) for path, field in LISTS)
            assert [answer.status for answer in await asyncio.gather(*asked)] == [status] * 7
            monkeypatch.setattr("agent.http.filters.pacing.SLOW", -1)
    assert threads
    assert threading.current_thread() not in threads
