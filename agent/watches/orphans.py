"""Makes a handler's next run wait for its *orphan*: a program that has outlived a killed agent.

Otherwise the old run could finish last, and put an older version back. Ending it with its agent
would cut a deployment off halfway, and kill a handler that restarts the agent.

For the same reason, an agent that stops leaves the orphans alone. They stay in the file, so the next
start waits for them again, and their timeouts begin again.

The file ``events/running`` lists the programs that ran when the last one started:

    {"version": 1, "programs": [[pid, start time, boot ID, the agent's pid, fingerprints]]}

It needs no sync, because a power cut ends the programs too. Nor does an end need a write, because
the next start asks the kernel. No run waits for the file, so a program that starts just before a
kill, or while the disk is full or hangs, is not found again.

A file that cannot be read may list an orphan, so an agent with programs to run does not start.
"""

import asyncio
import json
import logging
import math
import os
import signal
from contextlib import contextmanager, suppress
from functools import partial
from operator import index
lazy from collections.abc import Callable, Iterable, Iterator, Sequence
lazy from pathlib import Path

from agent.logs.lines import Value
from agent.model.watches import ScriptHandler
from agent.process.known import POLL_INTERVAL, KnownProcess
from agent.process.programs import TERM_WAIT
from agent.process.sessions import is_group_running
from agent.process.table import own_lineage
from agent.process.watchdog import signal_group
from agent.watches.identity import describe, fingerprints_of, has_same_filter, predecessors
from gossip.errors import ConfigError
from gossip.system.paths import ABSENT
from gossip.system.stops import run_steps
from gossip.system.tasks import Tasks
from gossip.system.unreadable import warn_unreadable
from gossip.system.writer import Job, Writer
lazy from agent.model.watches import Plan

__all__ = ["Orphan", "Orphans"]

log = logging.getLogger(__name__)

FILE = "running"
VERSION = 1
CLOSE_TIMEOUT = 0.5
"""Seconds that a stopping agent waits for a write that has begun."""
_UNREADABLE = (
    "cannot read {path}: {why}. Only that file tells whether a handler of a killed agent still runs."
    " Let this user read the file and enter its folder, or remove the file if no handler runs"
)


class Orphan:
    """The wait for one orphan. Its limit is the handler's timeout, or comes with an edit or removal.

        runs --its limit--> has had SIGTERM --TERM_WAIT--> has had SIGKILL --TERM_WAIT--> given up

    While it runs, only the program itself counts, so a daemon that it leaves blocks nothing. After
    a signal, its whole process group must end.

    Attributes:
        task: ends when the next run may start.
    """

    def __init__(self, process: KnownProcess, tasks: Tasks) -> None:
        self._process = process
        self._signals = [signal.SIGTERM, signal.SIGKILL]  # those that are still to come
        self._is_group_signalled = False
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._due_at = math.inf
        self.task = tasks.spawn(self._wait())
        self.task.add_done_callback(lambda _: self._cancel_timer())

    def limit(self, seconds: float) -> None:
        """Send SIGTERM after at most `seconds`."""
        if signal.SIGTERM in self._signals and self._loop.time() + seconds < self._due_at:
            self._step_after(seconds)

    def hurry(self) -> None:
        """Send SIGKILL now, if the orphan has had SIGTERM."""
        if self._signals == [signal.SIGKILL]:
            self._step_after(0.0)

    def leave_alone(self) -> None:
        """End the wait without a signal, unless the orphan has had SIGTERM.

        In that case the wait goes on, because the next start could not find the rest of the process
        group once the program itself has ended.
        """
        if signal.SIGTERM in self._signals and self.task.cancel():
            self._cancel_timer()
            log.info("a handler of the killed agent keeps running pid=%d", self._process.pid)

    async def _wait(self) -> None:
        await self._process.wait()
        while self._is_group_signalled and is_group_running(self._process.pid):  # noqa: ASYNC110 - no call waits for a group
            await asyncio.sleep(POLL_INTERVAL)

    def _step_after(self, seconds: float) -> None:
        self._cancel_timer()
        if not self.task.done():
            self._due_at = self._loop.time() + seconds
            self._timer = self._loop.call_later(seconds, self._step)

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def _step(self) -> None:
        if self.task.done():
            return
        if self._signals:
            self._send(self._signals.pop(0))
            self._step_after(TERM_WAIT)
        else:
            log.error("cannot end a handler of the killed agent pid=%d", self._process.pid)
            self.task.cancel()

    def _send(self, number: signal.Signals) -> None:
        pid = self._process.pid
        # The kernel does not reuse the ID of a group, and `_wait` returns once that is empty.
        if not (self._is_group_signalled or self._process.is_orphan()):
            return
        log.warning("ending a handler of the killed agent pid=%d signal=%s", pid, number.name)
        if pid == os.getpgrp():  # it has started this agent in the background
            with suppress(OSError):
                os.kill(pid, number)
        else:
            self._is_group_signalled = signal_group(pid, number)


class Orphans:
    """Stores the running programs of one agent, and finds those of its earlier starts.

    Without a `folder`, it does neither.
    """

    def __init__(self, folder: Path | None) -> None:
        self._path = folder / FILE if folder else None
        # Both have the fingerprints of each program's plan.
        self._own: dict[KnownProcess, tuple[str, ...]] = {}
        self._found: dict[KnownProcess, tuple[str, ...]] = {}
        self._awaited: dict[KnownProcess, Orphan] = {}
        self._tasks = Tasks(log)
        self._writer = Writer("running handlers", self._next_job, self._written)
        self._is_saved = True
        self._is_failing = False
        self._is_closing = False

    async def open(self, plans: Iterable[Plan]) -> None:
        """Find the orphans. `plans` are those of this start.

        Raises:
            ConfigError: the file cannot be read, and one of `plans` might overtake its orphan.
        """
        if self._path is None:
            return
        try:
            self._found = await asyncio.to_thread(_load, self._path)
        except OSError as error:
            if any(isinstance(plan.handler, ScriptHandler) for plan in plans):
                text = _UNREADABLE.format(path=self._path, why=error.strerror or error)
                raise ConfigError(text) from error
            warn_unreadable("the list of running handlers", self._path, error)
            self._path = None

    def of(
        self, plan: Plan, all_plans: Sequence[Plan], formers: Iterable[Sequence[str]]
    ) -> list[Orphan]:
        """Begin to wait for the orphans of a plan that starts, and return them.

        The plan may have been edited since. `formers` are the fingerprints in its progress file, or
        those of the handlers that it inherits from. It takes no orphan that belongs to another of
        `all_plans`. One that belongs to none of them holds all plans with its filter, since any of
        those may be its successor.
        """
        if not self._found:
            return []
        others = (one for one in all_plans if one is not plan)
        new = dict(enumerate(map(fingerprints_of, (plan, *others))))
        own = {new[0], *map(tuple, formers)}
        pairs = predecessors(new, self._found)
        owned = {*new.values(), *(self._found[process] for process in pairs.values())}
        return [
            self._wait_for(process, plan)
            for process, fingerprints in self._found.items()
            if process == pairs.get(0)
            or fingerprints in own
            or (fingerprints not in owned and has_same_filter(fingerprints, new[0]))
        ]

    @contextmanager
    def noting(
        self, loop: asyncio.AbstractEventLoop, fingerprints: tuple[str, ...], pid: int
    ) -> Iterator[None]:
        """List a program while the block lasts. This runs in the program's thread."""
        process = KnownProcess.of_child(pid) if self._path else None
        if process is not None:
            _call(loop, partial(self._add, process, fingerprints))
        try:
            yield
        finally:
            if process is not None:
                _call(loop, partial(self._own.pop, process, None))

    def hurry(self) -> None:
        """Kill the orphans that have had SIGTERM now."""
        for orphan in self._awaited.values():
            orphan.hurry()

    async def close(self) -> None:
        """Wait for the orphans that have had SIGTERM, and leave the others running. Idempotent."""
        self._is_closing = True
        for orphan in self._awaited.values():
            orphan.leave_alone()
        tasks = [orphan.task for orphan in self._awaited.values()]
        await run_steps(
            (lambda: asyncio.wait(tasks)) if tasks else None,
            self._tasks.cancel,
            partial(self._writer.close, CLOSE_TIMEOUT),
        )

    def _wait_for(self, process: KnownProcess, plan: Plan) -> Orphan:
        if process not in self._awaited:
            text = "handler waits for its run from before the agent was killed watch=%s pid=%d"
            log.warning(text, Value(describe(plan)), process.pid)
            orphan = self._awaited[process] = Orphan(process, self._tasks)
            orphan.task.add_done_callback(lambda _: self._forget(process))
            if isinstance(plan.handler, ScriptHandler) and plan.handler.timeout:
                orphan.limit(plan.handler.timeout)
        return self._awaited[process]

    def _forget(self, process: KnownProcess) -> None:
        if not self._is_closing:  # the last write must still list an orphan that was left alone
            del self._found[process]

    def _add(self, process: KnownProcess, fingerprints: tuple[str, ...]) -> None:
        self._own[process] = fingerprints
        self._is_saved = False
        self._writer.write()

    def _next_job(self) -> Job | None:
        if self._path is None or self._is_saved:
            return None
        self._is_saved = True
        # The orphans stay listed, since this agent may be killed too.
        programs = [(*process, prints) for process, prints in (self._found | self._own).items()]
        return partial(_save, self._path, json.dumps({"version": VERSION, "programs": programs}))

    def _written(self, error: OSError | None) -> None:
        if error is not None:
            self._is_saved = False
            if not self._is_failing:
                log.warning("cannot store which handlers are running error=%s", Value(error))
        self._is_failing = error is not None


def _call(loop: asyncio.AbstractEventLoop, function: Callable[[], object]) -> None:
    with suppress(RuntimeError):  # the loop is closed
        loop.call_soon_threadsafe(function)


def _save(path: Path, text: str) -> None:
    path.parent.mkdir(mode=0o700, exist_ok=True)
    new = path.with_suffix(".new")
    new.touch(mode=0o600)
    new.write_text(text)
    new.replace(path)


def _load(path: Path) -> dict[KnownProcess, tuple[str, ...]]:
    """Return the listed programs that may still run without their agent, or raise `OSError`."""
    try:
        document = json.loads(path.read_bytes())
        if document["version"] != VERSION:
            raise ValueError(f"its version is not {VERSION}")
        listed = {
            KnownProcess(index(pid), started, boot, starter): tuple(map(str, fingerprints))
            for pid, started, boot, starter, fingerprints in document["programs"]
        }
    except ABSENT:
        return {}
    except (ValueError, TypeError, KeyError, RecursionError) as error:
        # A power cut can damage the file, and then no program is left.
        log.info("cannot read which handlers were running error=%s", Value(error))
        return {}
    # A handler that runs this agent ends only after it. To `killpg`, 1 would mean all processes.
    spared = {1, *own_lineage()}
    return {
        process: fingerprints
        for process, fingerprints in listed.items()
        if process.pid not in spared and process.is_orphan() is not False
    }
