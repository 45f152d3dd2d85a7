"""`Cluster.set_data` and `data_of` under the fixture's faults."""

import asyncio

import pytest

from gossip import (
    AskTimeoutError,
    Cluster,
    Config,
    ConfigError,
    LimitError,
    MemberUnavailableError,
    MemberUpdated,
    TooLargeError,
)
from gossip.calls import member_data
from gossip.calls.member_data import DATA_TAG, MAX_DATA, TAG_SIZE
from gossip.serf.tags import encode_own_tags
from simulations.replay.replay import Replay

pytestmark = [pytest.mark.slow, pytest.mark.gossip_cluster(nodes=2)]


async def heard(pool):
    """Wait until node2 has the present tags of node1."""
    await pool.until(lambda: pool["node2"].member("node1") == pool["node1"].local_member())


async def publish(pool, data):
    await pool["node1"].set_data(data)
    await heard(pool)


def fetches(pool):
    return int(pool["node2"].stats().get("data_fetches", 0))


async def test_a_change_is_an_update_and_is_fetched_once(gossip_cluster):
    one, two = gossip_cluster["node1"], gossip_cluster["node2"]
    updates = two.subscribe(kinds=(MemberUpdated,))
    assert await two.data_of("node1") == b""
    assert (one.local_member().tags, fetches(gossip_cluster)) == ({}, 0)

    for number, data in enumerate([b"a" * MAX_DATA, b"b"], 1):
        await one.set_data(data)
        assert (await anext(updates)).member.name == "node1"
        assert await asyncio.gather(*(two.data_of("node1") for _ in range(50))) == [data] * 50
        assert await one.data_of("node1") == data
        assert fetches(gossip_cluster) == number

    incarnation = one.incarnation
    await one.set_data(b"b")
    assert one.incarnation == incarnation
    await one.set_data(b"")
    assert (await anext(updates)).member.tags == {}
    assert await two.data_of("node1") == b""


async def test_set_tags_can_neither_drop_nor_change_the_digest(gossip_cluster, caplog):
    one = gossip_cluster["node1"]
    await one.set_tags({"a": "1"})
    await one.set_data(b"data")
    tags = dict(one.local_member().tags)
    assert tags == {"a": "1", DATA_TAG: "82f64e6be809763df98195dfa5de656c"}

    await one.set_tags(tags)
    await one.set_tags({"a": "1"})
    assert (one.local_member().tags, caplog.messages) == (tags, [])
    await one.set_tags({"a": "1", DATA_TAG: "other"})
    assert one.local_member().tags == tags
    assert "is ignored" in caplog.text


async def test_a_digest_in_the_configured_tags_is_not_announced(gossip_cluster, caplog):
    async with Cluster(Config.lan("web", tags={"a": "1", DATA_TAG: "old"})) as web:
        assert web.local_member().tags == {"a": "1"}
    assert "is ignored" in caplog.text


async def test_what_does_not_fit_changes_nothing(gossip_cluster):
    one = gossip_cluster["node1"]
    room = 512 - TAG_SIZE - (len(encode_own_tags({"a": "x" * 300}, marked=False)) - 300)
    await one.set_tags({"a": "x" * (room + 1)})
    with pytest.raises(LimitError, match=r"513 bytes.*digest of set_data takes 48"):
        await one.set_data(b"data")
    assert await one.data_of("node1") == b""

    await one.set_tags({"a": "x" * room})
    await one.set_data(b"data")
    before = one.local_member()
    with pytest.raises(ConfigError, match="digest of set_data"):
        await one.set_tags({"a": "x" * (room + 1)})
    with pytest.raises(LimitError, match="65537"):
        await one.set_data(bytes(MAX_DATA + 1))
    with pytest.raises(TypeError):
        await one.set_data("text")
    assert (one.local_member(), await one.data_of("node1")) == (before, b"data")


@pytest.mark.parametrize("new", [b"", b"new"])
@pytest.mark.parametrize("away", [0, 30])
async def test_a_restart_ends_the_cached_data(gossip_cluster, new, away):
    two = gossip_cluster["node2"]
    await publish(gossip_cluster, b"old")
    assert await two.data_of("node1") == b"old"

    await gossip_cluster.kill("node1")
    if away:
        await asyncio.sleep(away)
        with pytest.raises(MemberUnavailableError, match="has failed"):
            await two.data_of("node1")
    await gossip_cluster.restart("node1")
    await publish(gossip_cluster, new)

    assert await two.data_of("node1") == new


async def test_bytes_are_never_cached_under_the_digest_of_others(gossip_cluster):
    one, two = gossip_cluster["node1"], gossip_cluster["node2"]
    await publish(gossip_cluster, b"first")
    seen = two.member("node1")
    await gossip_cluster.loss(1.0, "node1")  # stops gossip, but not the fetch
    await one.set_data(b"second")

    assert await two.data_of("node1") == b"second"
    assert two.member("node1") == seen
    await one.set_data(b"first")
    assert await two.data_of("node1") == b"first"


async def test_a_fetch_ends_at_its_timeout_also_behind_another(gossip_cluster):
    two = gossip_cluster["node2"]
    await publish(gossip_cluster, b"data")
    await gossip_cluster.pause("node1", 2)
    patient = asyncio.create_task(two.data_of("node1"))
    await asyncio.sleep(0.1)

    with pytest.raises(AskTimeoutError, match="within 1 s"):
        await two.data_of("node1", timeout=1)
    assert await patient == b"data"
    with pytest.raises(MemberUnavailableError, match="unknown"):
        await two.data_of("nobody")


@pytest.mark.parametrize(("bound", "value"), [("MAX_CACHED_BYTES", 8), ("MAX_CACHED_ENTRIES", 2)])
async def test_the_cache_drops_the_least_recently_used(gossip_cluster, monkeypatch, bound, value):
    monkeypatch.setattr(member_data, bound, value)

    for data in (b"aaaa", b"bbbb", b"aaaa", b"cccc", b"aaaa", b"bbbb"):
        await publish(gossip_cluster, data)
        assert await gossip_cluster["node2"].data_of("node1") == data

    assert (fetches(gossip_cluster), gossip_cluster["node2"].stats()["data_evicted"]) == (4, "2")


async def test_an_answer_over_the_limit_is_rejected(gossip_cluster, monkeypatch):
    await publish(gossip_cluster, b"12345")
    monkeypatch.setattr(member_data, "MAX_DATA", 4)

    with pytest.raises(TooLargeError):
        await gossip_cluster["node2"].data_of("node1")


@pytest.mark.gossip_cluster(nodes=2, config={"record_size": 2**20})
async def test_the_records_of_both_members_replay(gossip_cluster):
    await publish(gossip_cluster, b"data")
    await gossip_cluster["node2"].data_of("node1")
    gossip_cluster["node2"].owner("key")

    for name in gossip_cluster.names:
        replay = Replay(await gossip_cluster[name].record(), {})
        replay.run()
        assert replay.difference is None
        assert replay.node.members.views() == gossip_cluster[name].members()
