"""Ownership of node names: IDs identify nodes, and names are unique in any letter case."""

import sqlite3
from contextlib import asynccontextmanager, closing
from dataclasses import replace
from typing import Any
lazy from collections.abc import AsyncIterator
lazy from pathlib import Path

import pytest

from agent.model.entries import (
    SERF_CHECK,
    CheckEntry,
    Deregistration,
    NameTakenError,
    NodeEntry,
    Registration,
    ServiceEntry,
    Status,
)
from agent.store.store import Store

A, B, C = (f"aaaaaaaa-0000-0000-0000-00000000000{letter}" for letter in "abc")
DB = ServiceEntry(node="", id="db", service="db")
HOLDER = NodeEntry(node="web1", address="10.0.0.1", id=A)
NEWCOMER = NodeEntry(node="WEB1", address="10.0.0.2", id=B)
RESERVED = f"Node name WEB1 is reserved by node {A} with name web1 (10.0.0.1)"


def serf(status: Status) -> CheckEntry:
    return CheckEntry(node="", check_id=SERF_CHECK, name="Serf Health Status", status=status)


@asynccontextmanager
async def held(
    status: Status | None = Status.PASSING, node: NodeEntry = HOLDER
) -> AsyncIterator[Store]:
    """A catalog in which a node has a service, and its serfHealth check if it is an agent's."""
    store = Store(None)
    await store.start()
    try:
        checks = () if status is None else (serf(status),)
        await store.register(Registration(node=node, service=DB, checks=checks))
        yield store
    finally:
        await store.close()


def shown(store: Store) -> list[tuple[str, str, str, list[str]]]:
    """Each node with the services on it."""
    found = []
    for node in store.catalog.nodes():
        known = store.catalog.node(node.node)
        assert known is not None
        found.append((node.node, node.id, node.address, list(known.services)))
    return found


@pytest.mark.parametrize("status", [Status.PASSING, Status.WARNING, Status.UNKNOWN])
@pytest.mark.parametrize("write", [{}, {"service": DB}, {"service": DB, "keep_node": True}])
async def test_the_name_of_a_live_node_is_refused_to_another(status: Status, write: Any) -> None:
    async with held(status) as store:
        index = store.index
        with pytest.raises(NameTakenError) as caught:
            await store.register(Registration(node=NEWCOMER, **write))
        assert str(caught.value) == (
            f'failed inserting node: Error while renaming Node ID: "{B}": {RESERVED}'
        )
        assert shown(store) == [("web1", A, "10.0.0.1", ["db"])]
        assert store.index == index


async def test_a_node_is_not_renamed_to_the_name_of_another() -> None:
    async with held() as store:
        await store.register(Registration(node=replace(NEWCOMER, node="other")))
        with pytest.raises(NameTakenError) as caught:
            await store.register(Registration(node=NEWCOMER))
        assert str(caught.value) == (
            f'failed inserting node: Error while renaming Node ID: "{B}" (10.0.0.2): {RESERVED}'
        )
        assert [row[0] for row in shown(store)] == ["other", "web1"]


async def test_taking_the_name_of_a_failed_node_removes_its_services() -> None:
    async with held(Status.CRITICAL) as store:
        await store.register(Registration(node=NEWCOMER))
        assert shown(store) == [("WEB1", B, "10.0.0.2", [])]
        assert store.catalog.node_checks("web1") == []


async def test_a_registration_that_keeps_the_node_does_not_replace_a_failed_one() -> None:
    async with held(Status.CRITICAL) as store:
        with pytest.raises(NameTakenError):
            await store.register(Registration(node=NEWCOMER, service=DB, keep_node=True))
        assert shown(store) == [("web1", A, "10.0.0.1", ["db"])]


async def test_an_external_node_may_change_its_id_and_keeps_its_services() -> None:
    async with held(None) as store:
        await store.register(Registration(node=NEWCOMER))
        assert shown(store) == [("WEB1", B, "10.0.0.2", ["db"])]


async def test_a_node_without_an_id_may_get_one() -> None:
    async with held(node=replace(HOLDER, id="")) as store:
        await store.register(Registration(node=NEWCOMER))
        assert shown(store) == [("WEB1", B, "10.0.0.2", ["db"])]


async def test_a_node_without_an_id_is_not_replaced_by_one_that_is_renamed() -> None:
    async with held(node=replace(HOLDER, id="")) as store:
        await store.register(Registration(node=replace(NEWCOMER, node="other")))
        with pytest.raises(NameTakenError, match="reserved by node  with name web1"):
            await store.register(Registration(node=NEWCOMER))


async def test_a_registration_without_an_id_keeps_the_stored_id() -> None:
    async with held() as store:
        await store.register(Registration(node=replace(HOLDER, id="", address="10.0.0.3")))
        assert shown(store) == [("web1", A, "10.0.0.3", ["db"])]
        with pytest.raises(NameTakenError):
            await store.register(Registration(node=NEWCOMER))


async def test_a_node_renamed_to_another_letter_case_keeps_its_services() -> None:
    async with held() as store:
        again = Registration(node=replace(HOLDER, node="Web1", id=A.upper()))
        index = await store.register(again)
        assert shown(store) == [("Web1", A.upper(), "10.0.0.1", ["db"])]
        assert {check.node for check in store.catalog.node_checks("web1")} == {"Web1"}
        assert store.catalog.instances("db")[0].service.node == "Web1"
        assert await store.register(again) == index


@pytest.mark.parametrize("ids", [(A, A.upper()), (A.upper(), A), (A.upper(), A.upper())])
async def test_ids_are_case_insensitive(ids: tuple[str, str]) -> None:
    before, after = ids
    async with held(node=replace(HOLDER, id=before)) as store:
        await store.register(Registration(node=replace(HOLDER, node="renamed", id=after)))
        assert [row[:2] for row in shown(store)] == [("renamed", after)]


@pytest.mark.parametrize("part", [{}, {"service_id": "db"}, {"check_id": SERF_CHECK}])
async def test_deregistration_does_not_remove_another_nodes_entries(part: Any) -> None:
    async with held() as store:
        before = store.index
        await store.deregister(Deregistration(node="WEB1", node_id=B, **part))
        assert store.index == before
        await store.deregister(Deregistration(node="WEB1", node_id=A, **part))
        assert store.index == before + 1


async def test_a_node_without_an_id_can_be_deregistered_with_any_id() -> None:
    async with held(node=replace(HOLDER, id="")) as store:
        await store.deregister(Deregistration(node="web1", node_id=B))
        assert shown(store) == []


async def test_a_file_with_duplicate_or_missing_ids_opens_and_accepts_writes(
    tmp_path: Path,
) -> None:
    """The schema allows such IDs, so files of released versions may contain them."""
    path = tmp_path / "catalog.db"
    store = Store(path)
    await store.start()
    for name in ("a", "b", "c"):
        await store.register(Registration(node=NodeEntry(node=name, address="x")))
    await store.close()
    with closing(sqlite3.connect(path)) as db, db:
        for name in ("a", "b"):
            db.execute("UPDATE nodes SET id = ? WHERE node = ?", (A, name))
            db.execute(
                "UPDATE nodes SET body = json_set(body, '$.id', ?) WHERE node = ?", (A, name)
            )
    store = Store(path)
    await store.start()
    try:
        assert [(row[0], row[1]) for row in shown(store)] == [("a", A), ("b", A), ("c", "")]
        await store.register(Registration(node=NodeEntry(node="b", address="y", id=A)))
        await store.register(Registration(node=NodeEntry(node="C", address="y", id=C)))
        assert ("C", C, "y", []) in shown(store)
        assert ("b", A, "y", []) in shown(store)
    finally:
        await store.close()
