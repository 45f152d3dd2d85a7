"""Members that keep failing and returning."""

import asyncio

import pytest

from agent.cli import main
from agent.pools import flaps
from agent.pools.flaps import Flaps
from gossip.swim.evidence import Change, State
from gossip.swim.journal import JOURNAL_SIZE
from tests.support.agents import WAN
from tests.support.invented import Invented, invented

pytestmark = pytest.mark.slow


def returning(times, before=State.FAILED):
    found = Flaps()
    for at in times:
        found.add(Change(0, at - 1, "a", State.ALIVE, before))
        found.add(Change(0, at, "a", before, State.ALIVE))
    return found


@pytest.mark.parametrize(
    ("times", "now", "count"),
    [
        ((0, 60), 61, 0),
        ((0, 60, 120), 121, 3),
        ((0, 70, 140), 141, 0),
        ((0, 70, 140, 150), 151, 3),
        ((0, 10, 20, 300), 599, 4),
        ((0, 10, 20), 320, 0),
        ((0, 10, 20, 400), 401, 0),
    ],
)
def test_three_returns_in_two_minutes_count_until_five_steady_minutes(times, now, count):
    episodes = returning(times).flapping(now)
    assert [one.count for one in episodes.values()] == ([count] if count else [])


def test_graceful_leaves_are_no_flaps():
    assert returning((0, 10, 20), State.LEFT).flapping(21) == {}


def test_the_episodes_are_bounded(monkeypatch, caplog):
    monkeypatch.setattr(flaps, "MAX_EPISODES", 1)
    found = returning((0, 10, 20))
    found.add(Change(0, 21, "b", State.FAILED, State.ALIVE))
    assert (found.flapping(22), "limit=1" in caplog.text) == ({}, True)


async def test_overview_and_explain_name_it_after_the_journal_has_turned_over(capsys):
    async with invented("a") as (agent, others):
        others.flap("a", 4)
        await agent.agent.user_events.sender.fire(
            "wake"
        )  # the driver then announces the invented changes
        await agent.get("/v1/status/leader")
        for _ in range(JOURNAL_SIZE):
            others.node.journal.record("one", State.ALIVE, 0.0)
        seen = (await agent.get("/v1/agent/overview")).json
        await asyncio.to_thread(main, ["explain", f"-http-addr=127.0.0.1:{agent.port}", "a"])
    assert seen["Headline"] == "a is flapping: it failed and returned 4 times"
    assert (seen["State"], seen["Flapping"]) == ("flapping", [{"Name": "a", "Count": 4}])
    assert seen["Headline"] in capsys.readouterr().out


async def test_the_wan_pool_counts_its_own_flaps():
    async with invented(dev=True, **WAN) as (agent, _):
        others = Invented(agent)
        others.node = agent.agent.wan.cluster.node
        others.join("a.dc2")
        others.flap("a.dc2")
        seen = (await agent.get("/v1/agent/overview?wan=1")).json
        explained = (await agent.get("/v1/agent/members/a.dc2/explain?wan=1")).json
    assert (seen["Flapping"], explained["Flaps"]) == ([{"Name": "a.dc2", "Count": 3}], 3)
