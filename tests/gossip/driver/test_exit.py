"""The exit of a real process while its handlers run.

A program's `work` ends when the test sends a line. The test does so once the exit says that it waits.
"""

import math
import re
import signal
import subprocess
import sys
import threading
from contextlib import contextmanager
from textwrap import dedent

import pytest

from gossip import Cluster, Config, ConfigError
from tests.support.port_ranges import take_range

pytestmark = pytest.mark.slow

PRELUDE = """
import asyncio, atexit, contextlib, multiprocessing, os, sys, threading
from gossip import Cluster, Config, SyncCluster, Workers

CONFIG = Config.lan("a", bind="127.0.0.1", port=0, leave_propagate_delay=0)
INPUT = os.dup(0)
began = threading.Event()

def work(_=None):
    began.set()
    os.read(INPUT, 1)
    print("finished", flush=True)

def busy(handler=work, **options):
    cluster = SyncCluster(CONFIG, **options)
    cluster.on_event("job", handler)
    cluster.start()
    cluster.fire("job")
    began.wait()
    return cluster
"""
WAITS = "the exit waits up to 60 s for a running handler: {}=job member=a\n"
KILLS = "the exit kills a running handler, because {}: event=job member=a\n"


@contextmanager
def program(text, within=40):
    """Run it for at most `within` seconds, by default less than an exit waits for handlers."""
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", PRELUDE + dedent(text)]
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen(command, text=True, **pipes) as process:
        watchdog = threading.Timer(within, process.kill)
        watchdog.start()
        try:
            yield process
        finally:
            watchdog.cancel()
            process.kill()


def await_the_wait(process, kind="event"):
    lines = []
    for line in process.stderr:
        if line == WAITS.format(kind):
            return
        lines.append(line)
    pytest.fail(f"the exit did not wait: {lines}")


def finish(text, kind="event"):
    """Return the lines of a program whose handler ends during the exit."""
    with program(text) as process:
        await_the_wait(process, kind)
        output, errors = process.communicate("\n")
    assert process.returncode == 0
    assert "kills" not in errors
    assert "Traceback" not in errors
    return output.splitlines()


def test_an_open_cluster_serves_its_handler_before_the_atexit_functions():
    text = """
        def job(_):
            work()
            threading.Thread(target=int).start()
            print(cluster.fire("done") > 0)

        cluster = busy(job)
        atexit.register(print, "cleanup")
    """
    assert finish(text) == ["finished", "True", "cleanup"]


def test_the_first_wait_says_that_atexit_functions_come_later():
    with program("cluster = busy()") as process:
        await_the_wait(process)
        assert process.stderr.readline().startswith("atexit functions run only after this wait")


def test_a_flag_that_is_set_before_the_main_thread_returns_ends_the_wait():
    text = """
        stopping = threading.Event()

        def job(_):
            began.set()
            stopping.wait()

        try:
            cluster = busy(job)
            atexit.register(print, "saved")
        finally:
            stopping.set()
    """
    with program(text) as process:
        output, errors = process.communicate()
    assert (process.returncode, output) == (0, "saved\n")
    assert "kills" not in errors


@pytest.mark.parametrize(
    ("kind", "send"),
    [
        ("event", "await cluster.fire('job')"),
        ("query", "cluster.query('job', timeout=30)"),
        (
            "call",
            "with contextlib.suppress(TimeoutError): await cluster.ask('a', 'job', timeout=1)",
        ),
    ],
)
def test_the_exit_waits_for_the_handlers_of_a_closed_cluster(kind, send):
    text = f"""
        from gossip.handlers import runner
        runner.GRACE = 0

        async def main():
            async with Cluster(CONFIG) as cluster:
                cluster.on_event("job", work)
                cluster.on_query("job", work)
                {send}
                await asyncio.to_thread(began.wait)

        asyncio.run(main())
    """
    assert finish(text, kind) == ["finished"]


@pytest.mark.parametrize("is_stored", [False, True])
def test_a_handler_that_outlasts_close_is_not_logged_as_interrupted(tmp_path, is_stored):
    text = f"""
        from gossip.handlers import runner
        runner.GRACE = 0
        log = {str(tmp_path / "log") if is_stored else None!r}
        busy(event_log=log).close()
        with SyncCluster(CONFIG, event_log=log) as again:
            again.on_event("job", print)
        print("closed", flush=True)
    """
    with program(text) as process:
        assert process.stdout.readline() == "closed\n"
        output, errors = process.communicate("\n")

    assert output == "finished\n"
    assert "goes on in its thread" in errors
    assert "interrupted" not in errors
    assert ("missed events" in errors) == ("may have finished" in errors) == is_stored


def test_the_exit_waits_for_the_thread_of_a_coroutine():
    text = """
        async def job(_):
            await asyncio.to_thread(work)
            print("resumed")

        busy(job)
    """
    assert finish(text) == ["finished", "resumed"]


def test_the_exit_waits_for_a_handler_that_began_after_the_main_thread():
    text = """
        cluster = SyncCluster(CONFIG)
        cluster.on_query("job", work)
        cluster.start()

        @atexit.register
        def late():
            cluster.call(lambda c: [c.query("job", timeout=30)])
            began.wait()
    """
    assert finish(text, "query") == ["finished"]


def test_a_worker_leaves_before_it_waits_and_closes_only_then(ports):
    port = take_range(ports, 1)[0]
    text = f"""
        from gossip.handlers import runner
        runner.GRACE = 0

        def job(_):
            work()
            print(cluster.closed, cluster.local_member().status.name)

        cluster = busy(job, workers=Workers(range({port}, {port + 1})))
    """
    assert finish(text) == ["finished", "False LEFT"]


def test_a_child_of_multiprocessing_waits_for_its_handler():
    text = """
        child = multiprocessing.get_context("fork").Process(target=busy)
        child.start()
        child.join()
        print(child.exitcode)
    """
    assert finish(text) == ["finished", "0"]


def test_a_forked_child_does_not_wait_for_its_parents_handler():
    text = """
        busy()
        if os.fork():
            print("child", os.wait()[1])
    """
    assert finish(text) == ["child 0", "finished"]


def test_the_limit_logs_an_error_and_keeps_the_status():
    text = """
        from gossip.handlers import runner
        runner.GRACE = 0
        busy(exit_timeout=0.2)
        sys.exit(7)
    """
    with program(text) as process:
        errors = process.stderr.read()
        assert process.wait() == 7
    assert errors.endswith(KILLS.format("exit_timeout of 0.2 s has passed"))


def test_one_ctrl_c_ends_the_wait():
    text = """
        from gossip.handlers import runner
        runner.GRACE = 0
        busy()
    """
    with program(text) as process:
        await_the_wait(process)
        process.send_signal(signal.SIGINT)
        assert process.stderr.read().endswith(KILLS.format("the wait was interrupted"))
        assert process.wait() != -signal.SIGKILL


def test_a_cluster_that_is_never_closed_begins_no_handler_in_the_last_wait():
    text = """
        from gossip.system.exits import is_last_wait

        async def serve():
            async with Cluster(CONFIG) as cluster:
                cluster.on_query("job", work)
                cluster.on_query("other", lambda _: None)
                await cluster.ask("a", "other")
                is_ready.set()
                while not is_exiting.is_set():
                    await asyncio.sleep(0.01)
                cluster.query("job", timeout=30)
                while not is_last_wait():
                    await asyncio.sleep(0.01)
                (error,) = await asyncio.gather(cluster.ask("a", "other"), return_exceptions=True)
                print(type(error).__name__, flush=True)
                await asyncio.Event().wait()

        is_ready, is_exiting = threading.Event(), threading.Event()
        threading.Thread(target=asyncio.run, args=(serve(),), daemon=True).start()
        is_ready.wait()
        atexit.register(lambda: (is_exiting.set(), began.wait()))
    """
    with program(text) as process:
        assert process.stdout.readline() == "BusyError\n"
        assert process.communicate("\n")[0] == "finished\n"


@pytest.mark.parametrize(
    ("value", "error"), [(-1, ConfigError), (math.nan, ConfigError), (None, TypeError)]
)
def test_a_wrong_limit_is_named(value, error):
    with pytest.raises(error, match=r"^exit_timeout"):
        Cluster(Config.lan("a"), exit_timeout=value)


def test_the_logged_remedy_for_sys_exit_ends_the_program():
    text = """
        async def restart(_):
            {}

        async def main():
            async with Cluster(CONFIG) as cluster:
                cluster.on_event("restart", restart)
                await cluster.deliver("restart", handled=True, timeout=30)
                print("still running")

        asyncio.run(main())
    """
    with program(text.format("sys.exit(3)")) as process:
        output, errors = process.communicate()
    assert (process.returncode, output) == (0, "still running\n")

    with program(text.format(re.search(r"ExitError: .+ call (.+) instead", errors)[1])) as process:
        assert process.communicate()[0] == ""
    assert process.returncode == 3


@pytest.mark.parametrize("method", ["close", "members"])
def test_a_call_while_python_finalizes_does_not_hang(method):
    text = f"""
        class Holder:
            def __del__(self, write=os.write):
                try:
                    self.cluster.{method}()
                except Exception as error:
                    write(1, type(error).__name__.encode())
                write(1, b" ended")

        def start():
            holder.cluster = SyncCluster(CONFIG)
            holder.cluster.start()

        holder = Holder()
        atexit.register(start)
    """
    with program(text, within=20) as process:
        output, _ = process.communicate()

    assert (process.returncode, output) == (
        0,
        " ended" if method == "close" else "GossipError ended",
    )
