"""Real signals in programs that embed the library. Each program runs in a process of its own."""

import subprocess
import sys
from importlib.util import find_spec
from textwrap import dedent

import pytest

from gossip import Config, MemberStatus, SyncCluster, UserEvent
from tests.support.prerequisites import missing

PRELUDE = """
import asyncio, contextlib, faulthandler, functools, random, signal, sys, threading, time
from gossip import Cluster, Config, GossipError, SyncCluster

faulthandler.dump_traceback_later(60, exit=True)
SEEDS = sys.argv[1:]
rng = random.Random(1)

def config(name="app"):
    return Config.lan(name, bind="127.0.0.1", port=0, leave_propagate_delay=0)

def alarm(handler, within):
    signal.signal(signal.SIGALRM, handler)
    signal.setitimer(signal.ITIMER_REAL, rng.uniform(1e-5, within))
"""


def run(text, peer=None, first="", status=0):
    """Return what a program prints. `first` comes before its imports."""
    seeds = [] if peer is None else ["{}:{}".format(*peer.local_address)]
    command = [sys.executable, "-c", first + PRELUDE + dedent(text), *seeds]
    done = subprocess.run(command, capture_output=True, text=True, timeout=90, check=False)
    assert done.returncode == status, done.stderr
    assert "never" not in done.stderr  # "was never awaited", or "was never retrieved"
    return done.stdout.split()


@pytest.fixture
def peer():
    with SyncCluster(Config.lan("peer", bind="127.0.0.1", port=0)) as cluster:
        yield cluster


def final_status(peer):
    events = peer.subscribe()
    while (status := peer.member("app").status) not in {MemberStatus.LEFT, MemberStatus.FAILED}:
        events.get(timeout=60)
    return status


REENTRY = """
handled = 0

def report(number, frame):
    global handled
    cluster.stats()
    handled += 1
    if handled < 500:
        alarm(report, 0.0005)

with SyncCluster(config()) as cluster:
    alarm(report, 0.0005)
    while handled < 500:
        cluster.local_member()
print(handled)
"""


def test_a_signal_handler_may_call_during_another_call():
    assert run(REENTRY) == ["500"]


def test_a_signal_handler_may_close_at_random_moments_of_a_life():
    program = """
    def close(number, frame):
        cluster.close()
        closed.append(cluster.closed)

    for _ in range(100):
        cluster, closed = SyncCluster(config()), []
        alarm(close, 0.01)
        with contextlib.suppress(GossipError), cluster:
            for _ in range(5):
                cluster.members()
        while not closed:
            time.sleep(0.001)
        assert closed == [True]
    """
    run(program)


def test_a_signal_handler_may_close_before_each_line_of_a_life():
    """Chance hardly hits the few lines in which Python's own classes hold a lock."""
    program = """
    def trace(frame, kind, _argument):
        global lines
        if kind == "line":
            lines += 1
            if lines == moment:
                signal.raise_signal(signal.SIGTERM)
        return trace

    signal.signal(signal.SIGTERM, lambda *_: cluster.close())
    lines = moment = 0
    while lines >= moment:
        cluster, lines, moment = SyncCluster(config()), 0, moment + 1
        sys.settrace(trace)
        with contextlib.suppress(GossipError), cluster:
            cluster.local_member()
        sys.settrace(None)
        assert cluster.closed
    print(moment)
    """
    assert int(run(program)[0]) > 100


@pytest.mark.parametrize("seed", [1, 2])
@pytest.mark.parametrize("ending", ["cluster.close()", "sys.exit()"])
def test_the_peer_gets_the_last_event_and_the_leave(peer, ending, seed):
    program = f"""
    rng.seed({seed})
    with contextlib.suppress(GossipError), SyncCluster(config(), seeds=SEEDS) as cluster:
        cluster.fire("last")
        alarm(lambda *_: {ending}, 0.005)
        while True:
            cluster.set_tags({{"state": "busy"}})
    """
    events = peer.subscribe(kinds=(UserEvent,))
    run(program, peer)
    assert events.get(timeout=30).name == "last"
    assert final_status(peer) is MemberStatus.LEFT


def test_the_close_of_a_signal_handler_hands_over_the_last_event(peer):
    """Without seeds there is no leave, during which gossip could carry the event."""
    program = """
    def end(number, frame):
        cluster.fire("last")
        cluster.close()

    with contextlib.suppress(GossipError), SyncCluster(config()) as cluster:
        cluster.join(SEEDS)
        alarm(end, 0.005)
        while not cluster.closed:
            cluster.stats()
    """
    events = peer.subscribe(kinds=(UserEvent,))
    run(program, peer)
    assert events.get(timeout=30).name == "last"


def test_a_signal_handler_may_leave_and_close_while_its_thread_reads(peer):
    program = """
    with SyncCluster(config()) as cluster:
        cluster.join(SEEDS)
        events = cluster.subscribe()
        alarm(lambda *_: (cluster.leave(), cluster.close()), 0.1)
        list(events)
    """
    run(program, peer)
    assert final_status(peer) is MemberStatus.LEFT


def test_ctrl_c_cancels_the_work_and_the_cluster_stays_usable():
    program = """
    async def work(_cluster):
        try:
            signal.setitimer(signal.ITIMER_REAL, 0.01)
            await asyncio.Event().wait()
        finally:
            cancelled.set()

    cancelled = threading.Event()
    signal.signal(signal.SIGALRM, signal.default_int_handler)
    with SyncCluster(config()) as cluster:
        with contextlib.suppress(KeyboardInterrupt):
            cluster.call(work)
        cancelled.wait()
        print(cluster.local_member().name)
    """
    assert run(program) == ["app"]


def test_calls_that_race_with_a_close_end_with_our_error():
    program = """
    from concurrent.futures import ThreadPoolExecutor

    def ask(cluster):
        with contextlib.suppress(GossipError):
            while True:
                cluster.call(lambda _: asyncio.sleep(0))

    sys.setswitchinterval(1e-5)
    with ThreadPoolExecutor(4) as threads:
        for _ in range(30):
            with SyncCluster(config()) as cluster:
                calls = [threads.submit(ask, cluster) for _ in range(4)]
                cluster.stats()
            for call in calls:
                call.result()
    """
    run(program)


def test_a_call_frees_its_task_on_the_thread_of_the_cluster():
    """Python ignores an exit in the callback of a weak reference, and asyncio has one for each task."""
    program = """
    import gc, weakref

    def work(_cluster):
        weakref.finalize(asyncio.current_task(), lambda: freed.add(threading.current_thread().name))

    freed = set()
    gc.disable()
    with SyncCluster(config()) as cluster:
        for _ in range(100):
            cluster.call(work)
    print(*freed)
    """
    assert run(program) == ["gossip", "app"]


def test_a_runaway_recursion_ends_with_its_error():
    program = """
    def find_peer():
        return cluster.member("db") or find_peer()

    with SyncCluster(config()) as cluster, contextlib.suppress(RecursionError):
        find_peer()
    """
    run(program)


HANDLER = """
class Alarm(BaseException):
    pass

def decorated(function):
    @functools.wraps(function)
    def wrapper(*args):
        return function(*args)
    return wrapper

@decorated
def stop(number=None, frame=None):
    sys.exit(143)

def stop_once(number, frame):
    signal.signal(number, signal.SIG_DFL)
    sys.exit(143)

def expire(number, frame):
    raise Alarm

def fatal(text, frame=None):
    frame = frame or sys._getframe(1)
    sys.exit(1)

async def handle(_event):
    {body}

async def main():
    async with Cluster(config(), seeds=SEEDS or None) as cluster:
        cluster.on_event("job", handle)
        receipts = await cluster.deliver("job", handled=True)
        print(receipts.members["app"].state.value)

signal.signal(signal.SIGTERM, {on_signal})
asyncio.run(main())
"""
SIGNAL = "signal.raise_signal(signal.SIGTERM)"


@pytest.mark.parametrize("on_signal", ["stop", "stop_once", "lambda *_: sys.exit(143)"])
def test_an_exit_in_a_running_handler_ends_the_program(peer, on_signal):
    assert run(HANDLER.format(body=SIGNAL, on_signal=on_signal), peer, status=143) == []
    assert final_status(peer) is MemberStatus.LEFT


@pytest.mark.parametrize(
    ("body", "on_signal"),
    [
        ("fatal('no such version')", "stop"),
        ("stop(signal.SIGTERM, None)", "stop"),
        ("decorated(fatal)('no such version')", "stop"),
        (SIGNAL, "expire"),
    ],
)
def test_other_exits_and_errors_fail_only_the_run(body, on_signal):
    assert run(HANDLER.format(body=body, on_signal=on_signal)) == ["failed"]


@pytest.mark.parametrize("reopens_after", [0.0, 0.1], ids=["at once", "after the farewell"])
def test_a_member_that_exits_while_it_receives_a_packet_leaves(peer, reopens_after):
    program = f"""
    from gossip.driver import datagrams
    from gossip.serf.node import Node

    datagrams.REOPEN_DELAYS = ({reopens_after},)
    receive = Node.receive_packet

    def receive_with_signal(*args):
        Node.receive_packet = receive
        signal.raise_signal(signal.SIGTERM)

    async def main():
        async with Cluster(config(), seeds=SEEDS):
            Node.receive_packet = receive_with_signal
            await asyncio.Event().wait()

    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    asyncio.run(main())
    """
    run(program, peer, status=143)
    assert final_status(peer) is MemberStatus.LEFT


def gevent(options=""):
    if find_spec("gevent") is None:
        missing("gevent is not installed; it is in the extra dev")
    return f"from gevent import monkey; monkey.patch_all({options})"


@pytest.mark.system
def test_a_signal_handler_may_call_under_gevent_with_real_threads():
    assert run(REENTRY, first=gevent("thread=False")) == ["500"]


@pytest.mark.system
@pytest.mark.parametrize("options", ["", "thread=False"])
def test_greenlets_and_the_thread_pool_of_gevent_may_call(peer, options):
    program = """
    import gevent

    def name():
        return cluster.local_member().name

    with SyncCluster(config(), seeds=SEEDS) as cluster:
        print(gevent.spawn(name).get(), gevent.get_hub().threadpool.spawn(name).get())
    """
    assert run(program, peer, first=gevent(options)) == ["app", "app"]
    assert final_status(peer) is MemberStatus.LEFT


@pytest.mark.system
@pytest.mark.parametrize("options", ["", "thread=False"])
def test_a_signal_handler_of_gevent_may_close(peer, options):
    program = """
    import gevent

    with SyncCluster(config(), seeds=SEEDS) as cluster:
        events = cluster.subscribe()
        gevent.signal_handler(signal.SIGALRM, cluster.close)
        signal.setitimer(signal.ITIMER_REAL, rng.uniform(1e-5, 0.01))
        while not cluster.closed:
            gevent.sleep(0.001)
        list(events)
    """
    run(program, peer, first=gevent(options))
    assert final_status(peer) is MemberStatus.LEFT


@pytest.mark.system
@pytest.mark.parametrize(
    "work",
    ["cluster.call(lambda it: asyncio.get_running_loop().call_soon(stop))", "cluster.fire('job')"],
    ids=["callback", "handler"],
)
def test_an_exit_that_hits_a_greenlet_of_the_cluster_ends_the_program(peer, work):
    """After `patch_all`, the cluster's thread is a greenlet, in which signal handlers can run."""
    program = f"""
    def stop():
        {SIGNAL}

    async def handle(_event):
        stop()

    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with SyncCluster(config(), seeds=SEEDS) as cluster:
        cluster.on_event("job", handle)
        {work}
        threading.Event().wait(30)
    """
    run(program, peer, first=gevent(), status=143)
    assert final_status(peer) is MemberStatus.LEFT
