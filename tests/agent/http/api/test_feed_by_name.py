"""/v1/event/feed?name= far behind the log's end, where an index replaces the scan."""

import random

import pytest

from agent.http import log_reader
from gossip.consul_events import EVENT_PREFIX, FiredEvent, encode_event
from gossip.delivery import event_names
from tests.agent.events.test_late_tags import RPC, fire_for_web_and_for_all, set_tags
from tests.agent.http.api.test_event_feed import fire, names, page
from tests.support.agents import running
from tests.support.counted_work import calls_of
from tests.support.event_logs import miss, receive_plain
from tests.support.firing import ID
from tests.support.memory import objects_of

pytestmark = pytest.mark.slow


@pytest.fixture
def always_indexed(monkeypatch):
    monkeypatch.setattr(log_reader, "NEAR", -1)


async def test_a_read_costs_the_same_in_a_log_ten_times_as_long(one):
    await fire(one, "deploy", *["tick"] * 50)
    short = await calls_of(lambda: page(one, "name=deploy"))
    await fire(one, *["tick"] * 450)

    assert await calls_of(lambda: page(one, "name=deploy")) < 1.1 * short


@pytest.mark.usefixtures("always_indexed")
async def test_whole_names_match_in_both_formats_and_losses_are_reported(one):
    await fire(one, "deploy", "deploy-2", "dep")
    await receive_plain(one, 20, "deploy", b"plain")
    await miss(one, "web-1", 3, 7)
    await one.put("/v1/event/fire/deploy?large", bytes(5000))
    await receive_plain(
        one, 30, EVENT_PREFIX + "other", encode_event(FiredEvent(ID, "deploy", b""))
    )
    await one.put("/v1/event/fire/tick", b"deploy")

    entries, cursor = await page(one, "name=deploy")

    assert names(entries) == ["deploy", "deploy", "missed", "deploy", "deploy"]
    assert cursor == one.agent.cluster.feed.end
    assert await page(one, "name=other") == ([entries[2]], cursor)


async def test_the_index_gives_the_pages_of_a_scan_while_the_log_drops_entries(monkeypatch):
    monkeypatch.setattr(log_reader, "BATCH", 3)
    monkeypatch.setattr(event_names, "INDEXED_PER_TURN", 4)
    monkeypatch.setattr(event_names, "SPARE", 2)
    dice, cursors = random.Random(1), ["", f"{'1' * 16}-1"]
    async with running(event_log_size=8000) as agent:
        feed = agent.agent.cluster.feed
        for number in range(1, 60):
            await fire(agent, *dice.choices("aaab", k=dice.choice([1, 2, 30 * (number % 9 == 0)])))
            await agent.put("/v1/event/fire/b?node=other")  # hidden
            if number % 7 == 0:
                await miss(agent, "web-1", number, number)
            query = f"name={dice.choice('abc')}&limit={dice.choice([1, 2, 99])}"
            query += f"&after={dice.choice(cursors[:2] + cursors[-6:])}"
            pages = []
            for near in (-1, 1000):
                monkeypatch.setattr(log_reader, "NEAR", near)
                pages.append(await page(agent, query))
            cursors.append(pages[0][1])

            assert pages[0] == pages[1]
            wanted = {EVENT_PREFIX + "b", "b"}
            assert feed.events_named(wanted) == [one for one in feed.events() if one.name in wanted]


@pytest.mark.usefixtures("always_indexed")
async def test_a_held_event_of_another_name_stops_the_cursor():
    async with running(**RPC) as one:
        await fire(one, "a", "b")
        before = (await page(one))[1]
        await fire_for_web_and_for_all(one)
        await fire(one, "a", "b")

        entries, cursor = await page(one, "name=a")
        assert (names(entries), cursor) == (["a"], before)
        await set_tags(one, {"app": "web"})
        assert names((await page(one, f"name=a&after={cursor}&wait=1m"))[0]) == ["a"]


@pytest.mark.usefixtures("always_indexed")
async def test_the_index_forgets_the_names_that_the_log_has_dropped(monkeypatch):
    monkeypatch.setattr(event_names, "SPARE", 2)
    async with running(event_log_size=1024) as agent:
        entries = agent.agent.cluster.node.event_log.entries
        index = event_names.EventNames(entries)
        for number in range(40):
            await fire(agent, f"name-{number}")
            index.catch_up()
            index.events(["any"])

        kept = {one.rpartition(":")[2] for one in objects_of(index) if isinstance(one, str)}
        assert len(kept & {f"name-{number}" for number in range(40)}) <= 2 * len(entries) + 2
