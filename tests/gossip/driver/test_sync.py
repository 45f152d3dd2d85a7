"""SyncCluster: the library for threads, on loopback."""

import contextlib
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any
lazy from collections.abc import Iterator

import pytest

from gossip import (
    Cluster,
    Config,
    ConfigError,
    GossipError,
    JoinError,
    MemberStatus,
    QueryAnswer,
    SyncCluster,
    UserEvent,
)
from gossip.wire.address import join_host_port
from tests.support import internals
lazy from gossip import QueryReceived

pytestmark = pytest.mark.slow

SOON = 10.0


def config(name: str, **settings: Any) -> Config:
    return Config.local(name, **({"bind": "127.0.0.1", "port": 0} | settings))


@pytest.fixture
def pair() -> Iterator[tuple[SyncCluster, SyncCluster]]:
    with SyncCluster(config("one")) as one, SyncCluster(config("two")) as two:
        assert two.join([join_host_port(*one.local_address)]) == 1
        yield one, two


def test_event_handlers_run_in_threads_and_may_use_the_cluster() -> None:
    cluster, seen = SyncCluster(config("one")), []
    cluster.on_event("early", lambda event: seen.append((event.payload, len(cluster.members()))))
    with cluster:
        cluster.on_event("late", lambda _: next(iter(())))

        assert cluster.deliver("early", b"v2", handled=True).complete
        assert cluster.deliver("late", handled=True).members["one"].state == "failed"
    assert seen == [(b"v2", 1)]
    with pytest.raises(GossipError, match="closed"):
        cluster.on_event("early", print)


def test_threads_can_join_fire_and_subscribe(pair: tuple[SyncCluster, SyncCluster]) -> None:
    one, two = pair
    with one.subscribe(kinds=(UserEvent,)) as events:
        with ThreadPoolExecutor(4) as threads:
            list(threads.map(lambda n: two.fire(f"job-{n}"), range(20)))

        names = {
            event.name
            for event in (next(events) for _ in range(20))
            if isinstance(event, UserEvent)
        }

    assert names == {f"job-{n}" for n in range(20)}
    assert {member.name for member in two.members()} == {"one", "two"}
    assert repr(two).startswith("<SyncCluster two 127.0.0.1:")


def test_a_handler_may_use_the_cluster(pair: tuple[SyncCluster, SyncCluster]) -> None:
    one, two = pair

    def count(_query: QueryReceived) -> bytes:
        return str(len(two.members())).encode()

    two.on_query("count", count)

    assert one.query("count", nodes=["two"], timeout=1.0) == [QueryAnswer("two", b"2")]


def test_waiting_for_an_event_can_be_bounded_and_loses_none(
    pair: tuple[SyncCluster, SyncCluster],
) -> None:
    one, _ = pair
    events = one.subscribe(kinds=(UserEvent,))

    with pytest.raises(TimeoutError):
        events.get(timeout=0.01)
    one.fire("late")

    assert getattr(events.get(timeout=SOON), "name", None) == "late"


def test_closing_ends_the_calls_of_other_threads() -> None:
    with SyncCluster(config("one")) as cluster, ThreadPoolExecutor(2) as threads:
        events = cluster.subscribe(kinds=(UserEvent,))
        reading = threads.submit(list, events)
        joining = threads.submit(cluster.retry_join, ["127.0.0.1:1"])
        cluster.fire("last")
        cluster.close()

        assert [event.name for event in reading.result(SOON)] == ["last"]
        with pytest.raises(GossipError, match="the cluster is closed"):
            joining.result(SOON)
    assert cluster.closed
    assert [member.name for member in cluster.members()] == ["one"]
    assert not [thread for thread in threading.enumerate() if thread.name == "gossip one"]


def test_leave_raises_before_start_and_does_nothing_after_close():
    cluster = SyncCluster(Config.lan("one", bind="127.0.0.1", port=0))
    with pytest.raises(GossipError, match="has not been started"):
        cluster.leave()
    cluster.start()
    cluster.close()

    cluster.leave()

    assert cluster.member("one").status is MemberStatus.ALIVE


def test_peers_see_a_graceful_leave(pair: tuple[SyncCluster, SyncCluster]) -> None:
    one, two = pair

    two.leave()

    deadline = time.monotonic() + SOON
    while one.member("two").status is not MemberStatus.LEFT:
        assert time.monotonic() < deadline


def test_closing_while_starting_ends_both() -> None:
    cluster = SyncCluster(config("one"))
    with ThreadPoolExecutor(1) as threads:
        starting = threads.submit(cluster.start)
        while internals.sync_thread(cluster) is None:
            pass
        cluster.close()

        with contextlib.suppress(GossipError):
            starting.result(SOON)
    with pytest.raises(GossipError, match="the cluster is closed"):
        cluster.fire("late")
    assert not [thread for thread in threading.enumerate() if thread.name == "gossip one"]


def test_errors_are_those_of_the_cluster() -> None:
    cluster = SyncCluster(config("one"))
    with pytest.raises(GossipError, match="has not been started"):
        cluster.fire("early")
    with cluster:
        with pytest.raises(GossipError, match="has been started already"):
            cluster.start()
        with pytest.raises(JoinError, match="Failed to join"):
            cluster.join(["127.0.0.1:1"])
        with pytest.raises(TimeoutError):
            cluster.retry_join(["127.0.0.1:1"], timeout=0.01)
        with pytest.raises(ConfigError):
            cluster.set_tags({"long": "x" * 600})
        with pytest.raises(OSError, match="in use"):
            SyncCluster(config("two", port=cluster.local_address[1])).start()
    with pytest.raises(GossipError, match="the cluster is closed"):
        cluster.fire("late")


def test_a_call_that_would_wait_for_itself_is_refused() -> None:
    async def inside(_cluster: Cluster) -> None:
        cluster.members()

    with SyncCluster(config("one")) as cluster, pytest.raises(GossipError, match="own thread"):
        cluster.call(inside)


def output_of(program: str) -> str:
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=False
    )
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout


START = """
import os
from gossip import Config, SyncCluster
cluster = SyncCluster(Config.local("one", bind="127.0.0.1", port=0))
"""


def test_use_after_fork_raises_with_advice() -> None:
    program = (
        START
        + """
import warnings
warnings.filterwarnings("ignore", "This process .* is multi-threaded")
cluster.start()
if (child := os.fork()) == 0:
    try:
        cluster.members()
    except Exception as error:
        print(error, flush=True)
    cluster.close()
else:
    assert os.waitpid(child, 0)[1] == 0
    assert len(cluster.members()) == 1
"""
    )

    assert "make a cluster in each worker after the fork" in output_of(program)


def test_a_cluster_made_before_a_fork_may_be_started_after_it() -> None:
    program = (
        START
        + """
if (child := os.fork()) == 0:
    with cluster:
        print(len(cluster.members()), flush=True)
else:
    assert os.waitpid(child, 0)[1] == 0
"""
    )

    assert output_of(program) == "1\n"


def test_a_program_that_forgets_to_close_ends_quietly() -> None:
    program = (
        START
        + """
cluster.start()
try:
    cluster.join(["localhost:1"])  # resolving uses further threads
except Exception:
    pass
"""
    )

    assert output_of(program) == ""


def test_exception_in_with_block_exits_promptly() -> None:
    with contextlib.suppress(ZeroDivisionError), SyncCluster(config("one")) as cluster:
        raise ZeroDivisionError

    assert cluster.closed


def test_events_from_under_another_label_can_be_adopted(tmp_path) -> None:
    with SyncCluster(config("one", label="old"), event_log=tmp_path / "log") as cluster:
        cluster.fire("deploy", b"v1", retain=True)
    with SyncCluster(config("one", label="new"), event_log=tmp_path / "log") as cluster:
        (event,) = cluster.set_aside_events()
        assert "label" in cluster.set_aside_reason()

        assert cluster.adopt_events() == cluster.retained() == [event]
        assert cluster.discard_events() == []
