"""The store as a whole: effects of writes, blocking queries and persistence."""

import asyncio
import os
import sqlite3
import threading
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Any
lazy from collections.abc import AsyncIterator
lazy from pathlib import Path

import pytest

from agent.model.entries import (
    CheckEntry,
    Deregistration,
    DiskError,
    NodeEntry,
    Registration,
    ServiceEntry,
    Status,
    StoreError,
)
from agent.overload import OverloadError
from agent.store import store as store_module
from agent.store.store import Store
from agent.store.watch import ANY_STATE, NODES, SERVICES, Topic
from gossip.errors import ConfigError

NODE = NodeEntry(node="web-1", address="10.0.0.1", meta={"rack": "3"})
WEB = ServiceEntry(
    node="", id="web", service="web", tags=("b", "a"), port=80, tagged_addresses={"lan": ("x", 1)}
)
ALIVE = CheckEntry(node="", check_id="serfHealth", name="Serf", status=Status.PASSING)
PING = CheckEntry(node="", check_id="ping", name="Ping", service_id="web", definition={"TCP": "x"})
ALL = Registration(node=NODE, service=WEB, checks=(ALIVE, PING))


@asynccontextmanager
async def opened(path: Path | None = None) -> AsyncIterator[Store]:
    store = Store(path)
    try:
        await store.start()
        yield store
    finally:
        await store.close()


def everything(store: Store) -> list[Any]:
    catalog = store.catalog
    return [catalog.nodes(), catalog.services(), catalog.checks(), catalog.node("web-1")]


def check(store: Store, check_id: str) -> CheckEntry:
    return next(one for one in store.catalog.checks() if one.check_id == check_id)


# What a write changes


async def test_a_registration_is_visible_on_return_and_has_one_index() -> None:
    async with opened() as store:
        index = await store.register(ALL)

        (instance,) = store.catalog.instances("web")
        assert instance.node == replace(NODE, create_index=index, modify_index=index)
        assert (instance.service.node, instance.service.tags) == ("web-1", ("b", "a"))
        assert [one.check_id for one in instance.checks] == ["serfHealth", "ping"]
        assert {one.modify_index for one in instance.checks} == {instance.service.create_index}
        assert index == store.index == 2


async def test_the_store_fills_in_the_service_of_a_check() -> None:
    async with opened() as store:
        lying = replace(PING, service_name="other", service_tags=("x",))
        await store.register(replace(ALL, checks=(lying,)))
        assert (check(store, "ping").service_name, check(store, "ping").service_tags) == (
            "web",
            ("b", "a"),
        )

        index = await store.register(Registration(node=NODE, service=replace(WEB, tags=("c",))))
        assert check(store, "ping").service_tags == ("c",)
        assert check(store, "ping").modify_index == index


async def test_an_idempotent_write_changes_no_index_and_wakes_no_query() -> None:
    async with opened() as store:
        index = await store.register(ALL)
        waiting = asyncio.ensure_future(store.watch.outlast(NODES, index, 60))
        for _ in range(3):
            assert await store.register(ALL) == index
            assert await store.deregister(Deregistration(node="nobody")) == index
            assert await store.deregister(Deregistration(node="web-1", check_id="none")) == index
        assert (store.watch.index(NODES), store.watch.waiting) == (index, 1)
        waiting.cancel()


async def test_an_update_keeps_the_create_index_and_the_other_entries() -> None:
    async with opened() as store:
        first = await store.register(ALL)
        critical = replace(ALIVE, status=Status.CRITICAL)
        second = await store.register(replace(ALL, checks=(critical, PING)))

        assert second == first + 1
        changed = check(store, "serfHealth")
        assert (changed.create_index, changed.modify_index) == (first, second)
        assert check(store, "ping").modify_index == first
        assert store.catalog.nodes()[0].modify_index == first


@pytest.mark.parametrize(
    ("write", "text"),
    [
        (Registration(node=replace(NODE, node="")), "Must provide node and address"),
        (Registration(node=replace(NODE, address="")), "Must provide node and address"),
        (Registration(node=replace(NODE, id="x")), "Bad node ID: 'x' is not a UUID"),
        (replace(ALL, service=replace(WEB, service="")), "Must provide service name with ID"),
        (replace(ALL, service=None), 'Missing service registration on node "web-1"'),
        (replace(ALL, checks=(ALIVE, replace(PING, check_id=""))), "Must provide check ID or name"),
        (Deregistration(node=""), "Must provide node"),
    ],
)
async def test_an_invalid_write_changes_nothing(write: Any, text: str) -> None:
    async with opened() as store:
        with pytest.raises(StoreError) as caught:
            await (
                store.deregister(write)
                if isinstance(write, Deregistration)
                else store.register(write)
            )
        assert text in str(caught.value)
        assert everything(store) == [[], {}, [], None]
        assert store.index == 1


async def test_only_the_invalid_write_of_a_batch_is_rolled_back() -> None:
    async with opened() as store:
        bad = replace(ALL, node=replace(NODE, node="bad"), service=None)
        results = await asyncio.gather(
            *(store.register(Registration(node=replace(NODE, node=f"n{i}"))) for i in range(20)),
            store.register(bad),
            *(store.register(Registration(node=replace(NODE, node=f"m{i}"))) for i in range(20)),
            return_exceptions=True,
        )
        assert [one for one in results if isinstance(one, int)] == list(range(2, 42))
        assert isinstance(results[20], StoreError)
        assert {node.node for node in store.catalog.nodes()} == {
            f"{letter}{i}" for letter in "nm" for i in range(20)
        }


async def test_invalid_utf8_is_rejected_without_affecting_other_writes() -> None:
    async with opened() as store:
        results = await asyncio.gather(
            *(
                store.register(Registration(node=replace(NODE, node=name)))
                for name in ("one", "half\ud800", "two")
            ),
            return_exceptions=True,
        )
        assert [str(one) for one in results] == ["2", "the catalog stores text only, in UTF-8", "3"]
        assert store.index == 3


async def test_an_unexpected_error_in_one_write_does_not_affect_the_others(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with opened() as store:
        odd = replace(PING, definition={"x": object()})  # not serializable as JSON
        results = await asyncio.gather(
            store.register(replace(ALL, checks=(odd,))),
            store.register(ALL),
            return_exceptions=True,
        )
        assert [str(one) for one in results] == ["the catalog cannot store this", "2"]
        assert len(store.catalog.checks()) == 2
    assert "TypeError" in caplog.text


async def test_deregistration_cascades_from_nodes_to_services_to_checks() -> None:
    async with opened() as store:
        await store.register(ALL)
        await store.deregister(
            Deregistration(node="WEB-1", service_id="web", check_id="serfHealth")
        )
        assert store.catalog.services() == {}
        assert [one.check_id for one in store.catalog.checks()] == ["serfHealth"]

        await store.register(ALL)
        await store.deregister(Deregistration(node="web-1", check_id="ping"))
        assert [one.check_id for one in store.catalog.checks()] == ["serfHealth"]

        await store.register(ALL)
        await store.deregister(Deregistration(node="web-1"))
        assert everything(store) == [[], {}, [], None]


async def test_node_and_service_names_are_case_insensitive() -> None:
    async with opened() as store:
        await store.register(ALL)
        again = await store.register(replace(ALL, node=replace(NODE, node="WEB-1")))
        assert again == store.index == 2
        assert [node.node for node in store.catalog.nodes()] == ["web-1"]
        assert len(store.catalog.instances("WEB")) == 1
        assert len(store.catalog.service_checks("Web")) == 1
        assert len(store.catalog.node_checks("Web-1")) == 2
        assert store.catalog.check("Web-1", "ping") == check(store, "ping")
        assert store.catalog.check("web-1", "Ping") is None
        assert store.catalog.check("web-2", "ping") is None


async def test_a_known_id_with_a_new_name_renames_the_node() -> None:
    node_id = "aaaaaaaa-0000-0000-0000-000000000001"
    async with opened() as store:
        created = await store.register(replace(ALL, node=replace(NODE, id=node_id)))
        index = await store.register(
            Registration(node=NodeEntry(node="web-2", address="10.0.0.2", id=node_id))
        )
        (node,) = store.catalog.nodes()
        assert (node.node, node.create_index, node.modify_index) == ("web-2", created, index)
        assert store.catalog.services() == {}


async def test_a_registration_can_skip_the_node_update() -> None:
    async with opened() as store:
        await store.register(ALL)
        other = NodeEntry(node="web-1", address="10.9.9.9")
        await store.register(Registration(node=other, service=WEB, keep_node=True))
        assert store.catalog.nodes()[0].address == "10.0.0.1"
        assert store.index == 2


async def test_a_registration_can_keep_the_node_fields_that_it_omits() -> None:
    async with opened() as store:
        full = replace(NODE, meta={"a": "b"}, tagged_addresses={"wan": "1.1.1.1"})
        plain = Registration(node=replace(NODE, address="10.9.9.9"), keep_details=True)
        # The state at commit time decides, not the state when the write was queued.
        await asyncio.gather(store.register(Registration(node=full)), store.register(plain))
        (node,) = store.catalog.nodes()
        assert (node.address, node.meta) == ("10.9.9.9", full.meta)
        assert node.tagged_addresses == full.tagged_addresses


async def test_abandoned_writes_complete_and_excess_writes_are_refused(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(store_module, "MAX_WAITING", 10)
    async with opened() as store:
        tasks = [
            asyncio.ensure_future(
                store.register(Registration(node=replace(NODE, node=f"n{number}")))
            )
            for number in range(12)
        ]
        await asyncio.sleep(0)
        for task in tasks[:5]:
            task.cancel()
        results = await asyncio.gather(*tasks, return_exceptions=True)
        assert [type(one) for one in results[10:]] == [OverloadError] * 2
        assert store.refused == 2
        await store.register(ALL)
        assert len(store.catalog.nodes()) == 11


# Blocking queries


@pytest.mark.parametrize(
    ("write", "woken"),
    [
        (replace(ALL, checks=(replace(ALIVE, output="new"),)), {ANY_STATE, "health", "on-node"}),
        (replace(ALL, checks=(replace(PING, output="x"),)), {ANY_STATE, "health", "on-node", "of"}),
        (replace(ALL, service=replace(WEB, port=81)), {"service", "health", "node"}),
        (
            replace(ALL, service=replace(WEB, tags=())),
            {"service", "health", "node", SERVICES, ANY_STATE, "on-node", "of"},
        ),
        (
            replace(ALL, node=replace(NODE, address="10.0.0.2")),
            {NODES, "node", "service", "health"},
        ),
        (Registration(node=NodeEntry(node="other", address="x")), {NODES}),
        (
            Deregistration(node="web-1"),
            {NODES, "node", "service", "health", SERVICES, ANY_STATE, "on-node", "of"},
        ),
    ],
)
async def test_a_write_wakes_only_queries_whose_answer_changed(write: Any, woken: set[Any]) -> None:
    topics: dict[Any, Topic] = {
        NODES: NODES,
        SERVICES: SERVICES,
        ANY_STATE: ANY_STATE,
        "node": Topic("node", "web-1"),
        "service": Topic("service", "web"),
        "health": Topic("health", "web"),
        "of": Topic("checks-of-service", "web"),
        "on-node": Topic("checks-of-node", "web-1"),
        "foreign": Topic("service", "db"),
    }
    async with opened() as store:
        index = await store.register(ALL)
        waiting = {
            name: asyncio.ensure_future(store.watch.outlast(topic, index, 60))
            for name, topic in topics.items()
        }
        await asyncio.sleep(0)
        if isinstance(write, Deregistration):
            await store.deregister(write)
        else:
            await store.register(write)
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        assert {name for name, task in waiting.items() if task.done()} == woken
        for task in waiting.values():
            task.cancel()
        await asyncio.gather(*waiting.values(), return_exceptions=True)
        assert store.watch.waiting == 0


async def test_a_query_returns_the_current_state_on_timeout() -> None:
    async with opened() as store:
        index = await store.register(ALL)
        assert await store.index_of(NODES, exceeding=index, wait=0.01) == index
        assert await store.index_of(NODES, exceeding=index - 1, wait=60) == index
        assert await store.index_of(NODES) == index


async def test_a_query_for_a_missing_entry_wakes_when_it_is_created() -> None:
    async with opened() as store:
        waiting = asyncio.ensure_future(
            store.index_of(Topic("service", "web"), exceeding=1, wait=60)
        )
        await asyncio.sleep(0)
        await store.register(Registration(node=NODE))
        assert not waiting.done()
        await store.register(ALL)
        assert await waiting == store.index
        assert len(store.catalog.instances("web")) == 1


# Persistence


async def test_entries_and_indexes_survive_a_restart(tmp_path: Path) -> None:
    path = tmp_path / "deep" / "catalog.db"
    async with opened(path) as store:
        await store.register(ALL)
        await store.register(Registration(node=replace(NODE, node="gone")))
        last = await store.deregister(Deregistration(node="gone"))
        before = everything(store)
    assert path.stat().st_mode & 0o777 == 0o600
    async with opened(path) as store:
        assert everything(store) == before
        assert store.index == last
        # A client with an index from before the restart has missed nothing and keeps waiting.
        assert store.watch.index(NODES) == store.watch.index(Topic("service", "web")) == last
        assert await store.register(ALL) == last
        assert await store.register(Registration(node=replace(NODE, node="new"))) == last + 1


def test_an_in_memory_store_writes_no_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def write() -> None:
        async with opened() as store:
            await store.register(ALL)

    monkeypatch.chdir(tmp_path)
    asyncio.run(write())
    assert list(tmp_path.iterdir()) == []


def damage_header(path: Path) -> None:
    path.write_bytes(b"this is no database, and long enough to be sure of it " * 100)


def damage_pages(path: Path) -> None:
    data = path.read_bytes()
    path.write_bytes(data[:4096] + os.urandom(len(data) - 4096))


def cut(path: Path) -> None:
    path.write_bytes(path.read_bytes()[:-5000])


def damage_row(path: Path) -> None:
    with sqlite3.connect(path) as db:
        db.execute("UPDATE nodes SET body = '{}'")
    db.close()


def drop_table(path: Path) -> None:
    with sqlite3.connect(path) as db:
        db.execute("DROP TABLE last")
    db.close()


def orphan(path: Path) -> None:
    with sqlite3.connect(path) as db:
        db.execute("DELETE FROM nodes")
    db.close()


@pytest.mark.parametrize(
    "damage", [orphan, damage_header, damage_pages, cut, damage_row, drop_table]
)
async def test_a_damaged_file_is_refused_with_instructions(tmp_path: Path, damage: Any) -> None:
    path = tmp_path / "catalog.db"
    async with opened(path) as store:
        await store.register(ALL)
    damage(path)
    with pytest.raises(ConfigError, match=r"catalog\.db is damaged: .*Move the file .* away"):
        async with opened(path):
            pass


async def test_a_file_that_is_not_ours_is_left_alone(tmp_path: Path) -> None:
    path = tmp_path / "catalog.db"
    with sqlite3.connect(path) as db:
        db.execute("CREATE TABLE mine (x)")
    db.close()
    before = path.read_bytes()
    with pytest.raises(ConfigError, match="another program's"):
        async with opened(path):
            pass
    assert path.read_bytes() == before


async def test_a_file_of_a_newer_version_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "catalog.db"
    async with opened(path):
        pass
    with sqlite3.connect(path) as db:
        db.execute("PRAGMA user_version = 3")
    db.close()
    with pytest.raises(ConfigError, match=r"newer version of this agent \(3\)"):
        async with opened(path):
            pass


async def test_an_unusable_path_is_named_in_the_error(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(ConfigError, match="cannot be opened"):
        async with opened(tmp_path / "file" / "catalog.db"):
            pass


async def test_a_full_catalog_refuses_writes_and_still_serves_reads(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("agent.store.sqlite.MAX_BYTES", 40 * 4096)
    async with opened(tmp_path / "catalog.db") as store:
        index = await store.register(ALL)
        large = Registration(node=replace(NODE, node="big", meta={"x": "y" * 500_000}))
        small = Registration(node=replace(NODE, node="small"))
        results = await asyncio.gather(
            store.register(small), store.register(large), return_exceptions=True
        )
        assert results[0] == index + 1
        assert "database or disk is full" in str(results[1])
        assert [node.node for node in store.catalog.nodes()] == ["small", "web-1"]
        assert await store.deregister(Deregistration(node="small")) == index + 2


async def test_a_hung_disk_blocks_no_reader_and_pending_writes_are_bounded(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(store_module, "MAX_WAITING", 3)
    release, began = threading.Event(), asyncio.Event()
    loop = asyncio.get_running_loop()
    async with opened() as store:
        await store.register(ALL)
        commit = store.engine.database.commit

        def hang(writes: Any) -> Any:
            loop.call_soon_threadsafe(began.set)
            assert release.wait(10)
            return commit(writes)

        monkeypatch.setattr(store.engine.database, "commit", hang)
        first = asyncio.ensure_future(store.register(Registration(node=replace(NODE, node="n"))))
        await began.wait()
        others = [
            asyncio.ensure_future(store.register(Registration(node=replace(NODE, node=f"n{i}"))))
            for i in range(5)
        ]
        await asyncio.sleep(0)
        assert store.stats()["waiting_writes"] == 3
        # A write is invisible until it is on disk.
        assert [node.node for node in store.catalog.nodes()] == ["web-1"]
        release.set()
        results = await asyncio.gather(first, *others, return_exceptions=True)
        assert [type(one) for one in results] == [int] * 4 + [OverloadError] * 2
        assert store.stats()["refused_writes"] == 2


async def test_an_unexpected_error_fails_its_batch_but_not_later_writes(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async with opened() as store:
        with monkeypatch.context() as broken:
            broken.setattr(store.engine.database, "commit", lambda _writes: 1 // 0)
            with pytest.raises(DiskError, match="could not be written"):
                await store.register(ALL)
        assert await store.register(ALL) == 2
        assert store.stats()["failed_writes"] == 1
    assert "ZeroDivisionError" in caplog.text


async def test_closing_finishes_pending_writes_and_refuses_new_ones() -> None:
    store = Store(None)
    await store.start()
    last = asyncio.ensure_future(store.register(ALL))
    await asyncio.sleep(0)
    await store.close()
    await store.close()
    assert await last == 2
    with pytest.raises(StoreError, match="the catalog is closed"):
        await store.register(ALL)


async def test_closing_times_out_on_a_hung_disk(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("agent.store.store.CLOSE_TIMEOUT", 0.05)
    store = Store(None)
    await store.start()
    hangs = threading.Event()
    monkeypatch.setattr(store.engine.database, "commit", lambda _writes: hangs.wait(60))
    try:
        writes = [asyncio.ensure_future(store.register(ALL)) for _ in range(2)]
        await asyncio.sleep(0)
        await store.close()

        results = await asyncio.gather(*writes, return_exceptions=True)
        assert [str(error) for error in results] == ["the disk of the catalog does not answer"] * 2
        assert "given up writes=2" in caplog.text
    finally:
        hangs.set()
