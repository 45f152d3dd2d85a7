"""Real programs whose module starts a member at import, and which then use `multiprocessing`.

The witness is a member in the test's own process. It lists every member that has ever joined it.
"""

import re
import subprocess
import sys
from importlib.util import find_spec
from textwrap import dedent, indent

import pytest

from gossip import Config, MemberStatus, SyncCluster, UserEvent
from tests.support.driver import address
from tests.support.port_ranges import take_range
from tests.support.prerequisites import missing

IMPORTS = """
import asyncio, atexit, multiprocessing, os, sys, threading, uuid
from concurrent.futures import ProcessPoolExecutor
from gossip import *

SEEDS = [sys.argv[1]]
CONFIG = Config.lan(uuid.uuid4().hex[:8], bind="127.0.0.1", port=0, leave_propagate_delay=0)

def square(number):
    return number * number

def use_pool(task=square, context=None):
    with ProcessPoolExecutor(2, context and multiprocessing.get_context(context)) as pool:
        print(pool.submit(task, 3).result())

def run_children(target, count=1):
    barrier = multiprocessing.Barrier(count)
    children = [multiprocessing.Process(target=target, args=(barrier,)) for _ in range(count)]
    for child in children:
        child.start()
    for child in children:
        child.join()
        assert child.exitcode == 0
"""
STARTS = """
cluster = SyncCluster(CONFIG, seeds=SEEDS)
cluster.start()
"""
DEFERS = "start is deferred, because multiprocessing imports this module again"
WARNS = "multiprocessing imports this program's modules again for its children"


class Program:
    """The files `app.py` and `main.py`, and the witness that they join."""

    def __init__(self, folder, witness):
        self.folder = folder
        self.witness = witness
        self.events = witness.subscribe(kinds=(UserEvent,))
        self.log = ""

    def write(self, name, *parts, main="pass"):
        guarded = "\nif __name__ == '__main__':\n" + indent(dedent(main), "    ")
        (self.folder / name).write_text("".join(map(dedent, parts)) + guarded)

    def run(self, *parts, main="use_pool()", command=("app.py",)):
        """Run it until its fork server has ended too, and return the lines of its output."""
        self.write("app.py", IMPORTS, *parts, main=main)
        done = subprocess.run(
            [sys.executable, *command, address(self.witness)],
            cwd=self.folder,
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        self.log = done.stderr
        assert done.returncode == 0, self.log
        assert "Traceback" not in self.log
        return done.stdout.splitlines()

    def members(self):
        return {one.name: one.status for one in self.witness.members() if one.name != "witness"}


@pytest.fixture
def program(tmp_path):
    with SyncCluster(Config.lan("witness", bind="127.0.0.1", port=0)) as witness:
        yield Program(tmp_path, witness)


def test_a_pool_adds_no_member_and_works_beside_a_fixed_port(program, ports):
    assert program.run(f"CONFIG = CONFIG.replace(port={ports.take()})", STARTS) == ["9"]

    assert len(program.members()) == 1
    assert DEFERS in program.log
    assert WARNS not in program.log


def test_a_child_that_imports_the_main_module_itself_does_not_join(program):
    assert program.run(STARTS, command=("-m", "app")) == ["9"]

    assert len(program.members()) == 1
    assert DEFERS in program.log


@pytest.mark.parametrize(
    ("top", "main"),
    [
        pytest.param("import app", "app.use_pool()", id="the main module"),
        pytest.param("", "import app; app.use_pool()", id="a task of an executor"),
        pytest.param(
            "",
            "import app\nwith multiprocessing.Pool(1) as pool: print(pool.apply(app.square, [3]))",
            id="a task of a Pool",
        ),
        pytest.param("", "import app; app.run_children(app.nine)", id="the target of a Process"),
        pytest.param(
            "multiprocessing.set_forkserver_preload(['app'])",
            "import app; app.use_pool()",
            id="set_forkserver_preload",
        ),
    ],
)
def test_another_module_adds_no_member_when_it_is_imported_for(program, top, main):
    program.write("main.py", "import multiprocessing\n", top, main=main)

    assert program.run(STARTS, "def nine(_): print(9)", command=("main.py",)) == ["9"]

    assert len(program.members()) == 1
    assert DEFERS in program.log


@pytest.mark.parametrize(
    "module",
    [
        pytest.param("with SyncCluster(CONFIG, seeds=SEEDS): pass", id="with"),
        pytest.param(STARTS + "cluster.leave()\ncluster.close()", id="leave"),
        pytest.param(STARTS + "atexit.register(cluster.leave)", id="leave at the exit"),
        pytest.param(STARTS + "cluster.subscribe().close()", id="subscribe"),
        pytest.param(
            STARTS + "cluster.on_event('a', id); cluster.on_query('a', repr)", id="handlers"
        ),
        pytest.param(STARTS + "repr(cluster), cluster.config, cluster.closed", id="attributes"),
        pytest.param(
            """
            cluster = SyncCluster(CONFIG, seeds=SEEDS)
            thread = threading.Thread(target=cluster.start)
            thread.start()
            thread.join()
            """,
            id="start in a thread",
        ),
    ],
)
def test_these_calls_at_import_do_not_need_the_pool(program, module):
    assert program.run(module) == ["9"]

    assert len(program.members()) == 1


def test_children_that_fire_join_under_names_of_their_own_and_leave(program, ports):
    module = f"""
        cluster = SyncCluster(CONFIG, seeds=SEEDS, workers=Workers({take_range(ports, 8)}))
        cluster.start()

        def child(barrier):
            cluster.fire("done", f"{{CONFIG.name}}-{{os.getpid()}}".encode())
            barrier.wait()  # so that both are members at once
            assert cluster.deliver("again").complete
            barrier.wait()
    """
    (name,) = program.run(module, main="run_children(child, 2); print(cluster.config.name)")

    events = [program.events.get(timeout=30) for _ in range(4)]
    children = {event.payload.decode() for event in events if event.name == "done"}
    assert len(children) == 2
    assert program.members() == dict.fromkeys({name, *children}, MemberStatus.LEFT)
    assert WARNS not in program.log


def test_children_that_import_the_module_themselves_join_under_names_of_their_own(program):
    module = """
        def child(barrier):
            cluster.fire("done", b"web-%d" % os.getpid())
            barrier.wait()  # so that both are members at once
    """
    named = "CONFIG = CONFIG.replace(name='web')"
    program.run(named, STARTS, module, main="run_children(child, 2)", command=("-m", "app"))

    assert len(program.members()) == 3
    children = {program.events.get(timeout=30).payload.decode() for _ in range(2)}
    assert program.members() == dict.fromkeys({"web", *children}, MemberStatus.LEFT)


@pytest.mark.parametrize("context", ["forkserver", "spawn"])
def test_every_task_may_call_start_until_the_member_is_closed(program, context):
    module = """
        def task(_):
            cluster.start()
    """
    main = f"""
        with ProcessPoolExecutor(1, multiprocessing.get_context({context!r})) as pool:
            print(list(pool.map(task, range(3))))
            pool.submit(close).result()
            print(pool.submit(task, 3).exception())
    """
    assert program.run(STARTS, module, "def close(): cluster.close()", main=main) == [
        "[None, None, None]",
        "the cluster is closed; make another one to start again",
    ]

    assert len(program.members()) == 2


def test_a_child_that_calls_start_has_all_that_its_module_set_up(program):
    module = """
        from gossip.consul_events import encode_event

        handled = threading.Event()
        cluster = SyncCluster(CONFIG.replace(name="é" * 127), seeds=iter(SEEDS))
        cluster.on_query("pid", lambda _: b"%d" % os.getpid())
        events = cluster.subscribe(kinds=(UserEvent,))
        cluster.start()
        cluster.on_event("job", lambda _: handled.set(), services={"web": iter(["blue"])})
        closed = cluster.subscribe()
        closed.close()

        def child(_):
            name = cluster.config.name
            cluster.start()
            assert cluster.local_member().name == name == f"{'é' * 122}-{os.getpid()}"
            assert cluster.member("witness")
            assert int(cluster.ask(name, "pid")) == os.getpid()
            job = FiredEvent(str(uuid.uuid4()), "job", service_filter="web", tag_filter="blue")
            cluster.fire("consul:event:job", encode_event(job))
            assert handled.wait(30)
            assert events.get(timeout=30).name.endswith("job")
            assert closed.get(timeout=30) is None
    """
    program.run(module, main="run_children(child)")

    assert len(program.members()) == 2


def test_threads_that_make_the_first_call_at_once_all_wait_for_the_join(program):
    module = """
        def first_call(barrier, results):
            barrier.wait()
            results.append(cluster.member("witness") is not None)

        def child(_):
            arguments = threading.Barrier(8), []
            threads = [threading.Thread(target=first_call, args=arguments) for _ in range(8)]
            for thread in threads:
                thread.start()
            for thread in threads:
                thread.join()
            print(arguments[1])
    """
    assert program.run(STARTS, module, main="run_children(child)") == [str([True] * 8)]

    assert len(program.members()) == 2


@pytest.mark.parametrize("end", ["leave", "close"])
def test_no_call_joins_after_the_end_of_a_deferred_member(program, end):
    module = f"""
        def child(_):
            cluster.{end}()
            try:
                cluster.fire("late")
            except GossipError as error:
                print(error)
    """
    assert program.run(STARTS, module, main="run_children(child)") == ["the cluster is closed"]

    assert len(program.members()) == 1


def test_the_first_call_raises_the_error_of_the_start_and_the_pool_goes_on(program, ports):
    main = """
        with ProcessPoolExecutor(1) as pool:
            print(isinstance(pool.submit(fire).exception(), OSError))
            print(pool.submit(square, 3).result())
    """
    fixed = f"CONFIG = CONFIG.replace(port={ports.take()})"

    assert program.run(fixed, STARTS, "def fire(): cluster.fire('a')", main=main) == ["True", "9"]


def test_a_subscription_raises_the_error_of_the_start_instead_of_ending(program):
    module = """
        is_parent = __name__ == "__main__"
        cluster = SyncCluster(CONFIG if is_parent else CONFIG.replace(bind=""))
        cluster.start()
        events = cluster.subscribe()

        def child(_):
            try:
                events.get()
            except ConfigError:
                print("refused")
    """
    assert program.run(module, main="run_children(child)") == ["refused"]


def test_a_call_at_import_completes_the_start_with_a_warning(program):
    module = """
        cluster = SyncCluster(CONFIG)
        cluster.start()
        assert cluster.join(SEEDS) == 1
    """
    assert program.run(module) == ["9"]

    assert len(program.members()) == 2
    assert re.search(f"{WARNS}.* start_method=forkserver", program.log)


def test_a_start_that_an_atexit_function_completes_ends_with_a_leave(program):
    assert program.run(STARTS, "atexit.register(cluster.fire, 'bye')") == ["9"]

    assert list(program.members().values()) == [MemberStatus.LEFT] * 2


def test_a_cluster_that_runs_at_import_joins_with_a_warning(program):
    module = """
        async def run():
            async with Cluster(CONFIG, seeds=SEEDS):
                pass

        asyncio.run(run())
    """
    assert program.run(module) == ["9"]

    assert len(program.members()) == 2
    assert re.search(f"{WARNS}.* start_method=forkserver", program.log)


def test_a_spawned_child_joins_at_import_with_a_warning(program):
    assert program.run(STARTS, main="use_pool(context='spawn')") == ["9"]

    assert len(program.members()) == 2
    assert len(re.findall(f"{WARNS}.* start_method=spawn", program.log)) == 1
    assert DEFERS not in program.log


@pytest.mark.parametrize("context", ["forkserver", "spawn"])
def test_a_task_that_imports_a_module_itself_joins_without_a_warning(program, context):
    program.write("member.py", IMPORTS, STARTS)

    program.run("def task(_): import member", main=f"use_pool(task, {context!r})")

    assert len(program.members()) == 1
    assert "multiprocessing" not in program.log


def test_the_parent_joins_while_its_main_thread_waits_for_the_fork_server(program):
    """The parent's stack has functions of the module `multiprocessing.forkserver` too."""
    module = """
        def start():
            with open("importing") as fifo:
                fifo.read()
            SyncCluster(CONFIG, seeds=SEEDS).start()
            open("started", "w").close()

        if __name__ == "__mp_main__":
            open("importing", "w").close()
            with open("started") as fifo:
                fifo.read()
    """
    main = """
        os.mkfifo("importing")
        os.mkfifo("started")
        threading.Thread(target=start).start()
        use_pool()
    """
    assert program.run(module, main=main) == ["9"]

    assert len(program.members()) == 1
    assert "multiprocessing" not in program.log


@pytest.mark.system
def test_a_pool_adds_no_member_under_gevent(program):
    if find_spec("gevent") is None:
        missing("gevent is not installed; it is in the extra dev")
    # Python cannot talk to its fork server through gevent's sockets.
    patch = "import gevent.monkey; gevent.monkey.patch_all(socket=False, ssl=False)\n"
    program.write("main.py", patch, "import app", main="app.use_pool(context='forkserver')")

    assert program.run(STARTS, command=("main.py",)) == ["9"]

    assert len(program.members()) == 1
    assert DEFERS in program.log


def test_a_start_does_not_import_multiprocessing():
    text = """
        import sys
        from gossip import Config, SyncCluster

        with SyncCluster(Config.lan("one", bind="127.0.0.1", port=0)):
            assert "multiprocessing" not in sys.modules
    """
    subprocess.run([sys.executable, "-c", dedent(text)], check=True, timeout=60)
