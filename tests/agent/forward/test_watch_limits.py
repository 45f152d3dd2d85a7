"""Blocking queries at their limits leave room for all other requests."""

import asyncio
from contextlib import asynccontextmanager
lazy from collections.abc import AsyncIterator

import pytest

from agent.http.gate import GateLimits
from gossip.system.waiters import Waiters
from tests.support.agents import TestAgent, eventually, running
from tests.support.forwarding import join, join_wan, server

pytestmark = [pytest.mark.slow, pytest.mark.both_loops]


@asynccontextmanager
async def watching(agent: TestAgent, count: int, *holders: TestAgent) -> AsyncIterator[str]:
    """Add watches until one is refused, and yield the refusal. Each waits at the last holder."""
    dc = (holders or (agent,))[-1].agent.config.datacenter
    gate = holders[-1].listener.gate if holders else agent.http.gate
    index = (await agent.get(f"/v1/kv/x?dc={dc}")).index
    writers, refusal = [], b""
    try:
        while not refusal and len(writers) < count:
            held = gate.blocked
            reader, writer = await asyncio.open_connection("127.0.0.1", agent.port)
            writers.append(writer)
            request = f"GET /v1/kv/x?index={index}&dc={dc} HTTP/1.1\r\nHost: localhost\r\n\r\n"
            writer.write(request.encode())
            answer = asyncio.ensure_future(reader.read(4096))
            await eventually(lambda held=held, answer=answer: gate.blocked > held or answer.done())
            refusal = b"" if answer.cancel() else answer.result()
        yield refusal.decode()
    finally:
        for writer in writers:
            writer.close()


async def assert_serves(agent: TestAgent, dc: str = "dc1") -> None:
    assert (await agent.put(f"/v1/kv/other?dc={dc}", b"1")).status == 200
    assert (await agent.get(f"/v1/kv/other?dc={dc}")).status == 200


@pytest.mark.parametrize("forwarded", [False, True])
async def test_a_server_without_files_for_watches_serves_other_requests(
    forwarded: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running("web") as web, server("one", "dc1", bootstrap=True) as one:
        monkeypatch.setattr("agent.process.file_limit._file_limit", lambda: 64)
        async with server("two", "dc2", bootstrap=True) as two:
            await join(web, one)
            await join_wan(two, one)
            held = watching(web, 100, one, two) if forwarded else watching(two, 100)
            async with held as refusal:
                assert refusal.startswith("HTTP/1.1 429")
                assert "limit of 64 open files leaves 24" in refusal
                assert "ulimit -n" in refusal
                assert two.http.gate.blocked + two.listener.gate.blocked == 24
                await assert_serves(web, "dc2")
                await assert_serves(two, "dc2")


async def test_watches_do_not_use_up_the_connections_to_servers(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("agent.forward.post.MAX_CONNECTIONS", 4)
    limits = GateLimits(per_client=6, total=6)
    async with server("one", "dc1", bootstrap=True) as one, running("web", limits=limits) as web:
        await join(web, one)
        free = web.agent.spare_files.free
        async with watching(web, 10, one) as refusal:
            assert "may hold 6. Raise limits.http_max_conns_per_client" in refusal
            assert one.listener.gate.blocked == 6
            await assert_serves(web)
        await eventually(lambda: web.agent.spare_files.free == free)


async def test_an_idle_watcher_makes_room_for_a_new_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("agent.http.watchers.REST", 0)
    limits = GateLimits(per_client=2)
    async with server("one", "dc1", bootstrap=True, limits=limits) as one, watching(one, 2):
        await one.put("/v1/kv/x", b"1")
        await eventually(lambda: len(one.agent.spare_files.resting) == 2)
        async with watching(one, 2) as refusal:
            assert (refusal, one.http.gate.blocked) == ("", 2)


async def test_other_work_runs_while_many_watches_wake() -> None:
    waiters, woken = Waiters[int](), []

    async def wait(number: int) -> None:
        await waiters.wait(number % 2)
        woken.append(number)

    tasks = asyncio.gather(*map(wait, range(1000)))
    await eventually(lambda: len(waiters) == 1000)
    waiters.wake(0)
    waiters.wake(1)
    await asyncio.sleep(0)
    assert 0 < len(woken) < 100
    await tasks
