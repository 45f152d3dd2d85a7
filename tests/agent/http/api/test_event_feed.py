"""/v1/event/feed"""

import asyncio
import json
import time
from datetime import datetime

import pytest

from agent.http import log_reader, shared_json
from agent.http.answers import to_json
from agent.http.api import event_feed, stream
from agent.http.gate import GateLimits
from gossip.consul_events import FiredEvent
from tests.support.agents import eventually, running
from tests.support.event_logs import miss, receive_plain
from tests.support.forwarding import KEY, server
from tests.support.memory import objects_of

pytestmark = pytest.mark.slow

FEED = "/v1/event/feed"


async def page(agent, query=""):
    answer = await agent.get(f"{FEED}?{query}")
    assert answer.status == 200, answer.text
    return answer.json["Entries"], answer.json["Cursor"]


async def fire(agent, *names):
    for name in names:
        await agent.agent.user_events.sender.fire(name)


def names(entries):
    return [entry.get("Name", entry["Kind"]) for entry in entries]


async def test_each_kind_of_entry_has_its_fields(one):
    await one.put("/v1/event/fire/deploy", b"v2")
    await one.put("/v1/event/fire/filtered?node=other")
    await receive_plain(one, 9, "plain")
    await miss(one, "web-1", 3, 7)
    (stamped, plain, missed), cursor = await page(one)
    listed = (await one.get("/v1/event/list")).json

    assert stamped.items() >= (listed[0] | {"Kind": "event", "Origin": "one", "Seq": 1}).items()
    assert len(bytes.fromhex(stamped["Run"])) == 8
    assert 0 < datetime.fromisoformat(stamped["FiredAt"]).timestamp() <= time.time() + 1
    assert plain == listed[1] | {"Cursor": plain["Cursor"], "Kind": "event"} | dict.fromkeys(
        ("Origin", "Run", "Seq", "FiredAt")
    )
    assert missed == {
        "Cursor": cursor,
        "Kind": "missed",
        "Origin": "web-1",
        "Run": "07" * 8,
        "First": 3,
        "Last": 7,
        "Count": 5,
    }
    assert names((await page(one, "name=plain&pretty"))[0]) == ["plain", "missed"]


async def test_a_cursor_survives_a_restart_and_a_foreign_one_gives_a_gap(tmp_path):
    async with running(data_dir=str(tmp_path)) as agent:
        _, empty = await page(agent)
        await fire(agent, "a", "b", "c")
        first, cursor = await page(agent, "limit=2")
    async with running(data_dir=str(tmp_path)) as agent:
        await fire(agent, "d")
        assert names(first) + names((await page(agent, f"after={cursor}"))[0]) == list("abcd")
        assert names((await page(agent, f"after={empty}"))[0]) == list("abcd")
    async with running() as agent:
        await fire(agent, "e")
        entries, _ = await page(agent, f"after={cursor}")
        assert (names(entries), entries[0]["Count"]) == (["gap", "e"], None)


async def test_listable_omits_large_events_and_after_a_foreign_cursor_earlier_starts(tmp_path):
    async with running(data_dir=str(tmp_path)) as agent:
        await fire(agent, "earlier")
    async with running(data_dir=str(tmp_path)) as agent:
        await agent.put("/v1/event/fire/big?large", bytes(5000))
        await fire(agent, "small")
        foreign = f"after={'1' * 16}-1"

        assert names((await page(agent, "listable"))[0]) == ["earlier", "small"]
        assert names((await page(agent, f"listable&{foreign}"))[0]) == ["gap", "small"]
        assert names((await page(agent, foreign))[0]) == ["gap", "earlier", "big", "small"]


async def test_a_gap_counts_the_entries_that_expired():
    async with running(event_log_size=1024) as agent:
        _, cursor = await page(agent)
        await fire(agent, *"abcde")
        entries, _ = await page(agent, f"after={cursor}")
        assert (names(entries), entries[0]["Count"]) == (["gap", "c", "d", "e"], 2)


async def test_a_page_ends_at_its_size(one, monkeypatch):
    await fire(one, *"abc")
    monkeypatch.setattr(event_feed, "PAGE_BYTES", 400)
    entries, cursor = await page(one)
    assert (names(entries), names((await page(one, f"after={cursor}"))[0])) == (["a", "b"], ["c"])


async def test_a_scan_passes_other_names_and_lets_other_tasks_run(one, monkeypatch):
    monkeypatch.setattr(log_reader, "BATCH", 2)
    await fire(one, *"aaaaaba")
    feed, turns = one.agent.cluster.feed, []
    read = feed.read

    def noting(after, limit):
        if limit == 2:  # the list reads the log too
            turns.append("read")
            asyncio.get_running_loop().call_soon(turns.append, "other")
        return read(after, limit)

    monkeypatch.setattr(feed, "read", noting)
    entries, cursor = await page(one, "name=b")
    assert (names(entries), cursor) == (["b"], feed.end)
    assert turns == ["read", "other"] * 4


async def test_oldest_names_the_start_of_the_log(one):
    await fire(one, "a", "b")
    assert await page(one, "after=oldest") == await page(one)
    assert (await anext(one.agent.cluster.subscribe(after="oldest"))).seq == 1


@pytest.mark.parametrize("query", ["", "after=now"])
async def test_a_pretty_page_is_indented_like_other_answers(one, query):
    await fire(one, "a", "b\nc")
    compact = (await one.get(f"{FEED}?{query}")).json
    assert (await one.get(f"{FEED}?{query}&pretty")).body == to_json(compact, pretty=True)


@pytest.mark.virtual_time
@pytest.mark.parametrize("query", ["name=a", "name=a&detailed"])
async def test_both_forms_of_the_list_follow_name_and_pretty(one, query):
    await fire(one, "a", "b")
    compact = await one.get(f"/v1/event/list?{query}")
    pretty = await one.get(f"/v1/event/list?{query}&pretty")

    assert [entry["Name"] for entry in compact.json] == ["a"]
    assert compact.body == to_json(compact.json, pretty=False)
    assert pretty.body == to_json(compact.json, pretty=True)


def count_calls(monkeypatch, module, name):
    """Return a list that gets the result of each call."""
    function, results = getattr(module, name), []

    def counted(*args, **options):
        results.append(function(*args, **options))
        return results[-1]

    monkeypatch.setattr(module, name, counted)
    return results


@pytest.mark.parametrize("query", ["", "pretty", "name=big"])
async def test_waiting_readers_share_one_encoding_and_take_turns(one, monkeypatch, query):
    readers = [asyncio.create_task(page(one, f"after=now&wait=1m&{query}")) for _ in range(8)]
    await eventually(lambda: one.http.gate.blocked == 8)
    encoded = count_calls(monkeypatch, event_feed, "render_entry")
    decoded = count_calls(monkeypatch, log_reader, "fired_event")
    bodies = count_calls(monkeypatch, event_feed, "_page_json")
    firing = asyncio.create_task(one.put("/v1/event/fire/big?large", bytes(50_000)))

    answered = {0}  # after each turn of the loop
    while not all(reader.done() for reader in readers):
        await asyncio.sleep(0)
        answered.add(len(bodies))

    assert (await firing).status == 200
    assert [names(reader.result()[0]) for reader in readers] == [["big"]] * 8
    assert (len(encoded), len(set(map(id, bodies))), answered) == (1, 1, set(range(9)))
    assert len(decoded) <= 1


@pytest.mark.parametrize(("limit", "value"), [("MAX_BYTES", 1000), ("MAX_VALUES", 4)])
async def test_the_cache_of_encodings_is_bounded(one, monkeypatch, limit, value):
    await fire(one, *"abcde")
    monkeypatch.setattr(shared_json, limit, value)
    encoded = count_calls(monkeypatch, event_feed, "render_entry")
    assert await page(one) == await page(one)
    assert len(encoded) == 10


@pytest.mark.parametrize(("query", "render"), [("", "render_event"), ("detailed", "render_entry")])
async def test_streams_share_one_encoding(one, monkeypatch, query, render):
    encoded = count_calls(monkeypatch, stream, render)
    answers = [await one.http.ask(f"/v1/event/stream?{query}") for _ in range(3)]
    await fire(one, "a")
    await eventually(lambda: len(one.agent.events))
    for answer in answers:
        assert '"Name":"a"' in await anext(answer.lines)
        await answer.lines.aclose()
    assert len(encoded) == 1


async def test_a_stream_keeps_no_old_events_alive(one, monkeypatch):
    monkeypatch.setattr(shared_json, "MAX_VALUES", 4)
    answer = await one.http.ask("/v1/event/stream")
    for name in "abcdefgh":
        await fire(one, name)
        while f'"Name":"{name}"' not in await anext(answer.lines):
            pass
    await answer.lines.aclose()

    kept = objects_of(shared_json.shared_json(one.agent.cluster.feed))

    texts = [text for text in kept if isinstance(text, str) and '"Name"' in text]
    assert sorted(json.loads(text)["Name"] for text in texts) == list("efgh")
    assert not any(isinstance(one, FiredEvent) for one in kept)


async def test_a_wait_takes_a_slot_and_ends_with_an_event_of_its_name():
    async with running(limits=GateLimits(blocking=1)) as agent:
        await fire(agent, "b")
        assert (await page(agent, "after=now&wait=10ms"))[0] == []
        waiting = asyncio.create_task(page(agent, "after=now&name=b&wait=1m"))
        await eventually(lambda: agent.http.gate.blocked)
        assert (await agent.get(f"{FEED}?after=now&wait=1m")).status == 429
        assert (await page(agent, "after=now"))[0] == []
        await fire(agent, "a", "b")
        assert [entry["Seq"] for entry in (await waiting)[0]] == [3]


@pytest.mark.parametrize(
    "query", ["after=7", "after=%ff", "limit=0", "limit=-1", "limit=x", "wait=soon", "filter=a"]
)
async def test_malformed_input_is_400(one, query):
    assert (await one.get(f"{FEED}?{query}")).status == 400


async def test_blocking_the_list_blocks_the_feed():
    async with running(http_config={"block_endpoints": ("/v1/event/list",)}) as agent:
        assert (await agent.get(FEED)).status == 403


async def test_a_token_limits_events_and_origins_also_after_a_wait():
    acls = {"acl_datacenter": "dc1", "acl_default_policy": "deny", "acl_master_token": "master"}
    async with server("lead", "dc1", KEY, bootstrap=True, **acls) as lead:

        async def allow(rules):
            body = json.dumps({"ID": "t", "Rules": rules}).encode()
            assert (await lead.put("/v1/acl/update?token=master", body)).status == 200

        await eventually(lambda: lead.store.catalog.instances("consul"))
        await allow('event "a" { policy = "read" } node "web" { policy = "read" }')
        await fire(lead, "a", "b")
        await miss(lead, "web-1", 1, 1)
        await miss(lead, "db-1", 1, 1)
        assert (await page(lead, "token=master"))[0][0]["Origin"] == "lead"  # now it is cached
        entries, _ = await page(lead, "token=t")
        assert names(entries) == ["a", "missed", "missed"]
        assert [entry["Origin"] for entry in entries] == [None, "web-1", None]
        assert (await lead.get("/v1/event/list?detailed&token=t")).json == entries
        assert (await lead.get("/v1/event/list?detailed&pretty&token=t")).json == entries
        assert (await page(lead, "token=t&pretty"))[0] == entries

        waiting = asyncio.create_task(page(lead, "token=t&after=now&wait=1m"))
        await eventually(lambda: lead.http.gate.blocked)
        await allow('event "b" { policy = "read" }')
        await fire(lead, "a", "b")
        assert names((await waiting)[0]) == ["b"]
