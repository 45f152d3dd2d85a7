"""What the watch costs for the transactions of its own server."""

import asyncio
from contextlib import aclosing
from unittest.mock import Mock

import pytest

from agent.store.etcd.client import EtcdClient, encode
from agent.store.etcd.snapshot import Item
from agent.store.writes import KeyOperation
from tests.support.agents import eventually
from tests.support.etcd import contents, opened, put

pytestmark = pytest.mark.system

LARGE_VALUE = bytes(300_000)


class Watches:
    """Counts the watches of all stores, and records their events."""

    def __init__(self):
        self.opened = 0
        self.events = []

    def revisions(self):
        return {int(event["kv"]["mod_revision"]) for event in self.events}


@pytest.fixture
def watches(monkeypatch):
    watch, seen = EtcdClient.watch, Watches()

    async def recording(client, member, revision, **options):
        seen.opened += 1
        async with aclosing(watch(client, member, revision, **options)) as stream:
            async for events in stream:
                seen.events += events
                yield events

    monkeypatch.setattr(EtcdClient, "watch", recording)
    return seen


@pytest.fixture
def _patient(monkeypatch):
    monkeypatch.setattr("agent.store.etcd.follower.MAX_PAUSE", 60)


async def write_and_watch(store, watches):
    """Make a small write, and wait for its event. The watch has then sent all earlier ones."""
    watches.events.clear()
    await store.write(put("last"))
    key = encode(b"gossip/dc1/k/last")
    await eventually(lambda: any(event["kv"]["key"] == key for event in watches.events))


def before_next_transaction(store, action):
    call = store.engine.client.call

    async def delayed(path, body, **options):
        if path == "kv/txn":
            store.engine.client.call = call
            await action()
        return await call(path, body, **options)

    store.engine.client.call = delayed


@pytest.mark.usefixtures("_patient")
@pytest.mark.parametrize(
    "write", [put("large", LARGE_VALUE), KeyOperation("delete-tree", "old/")], ids=["put", "delete"]
)
async def test_a_large_transaction_is_not_sent_back_to_its_server(etcd, watches, write):
    async with opened(etcd.url()) as a:
        await asyncio.gather(*(a.write(put(f"old/{number}")) for number in range(300)))
        await write_and_watch(a, watches)
        await a.write(KeyOperation("delete", "last"))
        revision = int((await etcd.members[0].call("maintenance/status"))["header"]["revision"])
        await eventually(lambda: revision in watches.revisions())
        await a.write(write)
        await a.write(put("next"))
        await eventually(lambda: revision + 2 in watches.revisions())
        assert revision + 1 not in watches.revisions()
        assert a.stats()["etcd_reloads"] == 0


async def test_small_writes_keep_the_watch_open(etcd, watches):
    async with opened(etcd.url()) as a:
        await a.write(put("small", bytes(50_000)))
        await write_and_watch(a, watches)
        assert watches.opened == 1


async def test_the_events_of_an_acknowledged_write_are_not_decoded(etcd, monkeypatch):
    watch, written, delivered = EtcdClient.watch, asyncio.Event(), asyncio.Event()

    async def late(client, member, revision, **options):
        async with aclosing(watch(client, member, revision, **options)) as stream:
            async for events in stream:
                await written.wait()
                yield events
                if events:
                    delivered.set()

    monkeypatch.setattr(EtcdClient, "watch", late)
    async with opened(etcd.url()) as a:
        monkeypatch.setattr(Item, "of", decode := Mock(wraps=Item.of))
        await a.write(put("k"))
        written.set()
        await delivered.wait()
        assert decode.call_count == 0


@pytest.mark.usefixtures("_patient")
async def test_a_write_of_another_server_during_the_pause_is_not_missed(a, b):
    before_next_transaction(a, lambda: b.write(put("other")))
    await a.write(put("large", LARGE_VALUE))
    await b.confirm()
    assert a.keys.get("other")
    assert (contents(a), a.stats()["etcd_reloads"]) == (contents(b), 0)


@pytest.mark.usefixtures("_patient")
async def test_a_record_that_an_operator_deletes_during_the_pause_is_not_missed(etcd, a):
    await a.write(put("other"))
    key = {"key": encode(b"gossip/dc1/k/other")}
    before_next_transaction(a, lambda: etcd.members[0].call("kv/deleterange", key))
    await a.write(put("large", LARGE_VALUE))
    await eventually(lambda: a.keys.get("other") is None)


async def test_the_watch_resumes_while_a_large_transaction_hangs(a, b):
    async def hang():
        await b.write(put("other"))
        await eventually(lambda: a.keys.get("other"))

    before_next_transaction(a, hang)
    await a.write(put("large", LARGE_VALUE))
    assert a.keys.get("large")


async def test_the_watch_stays_open_if_other_programs_write_to_etcd(etcd, watches):
    async with opened(etcd.url()) as a:
        await etcd.members[0].call("kv/put", {"key": encode(b"other")})
        response = await etcd.members[0].call("maintenance/status")
        a.engine.follower.set_markers(int(response["header"]["revision"]), [])  # as the election
        await a.write(put("large", LARGE_VALUE))
        await write_and_watch(a, watches)
        assert watches.opened == 1
