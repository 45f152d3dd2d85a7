"""The store says when it cannot write, and notices by itself when it can again."""

import asyncio
import threading

import pytest

from agent.model.entries import DiskError
from agent.store.disk_health import HANGING
from agent.store.writes import KeyOperation
from tests.support.agents import eventually
from tests.support.etcd import opened, put


async def test_a_catalog_at_its_limit_says_so_until_keys_are_deleted(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr("agent.store.sqlite.MAX_BYTES", 1 << 20)
    monkeypatch.setattr("agent.store.disk_health.PROBE_INTERVAL", 0.01)
    async with opened(tmp_path / "catalog.db") as store:
        with pytest.raises(DiskError):  # noqa: PT012
            for number in range(2000):
                await store.write(put(f"k{number}", bytes(3000)))
        with pytest.raises(DiskError):
            await store.engine.probe()
        assert "at its limit of 1 MiB" in store.disk.problem

        await store.write(KeyOperation("delete-tree", ""))
        index = store.index
        await eventually(lambda: not store.disk.problem)
        assert (store.index, store.disk.recoveries) == (index, 1)
    assert caplog.text.count("writes fail until the disk works again") == 1


async def test_a_disk_that_hangs_is_named_while_it_does(monkeypatch):
    monkeypatch.setattr("agent.store.disk_health.HANG_TIMEOUT", 0.01)
    release = threading.Event()
    async with opened(None) as store:
        commit = store.engine.database.commit
        monkeypatch.setattr(
            store.engine.database, "commit", lambda writes: release.wait(30) and commit(writes)
        )
        writing = asyncio.ensure_future(store.write(put("k")))
        await eventually(lambda: store.disk.problem == HANGING)
        release.set()
        await writing
        assert (store.disk.problem, store.disk.recoveries) == ("", 1)
