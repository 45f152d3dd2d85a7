"""Many blocking queries that begin or end at once leave turns of the loop for other work."""

import asyncio
import gc
import socket
import struct
import sys
from contextlib import ExitStack, asynccontextmanager

import pytest

from agent.http.access import OPEN
from agent.http.endpoint import Methods, Reply, Route
from agent.http.gate import Connection
from agent.http.routing import Router
from gossip.errors import GossipError
from gossip.system.waiters import Waiters
from tests.support.agents import eventually, running

pytestmark = [pytest.mark.slow, pytest.mark.both_loops]

COUNT, PER_TURN = 60, 4
QUERY = b"GET /held?index=1 HTTP/1.1\r\nHost: localhost\r\n\r\n"


class Crowd:
    """Clients with one query each. `most` is the most queries that began or ended in one turn."""

    def __init__(self, agent):
        self.agent, self.gate, self.sockets = agent, agent.http.gate, []
        self.waiters = Waiters()
        self.most = self._in_this_turn = 0
        route = Route("/held", Methods.READ, self._hold, OPEN, blocks=True)
        agent.http.dispatcher.router = Router([route])

    async def _hold(self, _call):
        self._count()
        try:
            await self.waiters.wait(None)
        finally:
            self._count()
        return Reply(text="ended")

    def _count(self):
        if not self._in_this_turn:
            asyncio.get_running_loop().call_soon(setattr, self, "_in_this_turn", 0)
        self._in_this_turn += 1
        self.most = max(self.most, self._in_this_turn)

    def send(self, data=QUERY):
        for one in self.sockets:
            one.sendall(data)

    async def holds(self, count):
        await eventually(lambda: self.gate.blocked == count)


@asynccontextmanager
async def crowd_of(count):
    with ExitStack() as stack:
        async with running() as agent:
            crowd = Crowd(agent)
            for _ in range(count):
                one = stack.enter_context(socket.create_connection(("127.0.0.1", agent.port)))
                one.sendall(QUERY)
                crowd.sockets.append(one)
            await crowd.holds(count)
            crowd.most = 0
            yield crowd


@pytest.fixture(autouse=True)
def small_turns(monkeypatch):
    for module in ("gossip.system.waiters", "agent.http.crowds"):
        monkeypatch.setattr(f"{module}.WAKES_PER_TURN", PER_TURN)


@pytest.mark.parametrize("how", ["wake", "fail", "close", "reset", "stop"])
async def test_queries_end_a_few_at_a_time(how):
    async with crowd_of(COUNT) as crowd:
        if how == "wake":
            crowd.waiters.wake(None)
        elif how == "fail":
            crowd.waiters.fail_all(lambda: GossipError("no leader"))
            crowd.waiters.wake(None)  # does not undo the failure
        elif how == "stop":
            await crowd.agent.http.close()
        else:
            for one in crowd.sockets:
                if how == "reset":
                    one.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                one.close()
        await crowd.holds(0)
        assert 0 < crowd.most <= 2 * PER_TURN
        if status := {"wake": b"200", "fail": b"500"}.get(how):
            assert {one.recv(4096)[9:12] for one in crowd.sockets} == {status}


async def test_queries_begin_a_few_at_a_time():
    async with crowd_of(COUNT) as crowd:
        crowd.waiters.wake(None)
        await crowd.holds(0)
        crowd.send(QUERY[:10])
        await asyncio.sleep(0)
        crowd.send(QUERY[10:])  # for most connections, while the first part waits for its turn
        await crowd.holds(COUNT)
        assert 0 < crowd.most <= 2 * PER_TURN


@pytest.mark.virtual_time
async def test_waits_time_out_a_few_at_a_time():
    waiters, deadline = Waiters(), asyncio.get_running_loop().time() + 60
    waits = [asyncio.create_task(waiters.wait(None, deadline)) for _ in range(COUNT)]
    await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
    assert len(waiters) > COUNT / 2
    assert await asyncio.gather(*waits) == [False] * COUNT


async def test_a_connection_that_closes_during_its_query_is_freed():
    async with crowd_of(1) as crowd:
        crowd.sockets[0].close()
        await crowd.holds(0)

        def is_freed():
            gc.collect()
            kept = [one for one in gc.get_objects() if type(one) is Connection]
            return crowd.gate not in [part for one in kept for part in gc.get_referents(one)]

        # Its handler may need more turns of the loop. A forgotten idle timer would hold it for 75 s.
        await eventually(is_freed)


@pytest.mark.skipif(not gc.get_threshold()[2], reason="this Python collects in small steps")
async def test_a_crowd_puts_off_full_collections_until_memory_grows(monkeypatch):
    monkeypatch.setattr("agent.http.crowds.CROWD", 4)
    usual = gc.get_threshold()
    async with crowd_of(4):
        gc.collect(1)
        assert gc.get_threshold()[2] > 1_000_000
        blocks = sys.getallocatedblocks()
        monkeypatch.setattr(sys, "getallocatedblocks", lambda: 2 * blocks)
        gc.collect(1)
        assert gc.get_threshold() == usual
        gc.collect()
        assert gc.get_threshold()[2] > 1_000_000
    assert gc.get_threshold() == usual
