"""Plain handlers on real threads: whatever they do, the member goes on."""

import asyncio
import queue
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

import gossip
from gossip import Config, QueryReceived, QueryState, SyncCluster
from gossip.calls import answering, asking
from gossip.calls.running import CURRENT_RUN
from simulations.local.wait import eventually
from tests.support.driver import address
from tests.support.port_ranges import take_range

pytestmark = [pytest.mark.slow, pytest.mark.both_loops]


def member(name, **options):
    return SyncCluster(Config.lan(name, bind="127.0.0.1", port=0, suspicion_mult=60), **options)


@pytest.fixture
def pair():
    with member("a", handler_threads=1) as a, member("b", handler_threads=1) as b:
        a.join([address(b)])
        b.join([address(a)])
        yield a, b


@pytest.mark.parametrize(
    "error", [StopIteration, SystemExit, KeyboardInterrupt, GeneratorExit, asyncio.CancelledError]
)
def test_whatever_a_handler_raises_fails_only_that_run(pair, error):
    a, b = pair

    def fail(_):
        raise error

    b.on_query("fail", fail)
    b.on_event("fail", fail)
    b.on_query("ping", lambda _: b"pong")

    with pytest.raises(gossip.HandlerFailedError):
        a.ask("b", "fail", timeout=60)
    assert a.deliver("fail", timeout=60, handled=True).members["b"].state == "failed"
    assert a.ask(a.member("b"), "ping", timeout=60) == b"pong"


async def exit_in_a_task(_):
    async def work():
        sys.exit("no space left")

    await asyncio.gather(work())


async def exit_as_a_generator(_):
    raise GeneratorExit


@pytest.mark.parametrize("handler", [exit_in_a_task, exit_as_a_generator])
def test_a_coroutine_that_exits_fails_only_that_run(pair, handler):
    a, b = pair
    b.on_event("fail", handler)

    for _ in range(2):
        assert a.deliver("fail", timeout=30, handled=True).members["b"].state == "failed"


def test_handlers_that_hold_all_threads_can_call_each_other(pair):
    a, b = pair
    both = threading.Barrier(2, timeout=60)

    def put(me, other, _query):
        both.wait()
        return me.ask(other, "copy", timeout=60)

    for me, other in ((a, "b"), (b, "a")):
        me.on_query("put", partial(put, me, other))
        me.on_query("copy", lambda _: b"ok")

    with ThreadPoolExecutor(16) as callers:
        answers = callers.map(lambda name: a.ask(name, "put", timeout=60), "ab" * 8)

    assert list(answers) == [b"ok"] * 16


def test_a_deeply_nested_call_never_waits_for_a_thread(pair):
    a, _ = pair

    def descend(_query):
        try:
            return b"." + a.ask("a", "descend", timeout=60)
        except gossip.BusyError:
            return b"busy"

    a.on_query("descend", descend)

    assert a.ask("a", "descend", timeout=60) == b"...busy"


def test_coroutine_callers_do_not_count_towards_the_threads(pair):
    a, b = pair
    b.on_query("read", lambda _: b".")

    async def hop(me, other, query):
        if query.payload:
            return await me.ask(other, "hop", query.payload[1:], timeout=60)
        return b"".join(await asyncio.gather(*(me.ask("b", "read", timeout=60) for _ in range(10))))

    a.call(lambda me: me.on_query("hop", partial(hop, me, "b")))
    b.call(lambda me: me.on_query("hop", partial(hop, me, "a")))

    assert a.ask("a", "hop", b"....", timeout=60) == b"." * 10


def test_calls_that_wait_for_a_thread_leave_slots_for_its_holder(pair, monkeypatch):
    monkeypatch.setattr(asking, "MAX_SENT", 1)
    a, b = pair
    holds, is_queued = threading.Event(), threading.Event()

    def put(_query):
        holds.set()
        is_queued.wait(60)
        return a.ask("b", "copy", timeout=20)

    async def relay(me, _query):
        return await me.ask("b", "copy", timeout=60)

    b.on_query("put", put)
    b.on_query("copy", lambda _: b"ok")
    a.call(lambda me: me.on_query("relay", partial(relay, me)))
    with ThreadPoolExecutor(2) as callers:
        first = callers.submit(b.ask, "b", "put", timeout=60)
        holds.wait(60)
        second = callers.submit(a.ask, "a", "relay", timeout=60)
        asyncio.run(eventually(lambda: b.stats().get("asks_received") == "2", within=30))
        is_queued.set()

    assert first.result() == second.result() == b"ok"


def test_a_handler_that_outlasts_its_call_does_not_wait_for_its_own_thread(pair):
    a, _ = pair
    is_late, answers = threading.Event(), queue.Queue()

    def slow(_query):
        is_late.wait(60)
        answers.put(a.ask("a", "copy", timeout=10))

    a.on_query("slow", slow)
    a.on_query("copy", lambda _: b"ok")
    with pytest.raises(TimeoutError):
        a.ask("a", "slow", timeout=0.3)
    asyncio.run(eventually(lambda: a.stats().get("handlers_timed_out") == "1", within=30))
    is_late.set()

    assert answers.get(timeout=15) == b"ok"


def test_a_coroutine_that_calls_from_a_thread_counts_towards_the_threads(pair):
    a, _ = pair

    async def relay(_query):
        return await asyncio.to_thread(a.ask, "a", "level", timeout=60)

    a.on_query("relay", relay)
    a.on_query("level", lambda _: b"%d" % CURRENT_RUN.get().thread_depth)

    assert a.ask("a", "relay", timeout=60) == b"1"


def test_the_number_of_threads_is_a_setting():
    together = threading.Barrier(12, timeout=60)
    with member("a", handler_threads=12) as a, ThreadPoolExecutor(12) as callers:
        a.on_query("meet", lambda _: bytes([together.wait()]))

        assert len(set(callers.map(lambda _: a.ask("a", "meet", timeout=60), range(12)))) == 12


async def test_a_call_that_got_no_thread_before_the_close_did_not_run(pair, monkeypatch):
    monkeypatch.setattr(answering, "DRAIN_TIMEOUT", 0)
    a, b = pair
    gate = threading.Event()
    b.on_query("hang", lambda _: gate.wait(60))
    calls = (asyncio.to_thread(a.ask, "b", "hang", timeout=60) for _ in range(2))
    errors = asyncio.gather(*calls, return_exceptions=True)
    await eventually(lambda: b.stats().get("asks_received") == "2", within=30)

    b.close()
    gate.set()

    assert set(map(type, await errors)) == {gossip.AnswerLostError, gossip.MemberUnavailableError}


def test_a_sync_cluster_responds_and_gives_outcomes(pair):
    a, b = pair
    b.on_query("load", lambda _: 1 / 0)
    queries = a.subscribe(kinds=(QueryReceived,))
    with ThreadPoolExecutor(1) as thread:
        asked = thread.submit(a.query, "load", outcomes=True, timeout=5)
        a.respond(queries.get(60), b"low")

    assert asked.result() == [gossip.QueryAnswer("a", b"low")]
    assert asked.result().outcomes["b"].state is QueryState.FAILED
    assert a.call(lambda c: c.state_of("b")) is a.state_of("b")


AFTER_MAIN = """
import atexit, threading
from gossip import Config, SyncCluster

a = SyncCluster(Config.lan("a", bind="127.0.0.1", port=0), exit_timeout=0.2)
a.on_query("ping", lambda _: b"pong")
a.on_query("hang", lambda _: threading.Event().wait())
a.on_event("flush", lambda _: None)
a.start()

def use():
    print(a.ask("a", "ping", timeout=60), a.deliver("flush", timeout=60, handled=True).complete)

def serve():
    threading.main_thread().join()
    print(a.join([f"localhost:{a.local_address[1]}"]))
    try:
        a.ask("a", "hang", timeout=0.2)
    except TimeoutError:
        use()

atexit.register(use)
threading.Thread(target=serve).start()
"""


def test_handlers_outlive_the_main_thread_and_hold_up_the_exit_only_to_its_limit():
    done = subprocess.run(
        [sys.executable, "-c", AFTER_MAIN], capture_output=True, text=True, timeout=100, check=True
    )

    assert done.stdout.splitlines() == ["1", "b'pong' True", "b'pong' True"], done.stderr
    assert "Traceback" not in done.stderr


FORKS = """
import multiprocessing, os, sys, threading
from gossip import Config, MemberLeft, SyncCluster, Workers

fork = multiprocessing.get_context("fork")
ports = range(int(sys.argv[1]), int(sys.argv[1]) + 2)
runs, go = fork.Event(), fork.Event()

def worker(name):
    cluster = SyncCluster(Config.lan(name, bind="127.0.0.1"), workers=Workers(ports))
    cluster.on_query("name", lambda _: name.encode())
    cluster.start()
    return cluster

def child():
    runs.set()
    go.wait()
    cluster = worker("child")
    def serve():
        threading.main_thread().join()
        print(cluster.ask("child", "name", timeout=60), flush=True)
    threading.Thread(target=serve).start()

first = worker("first")
process = fork.Process(target=child)
process.start()
runs.wait()
first.close()
second = worker("second")
print("port is free:", second.config.port == ports[0], flush=True)
leaves = second.subscribe(kinds=(MemberLeft,))
go.set()
print(leaves.get(60).member.name, "left")
"""


def test_a_forked_child_keeps_no_port_and_leaves_after_its_last_thread(ports):
    command = [sys.executable, "-c", FORKS, str(take_range(ports, 2)[0])]

    done = subprocess.run(command, capture_output=True, text=True, timeout=100, check=False)

    assert done.stdout.splitlines() == ["port is free: True", "b'child'", "child left"], done.stderr
