"""A store whose server no longer leads refuses all requests, including pending ones."""

import asyncio
from contextlib import asynccontextmanager
lazy from collections.abc import AsyncIterator

import pytest

from agent.model.entries import NodeEntry, Registration, ServiceEntry, SuspendedError
from agent.store.store import Store
from agent.store.watch import NODES
from tests.support.agents import eventually

WEB = ServiceEntry(node="a", id="web", service="web")


def node(name: str) -> Registration:
    return Registration(node=NodeEntry(node=name, address="10.0.0.1"))


@asynccontextmanager
async def catalog() -> AsyncIterator[Store]:
    store = Store(None)
    await store.start()
    try:
        yield store
    finally:
        await store.close()


async def test_a_suspended_store_refuses_reads_and_writes_until_it_resumes() -> None:
    async with catalog() as store:
        index = await store.register(node("a"))
        store.suspend("because")
        with pytest.raises(SuspendedError, match="because"):
            await store.register(node("b"))
        with pytest.raises(SuspendedError, match="because"):
            await store.index_of(NODES)
        store.resume()
        assert await store.index_of(NODES) == index
        assert await store.register(node("b")) > index


async def test_no_write_is_acknowledged_after_suspension() -> None:
    async with catalog() as store:
        writes = [asyncio.ensure_future(store.register(node(str(n)))) for n in range(600)]
        await asyncio.sleep(0)  # the first writes are being committed, the others are queued
        store.suspend("because")
        results = await asyncio.gather(*writes, return_exceptions=True)
        assert {type(result) for result in results} == {SuspendedError}
        store.resume()
        assert await store.register(node("new"))


async def test_suspension_ends_blocking_queries_at_once() -> None:
    async with catalog() as store:
        index = await store.register(node("a"))
        waiting = [
            asyncio.ensure_future(store.index_of(NODES, exceeding=index, wait=60)) for _ in range(3)
        ]
        await eventually(lambda: store.watch.waiting == 3)
        store.suspend("because")
        for one in waiting:
            with pytest.raises(SuspendedError, match="because"):
                await one
        assert store.watch.waiting == 0


async def test_an_index_of_another_catalog_is_answered_soon(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("agent.store.store.OTHER_INDEX_WAIT", 0.01)
    async with catalog() as store:
        index = await store.register(node("a"))
        async with asyncio.timeout(10):
            assert await store.index_of(NODES, exceeding=index + 1, wait=60) == index


async def test_an_index_from_before_the_change_of_leader_is_answered_at_once() -> None:
    async with catalog() as store:
        index = await store.register(node("a"))
        await store.register(
            Registration(node=NodeEntry(node="a", address="10.0.0.1"), service=WEB)
        )
        assert await store.index_of(NODES, exceeding=index, wait=0.01) == index
        store.suspend("because")
        store.resume()
        async with asyncio.timeout(10):
            assert await store.index_of(NODES, exceeding=index, wait=60) == store.index
