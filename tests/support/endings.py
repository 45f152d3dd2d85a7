"""Interrupts a start or a stop at every point, and checks that it has finished all the same.

A *cell* is one life of a member, in which one thing goes wrong:

    cancel_starts   the start is cancelled at its Nth point
    cancel_stops    the stop is cancelled at its Nth point
    fail_steps      the Nth step of the stop raises, after it has done its work

A cancellation comes once, or at every turn from then on, as in a scope of anyio. The points are
either the turns of the loop, or the waits of the operation and the steps of its stops. The steps are
those that `gossip.system.stops` runs, at any depth, so a new one is covered without a change here.

After each cell the ports and the locks must be free at once, and no task, thread or descriptor may
stay. The next life then finds each earlier event handled once.
"""

import asyncio
import fcntl
import os
import socket
import threading
import types
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path

from gossip.system import stops
from simulations.virtual import VirtualLoop
from tests.support import internals
from tests.support.agents import eventually

MAX_POINTS = 1000
EXECUTOR = "executor"


class InjectedError(Exception):
    pass


class Subject:
    """One kind of member. Each life gets the same folder and the same ports."""

    def __init__(self, folder, ports):
        self.folder = folder
        self.ports = ports

    def make(self):
        """Return a new member with `start` and `close`."""
        raise NotImplementedError

    async def use(self, member):
        """Do some work, and assert that nothing of the earlier lives is lost or repeated."""
        raise NotImplementedError

    async def after_failed_start(self, member):
        """Do what the member's contract asks of its caller."""

    async def assert_ended(self, member, *, at_once):
        """Assert what else the member promises about its end."""


class Matrix:
    """The cells of one subject.

    `by_turns` makes each turn of the loop a point. `pause` is the seconds between repeated
    cancellations; without any, the loop spins and leaves the subject's threads little time.
    """

    def __init__(self, subject, monkeypatch, *, by_turns=False, pause=0):
        self._pause = pause
        self._subject = subject
        self._by_turns = by_turns
        self._is_virtual = isinstance(asyncio.get_running_loop(), VirtualLoop)
        self._before_step = self._after_step = _nothing
        self._baseline = None
        run_step = internals.run_step(stops)

        async def watched(step):
            self._before_step()
            await run_step(step)
            self._after_step()

        monkeypatch.setattr(stops, internals.run_step.name, watched)
        if not self._is_virtual:  # a busy machine must not turn a step into a slow one
            monkeypatch.setattr(stops, "CANCELLED_WAIT", 60)
            monkeypatch.setattr(stops, "MAX_CANCELS", 10**9)
            executor = ThreadPoolExecutor(thread_name_prefix=EXECUTOR)
            asyncio.get_running_loop().set_default_executor(executor)

    async def cancel_starts(self, *, again):
        async def cell(point):
            member = self._subject.make()
            was_cancelled, has_succeeded = await self._cancel(member.start(), point, again)
            if has_succeeded:
                await member.close()
            else:
                await self._subject.after_failed_start(member)
            await self._check(member)
            await self._plain_life()
            return was_cancelled

        return await self._all(cell)

    async def cancel_stops(self, *, again):
        async def cell(point):
            member = await self._started()
            was_cancelled, _ = await self._cancel(member.close(), point, again)
            await self._check(member)
            return was_cancelled

        return await self._all(cell)

    async def fail_steps(self):
        async def cell(point):
            member, steps, raised = await self._started(), count(1), []

            def fail():
                if next(steps) == point:
                    raised.append(InjectedError())
                    raise raised[0]

            self._after_step, caught = fail, []
            try:
                await member.close()
            except InjectedError as error:
                caught.append(error)
            finally:
                self._after_step = _nothing
            assert caught == raised
            await self._check(member)
            return bool(raised)

        return await self._all(cell)

    async def _all(self, cell):
        """Run cells until a point comes too late to hit. Return how many have hit."""
        before = asyncio.all_tasks(), _threads()
        await self._plain_life()  # it opens what a process opens only once
        await eventually(lambda: asyncio.all_tasks() <= before[0] and _threads() <= before[1])
        self._baseline = (*before, _descriptors())
        for point in range(1, MAX_POINTS):
            with _named(point):
                if not await cell(point):
                    await self._plain_life()
                    return point - 1
        raise AssertionError("the operation never ends")

    async def _started(self):
        member = self._subject.make()
        await member.start()
        await self._subject.use(member)
        return member

    async def _plain_life(self):
        await (await self._started()).close()

    async def _cancel(self, work, point, again):
        """Return whether the cancellation came in time, and whether the work has succeeded."""
        loop, points, hits = asyncio.get_running_loop(), count(1), []

        def cancel():
            if task.cancel():
                hits.append(point)
                if again:
                    loop.call_later(self._pause, cancel)

        def count_point():
            if next(points) == point:
                loop.call_soon(cancel)

        task = asyncio.ensure_future(work if self._by_turns else _with_waits(work, count_point))
        if self._by_turns:
            for _ in range(point):
                await asyncio.sleep(0)
            cancel()
        else:
            self._before_step = count_point
        await asyncio.wait([task], timeout=60)
        self._before_step = _nothing
        assert task.done(), "it hangs"
        if not task.cancelled():
            task.result()
        return bool(hits), not task.cancelled()

    async def _check(self, member):
        await self._subject.assert_ended(member, at_once=not self._is_virtual)
        locked = _locked_files(self._subject.folder)
        assert not locked, locked
        if not self._is_virtual:  # there, the next start shows it
            taken = _taken(self._subject.ports)
            assert not taken, taken
        await eventually(lambda: not self._leftovers(), what=lambda: str(self._leftovers()))

    def _leftovers(self):
        tasks, threads, descriptors = self._baseline
        added = _descriptors() - descriptors
        return [*(asyncio.all_tasks() - tasks), *(_threads() - threads), *added]


def _nothing():
    pass


@contextmanager
def _named(point):
    try:
        yield
    except BaseException as error:
        error.add_note(f"in the cell of point {point}")
        raise


async def _with_waits(work, on_wait):
    """Run a coroutine, and call `on_wait` whenever it suspends."""

    @types.coroutine
    def drive():
        resume, value = work.send, None
        while True:
            try:
                awaited = resume(value)
            except StopIteration:
                return
            on_wait()
            try:
                resume, value = work.send, (yield awaited)
            except asyncio.CancelledError as error:
                resume, value = work.throw, error

    await drive()


def _threads():
    """All but the idle threads of the loop's executor, which belong to the loop."""
    return {thread for thread in threading.enumerate() if not thread.name.startswith(EXECUTOR)}


def _descriptors():
    """The open descriptors, each with the identity of its file."""
    found = set()
    for path in Path("/dev/fd").iterdir():
        with suppress(OSError):  # such as that of the listing
            status = os.fstat(int(path.name))
            found.add((int(path.name), status.st_dev, status.st_ino))
    return found


def _locked_files(folder):
    locked = []
    for path in folder.rglob("*"):
        if path.is_file() and "catalog" not in path.name:  # closing those would drop SQLite's locks
            with suppress(FileNotFoundError), path.open("rb") as file:
                try:
                    fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                except BlockingIOError:
                    locked.append(path.name)
    return locked


def _taken(ports):
    taken = []
    for port in ports:
        for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
            with socket.socket(type=kind) as sock:
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, kind == socket.SOCK_STREAM)
                try:
                    sock.bind(("127.0.0.1", port))
                except OSError:
                    taken.append((port, kind))
    return taken
