"""Every start and close of a library member finishes; `tests/support/endings.py` has the method."""

import asyncio
import threading
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from itertools import count

import pytest

from gossip import Cluster, Config, GossipError
from tests.support.agents import eventually
from tests.support.endings import Matrix, Subject

pytestmark = [pytest.mark.slow, pytest.mark.both_loops]

KEY = b"k" * 16


class Member(Subject):
    """A member with all its files and a handler."""

    def __init__(self, folder, port, **options):
        super().__init__(folder, [port])
        self.options = options
        self.fired, self.handled, self.missed = [], [], []
        self.reader = None

    def make(self):
        async def handle(event):
            self.handled.append(event.payload)

        config = Config.local(
            "app", bind="127.0.0.1", port=self.ports[0], keys=(KEY,), leave_propagate_delay=0.001
        )
        files = {name: self.folder / name for name in ("snapshot", "event_log", "keyring_file")}
        cluster = Cluster(config, **files, **self.options)
        cluster.on_event("job", handle, on_missed=self.missed.append)
        self.reader = None
        return cluster

    async def use(self, cluster):
        async def read_all(events):
            async for _ in events:
                pass

        self.reader = asyncio.ensure_future(read_all(cluster.subscribe()))
        self.fired.append(b"%d" % len(self.fired))
        receipts = await cluster.deliver("job", self.fired[-1], handled=True)
        assert receipts.complete
        assert (self.handled, self.missed) == (self.fired, [])

    async def assert_ended(self, cluster, *, at_once):
        assert cluster.closed.done() or not at_once
        async with asyncio.timeout(60):
            await cluster.closed
            if self.reader is not None:
                await self.reader


class BusyMember(Member):
    """A handler still runs when it closes, and needs `seconds` to clean up."""

    def __init__(self, folder, port, seconds, *, must_wait):
        super().__init__(folder, port, seeds=[])
        self.seconds, self.must_wait = seconds, must_wait
        self.began, self.cleaned = [], []

    def make(self):
        async def work(argument):
            self.began.append(argument.name)
            try:
                await asyncio.Event().wait()
            finally:
                await asyncio.sleep(self.seconds)
                self.cleaned.append(argument.name)

        self.began, self.cleaned = [], []
        cluster = super().make()
        cluster.on_event("long", work)
        return cluster

    async def use(self, cluster):
        await super().use(cluster)
        if not self.began:  # or it repeats the run that the last life has interrupted
            await cluster.fire("long")
        await eventually(lambda: self.began)

    async def assert_ended(self, cluster, *, at_once):
        if self.must_wait:
            assert self.cleaned == self.began
        await super().assert_ended(cluster, at_once=at_once or self.must_wait)
        assert self.cleaned == self.began


once_or_again = pytest.mark.parametrize("again", [False, True], ids=["once", "again"])


@pytest.mark.virtual_time
@once_or_again
@pytest.mark.parametrize("cells", ["cancel_starts", "cancel_stops"])
async def test_a_cancel_at_each_turn_of_the_loop_leaves_nothing(
    tmp_path, monkeypatch, cells, again
):
    matrix = Matrix(Member(tmp_path, 7946), monkeypatch, by_turns=True)
    assert await getattr(matrix, cells)(again=again) > 10


@pytest.mark.virtual_time
@once_or_again
async def test_a_cancel_at_each_wait_and_step_cuts_no_clean_up(tmp_path, monkeypatch, again):
    subject = BusyMember(tmp_path, 7946, seconds=2, must_wait=not again)
    assert await Matrix(subject, monkeypatch, pause=0.01).cancel_stops(again=again) > 10


@pytest.mark.virtual_time
async def test_a_step_that_raises_in_virtual_time_skips_no_other(tmp_path, monkeypatch):
    assert await Matrix(Member(tmp_path, 7946), monkeypatch).fail_steps() > 25


@once_or_again
@pytest.mark.parametrize("cells", ["cancel_starts", "cancel_stops"])
async def test_a_cancel_at_each_wait_and_step_leaves_nothing(
    tmp_path, ports, monkeypatch, cells, again
):
    matrix = Matrix(Member(tmp_path, ports.take(), seeds=[]), monkeypatch)
    assert await getattr(matrix, cells)(again=again) > 5


async def test_a_step_that_raises_skips_no_other(tmp_path, ports, monkeypatch):
    assert await Matrix(Member(tmp_path, ports.take(), seeds=[]), monkeypatch).fail_steps() > 25


@pytest.mark.parametrize("turns", range(1, 25, 2))
@pytest.mark.parametrize("spares_close", [False, True])
async def test_a_close_finishes_if_all_tasks_are_cancelled_meanwhile(
    tmp_path, ports, turns, spares_close
):
    """As at the end of `asyncio.run`, or in a signal handler that spares the main task."""
    subject = Member(tmp_path, ports.take())
    before = asyncio.all_tasks()
    await (cluster := subject.make()).start()
    closing = asyncio.ensure_future(cluster.close())
    for _ in range(turns):
        await asyncio.sleep(0)

    for task in (tasks := asyncio.all_tasks() - before):
        if not (spares_close and task is closing):
            task.cancel()
    await asyncio.gather(closing, *tasks, return_exceptions=True)

    if spares_close:
        closing.result()
    await subject.assert_ended(cluster, at_once=False)
    async with subject.make():
        pass


class OneThreadPerJob(ThreadPoolExecutor):
    """Like Python's executor while its threads are busy, it keeps a job whose thread cannot start."""

    def __init__(self):
        super().__init__()
        self.kept = []

    def submit(self, job):
        future = Future()

        def run():
            try:
                future.set_result(job())
            except (OSError, GossipError) as error:
                future.set_exception(error)

        try:
            threading.Thread(target=run).start()
        except RuntimeError:
            self.kept.append(run)
            raise
        return future

    def run_kept_jobs(self):
        for run in self.kept:
            run()


async def test_a_start_at_the_limit_of_threads_leaves_no_lock(tmp_path, ports, monkeypatch):
    """Each start gets one thread more than the last."""
    subject, start = Member(tmp_path, ports.take()), threading.Thread.start
    failures = 0
    for allowed in count():
        executor = OneThreadPerJob()
        asyncio.get_running_loop().set_default_executor(executor)
        started = count()

        def limited(thread, allowed=allowed, started=started):
            if next(started) >= allowed:
                raise RuntimeError("can't start new thread")
            start(thread)

        with monkeypatch.context() as patch, suppress(RuntimeError):
            patch.setattr(threading.Thread, "start", limited)
            async with subject.make():
                pass
        is_limited = next(started) > allowed
        executor.run_kept_jobs()
        async with subject.make() as cluster:
            await subject.use(cluster)
        if not is_limited:
            break
        failures += 1
    assert failures > 5
