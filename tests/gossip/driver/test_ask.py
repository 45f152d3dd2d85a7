"""Calls to one member on real sockets and threads."""

import asyncio
import gc
import os
import threading
import weakref

import pytest

from gossip import AskTimeoutError, Config, NoHandlerError, SyncCluster
from gossip.calls.queries import HANDLER_THREADS
from simulations.local.wait import eventually
from tests.support.driver import address, pool


async def test_large_calls_take_turns_with_the_rest_of_the_loop(start_node):
    one, two = await pool(start_node, 2, keys=(bytes(16),), label="east", suspicion_mult=60)
    payloads, rounds, started = [os.urandom(1 << 20) for _ in range(6)], 0, []

    async def echo(query):
        started.append(rounds)
        return query.payload

    two.on_query("echo", echo)
    calls = asyncio.gather(*(one.ask("n1", "echo", data, timeout=60) for data in payloads))
    while not calls.done():
        rounds += 1
        await asyncio.sleep(0)

    assert await calls == payloads
    assert len(set(started)) == len(payloads)


async def test_calls_that_time_out_behind_blocked_threads_are_released(start_node):
    one, gate, runs = await start_node("one"), threading.Event(), []

    class Handler:
        def __call__(self, _query):
            runs.append(gate.wait(60))

    one.on_query("block", Handler())
    blocked = asyncio.gather(*(one.ask("one", "block", timeout=60) for _ in range(HANDLER_THREADS)))
    await asyncio.sleep(0)
    waiting = Handler()
    one.on_query("wait", waiting)
    with pytest.raises(AskTimeoutError):
        await one.ask("one", "wait", timeout=0.05)
    one.on_query("wait", print)
    reference, waiting = weakref.ref(waiting), None

    def is_released():
        gc.collect()
        return reference() is None

    try:
        await eventually(is_released, within=20)
    finally:
        gate.set()

    await blocked
    assert runs == [True] * HANDLER_THREADS


def test_a_handler_of_a_sync_cluster_can_call_back():
    one, two = (SyncCluster(Config.lan(name, bind="127.0.0.1", port=0)) for name in ("one", "two"))
    with one, two:
        one.on_query("name", lambda _: b"one")
        two.on_query("greet", lambda query: query.payload + two.ask(query.source, "name"))
        one.join([address(two)])
        two.join([address(one)])

        assert one.ask("two", "greet", b"hello ", timeout=60) == b"hello one"
        with pytest.raises(NoHandlerError):
            one.ask("two", "name", timeout=60)
