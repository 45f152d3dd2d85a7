"""Locks among real processes: the holder is killed or paused, or the server is killed."""

import asyncio
import base64
import contextlib
import itertools
import json
import sys
import time
from typing import Any
lazy from collections.abc import AsyncIterator
lazy from pathlib import Path

import pytest

from simulations.cluster import LocalAgent, LocalCluster
from simulations.local.agent import FAILED
from simulations.local.process import Process
from simulations.local.wait import eventually
from tests.support.clients import SETTINGS, settings

pytestmark = pytest.mark.slow

LOCK_DELAY = 1
WORKER = f"""
import consul

client = consul.Consul(consistency="consistent")
session = client.session.create(lock_delay={LOCK_DELAY})  # no TTL: only gossip can end it
print("waiting")
index = None
while not client.kv.put("lock", "", acquire=session):
    index, _ = client.kv.get("lock", index=index, wait="50ms")
index, entry = client.kv.get("lock")
print("acquired")
while entry.get("Session") == session:
    index, entry = client.kv.get("lock", index=index)
print("lost")
"""


@pytest.fixture
async def agents(tmp_path: Path) -> AsyncIterator[list[LocalAgent]]:
    """A server and two clients, all healthy in the catalog."""
    config = f"-config-file={settings(tmp_path, 'shared', SETTINGS)}"
    async with LocalCluster(0, servers=1, arguments=[config]) as dc:
        agents = [dc.add("-bootstrap"), dc.add(), dc.add()]
        await dc.start()
        await dc.join()
        await healthy(agents)
        yield agents


async def get(agent: LocalAgent, path: str) -> Any:
    return (await agent.call("GET", f"/v1/{path}")).json()


async def put(agent: LocalAgent, path: str, body: str = "") -> Any:
    return (await agent.call("PUT", f"/v1/{path}", body.encode())).json()


async def healthy(agents: list[LocalAgent]) -> None:
    async def passing() -> bool:
        return {len(await get(agent, "health/state/passing")) for agent in agents} == {len(agents)}

    await eventually(passing, within=30, what="every agent sees every node healthy")


def worker(agent: LocalAgent) -> Process:
    argv, environment = [sys.executable, "-u", "-c", WORKER], {"CONSUL_HTTP_ADDR": agent.url}
    return Process("worker", argv, log=agent.folder / "worker", environment=environment)


async def prints(process: Process, line: str) -> None:
    await eventually(lambda: process.tail().endswith(line), within=20, what=process.tail)


async def takeover(server: LocalAgent, failed: LocalAgent, successor: Process, old: Any) -> Any:
    """Check that the lock moves only after detection plus lock delay; return the new entry."""
    alive_at = []

    async def detected() -> bool:
        asked_at = time.monotonic()
        entries = await get(server, "kv/lock")
        if (await server.members())[failed.name] == FAILED:
            return True
        assert entries == [old]
        alive_at.append(asked_at)
        return False

    await eventually(detected, within=20, what=f"{failed.name} has failed")
    await prints(successor, "acquired")
    assert time.monotonic() - alive_at[-1] >= LOCK_DELAY
    (new,) = await get(server, "kv/lock")
    assert new["LockIndex"] == old["LockIndex"] + 1
    return new


async def test_a_killed_holder_is_replaced_and_its_late_write_is_refused(
    agents: list[LocalAgent],
) -> None:
    server, one, two = agents
    async with worker(one) as first:
        await prints(first, "acquired")
        (old,) = await get(one, "kv/lock")
        async with worker(two) as second:
            await prints(second, "waiting")
            await asyncio.gather(first.kill(), one.process.kill())
            new = await takeover(server, one, second, old)

    assert await put(server, f"kv/lock?cas={old['ModifyIndex']}", "late") is False
    assert await put(two, f"kv/lock?cas={new['ModifyIndex']}", "current") is True


async def test_a_paused_holder_learns_that_it_lost_the_lock(agents: list[LocalAgent]) -> None:
    server, one, two = agents
    async with worker(one) as first:
        await prints(first, "acquired")
        (old,) = await get(one, "kv/lock")
        async with worker(two) as second:
            await prints(second, "waiting")
            first.pause()
            one.process.pause()
            new = await takeover(server, one, second, old)
        first.resume()
        one.process.resume()
        assert await get(one, "kv/lock") == [new]
        await prints(first, "lost")

    await healthy(agents)  # the node recovers, but its session must not
    assert (await one.call("PUT", f"/v1/session/renew/{old['Session']}", check=False)).status == 404
    assert await put(one, f"kv/lock?cas={old['ModifyIndex']}", "late") is False
    assert await put(one, f"kv/lock?release={old['Session']}") is False


async def test_acknowledged_keys_sessions_and_locks_survive_a_killed_server() -> None:
    sessions: set[str] = set()
    keys: set[tuple[str, str, str | None]] = set()
    numbers = itertools.count()

    async def write() -> None:
        with contextlib.suppress(OSError):
            for number in numbers:
                session = (await put(server, "session/create", json.dumps({"TTL": "1h"})))["ID"]
                sessions.add(session)
                assert await put(server, f"kv/key-{number}", session)
                keys.add((f"key-{number}", session, None))
                assert await put(server, f"kv/lock-{number}?acquire={session}", "held")
                keys.add((f"lock-{number}", "held", session))

    async with LocalCluster(0, servers=1) as dc:
        server = dc.add("-bootstrap")
        await dc.start()
        await healthy([server])
        async with asyncio.TaskGroup() as group:
            writers = [group.create_task(write()) for _ in range(8)]
            await eventually(lambda: len(keys) > 300, within=30, what="300 acknowledged writes")
            assert not any(writer.done() for writer in writers)
            await server.process.kill()
        await server.restart()
        await healthy([server])

        assert sessions <= {session["ID"] for session in await get(server, "session/list")}
        assert keys <= {
            (entry["Key"], base64.b64decode(entry["Value"]).decode(), entry.get("Session"))
            for entry in await get(server, "kv/?recurse")
        }
