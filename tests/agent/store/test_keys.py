"""Keys, locks and their indexes across deletions, restarts and a full disk."""

import random
from contextlib import asynccontextmanager

import pytest

from agent.model.entries import CheckEntry, DiskError, NodeEntry, Registration, SessionEntry, Status
from agent.store.store import Store
from agent.store.watch import Topic
from agent.store.writes import ConflictError, CreateSession, EndSessions, KeyOperation
from tests.support.agents import eventually

pytestmark = pytest.mark.slow

NAMES = ("a", "a/", "a/b", "a/é", "ab", "b", "b/😀", "b/\uffe0")


@asynccontextmanager
async def opened(folder):
    store = Store(folder / "catalog.db")
    await store.start()
    try:
        yield store
    finally:
        await store.close()


def node(status):
    check = CheckEntry(node="n", check_id="c", name="c", status=status)
    return Registration(node=NodeEntry(node="n", address="192.0.2.1"), checks=(check,))


async def lock(store, session, **fields):
    await store.write(node(Status.PASSING))
    await store.write(
        CreateSession(SessionEntry(id=session, node="n", node_checks=("c",), **fields))
    )
    await store.write(KeyOperation("lock", "lock", session=session))


@pytest.mark.any_seed
@pytest.mark.parametrize("seed", range(3))
async def test_an_index_never_falls_and_rises_with_every_change(tmp_path, monkeypatch, seed):
    monkeypatch.setattr("agent.store.keys.MAX_TOMBSTONES", 4)
    rng, model, seen = random.Random(seed), {}, {}
    for _restart in range(4):
        async with opened(tmp_path) as store:
            for _ in range(60):
                verb, key = rng.choice(("set", "set", "delete", "delete-tree")), rng.choice(NAMES)
                flags = rng.choice((0, 2**63, 2**64 - 1))
                await store.write(KeyOperation(verb, key, flags=flags))
                model = {
                    k: v
                    for k, v in model.items()
                    if not (k.startswith(key) if verb == "delete-tree" else k == key)
                }
                model |= {key: flags} if verb == "set" else {}

                assert [(e.key, e.flags) for e in store.keys.tree("")] == sorted(model.items())
                for name in NAMES:
                    for kind, now in (
                        ("key", store.keys.get(name)),
                        ("prefix", store.keys.tree(name)),
                    ):
                        index = await store.index_of(Topic(kind, name))
                        old_index, old = seen.get((kind, name), (0, None))
                        assert index >= old_index + (now != old)
                        seen[kind, name] = index, now


async def test_a_critical_check_frees_the_lock_in_the_same_write(tmp_path):
    async with opened(tmp_path) as store:
        await lock(store, "s")
        index = await store.register(node(Status.CRITICAL))
        entry = store.keys.get("lock")
        assert (entry.session, entry.modify_index, len(store.sessions)) == ("", index, 0)


async def test_a_lock_delay_survives_a_restart(tmp_path):
    async with opened(tmp_path) as store:
        await lock(store, "s", lock_delay_ns=60 * 10**9)
        await store.write(EndSessions(("s",)))
    async with opened(tmp_path) as store:
        with pytest.raises(ConflictError, match="lock delay"):
            await lock(store, "t")


async def test_a_ttl_runs_out_after_a_restart(tmp_path):
    async with opened(tmp_path) as store:
        await lock(store, "s", ttl="1s", behavior="delete")
    async with opened(tmp_path) as store:
        await eventually(lambda: store.keys.get("lock") is None)


async def test_a_full_store_refuses_writes_and_loses_none(tmp_path, monkeypatch):
    monkeypatch.setattr("agent.store.sqlite.MAX_BYTES", 400_000)
    value = bytes(120_000)
    async with opened(tmp_path) as store:
        for key in "ab":
            await store.write(KeyOperation("set", key, value))
        with pytest.raises(DiskError, match="full"):
            await store.write(KeyOperation("set", "c", value))
        await store.write(KeyOperation("delete", "a"))
        await store.write(KeyOperation("set", "d", value))
    async with opened(tmp_path) as store:
        assert [(e.key, e.value) for e in store.keys.tree("")] == [("b", value), ("d", value)]
