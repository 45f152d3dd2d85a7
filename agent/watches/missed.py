"""Warns about user events that the agent received and a watch or event handler never got.

Events that wait for a busy handler are lost when the agent stops. A killed agent cannot say so, so
their numbers are kept in a file while they wait, and the next start reports them.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
from typing import TYPE_CHECKING

from agent.logs.lines import Value
from agent.model.watches import POOL, HttpHandler, ScriptHandler
from gossip.system.files import remove_private, write_private
from gossip.system.tasks import Tasks

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from agent.model.watches import Plan

__all__ = ["MissedEvents"]

log = logging.getLogger(__name__)

FILE = "waiting-events.json"
"""In the data directory: a list of [description of a watch, count]. Absent if nothing waits."""
SAVE_INTERVAL = 0.1
"""Seconds from a change to the write."""
RETRY_INTERVAL = 1.0
"""Seconds from a failed write to the next attempt."""
CLOSE_TIMEOUT = 3.0
"""Seconds that closing waits for the disk."""


class MissedEvents:
    """The warnings of one agent's watches. Without a `folder`, nothing is saved.

    Attributes:
        wake: set it when the number of waiting events may have changed.
    """

    def __init__(self, folder: Path | None) -> None:
        self._path = None if folder is None else folder / FILE
        self._waiting: list[tuple[str, Callable[[], int]]] = []
        self.wake = asyncio.Event()
        self._closing = False
        self._saving: asyncio.Task[None] | None = None
        self._tasks = Tasks(log)

    def start(self) -> None:
        """Report the events that the previous run lost, and begin to save the counts."""
        if self._path is not None:
            self._saving = self._tasks.spawn(self._keep_saved(self._path))

    async def close(self) -> None:
        """Remove the file. Call it after the watches have ended and reported their own counts."""
        self._closing = True
        self.wake.set()
        if self._saving is not None:
            await asyncio.wait([self._saving], timeout=CLOSE_TIMEOUT)
        await self._tasks.cancel()

    def report(self, plan: Plan, count: int, reason: str) -> None:
        """Warn that a plan has missed events, unless `count` is 0."""
        _warn(_describe(plan), count, reason)

    @contextlib.contextmanager
    def counting(self, plan: Plan, waiting: Callable[[], int]) -> Iterator[None]:
        """Save the count of a plan's waiting events during the block, and report it at the end."""
        entry = _describe(plan), waiting
        self._waiting.append(entry)
        try:
            yield
        finally:
            self._waiting.remove(entry)
            self.report(plan, waiting(), "stopped before the handler got them")
            self.wake.set()

    async def _keep_saved(self, path: Path) -> None:
        saved = await asyncio.to_thread(_read, path)
        for watch, count in saved or ():
            _warn(watch, count, "the agent was killed before the handler got them")
        failed = False
        while True:
            last = self._closing
            self.wake.clear()
            counts = [(watch, count) for watch, waiting in self._waiting if (count := waiting())]
            try:
                if counts != saved:
                    saved = None
                    await asyncio.to_thread(_write, path, counts)
            except OSError as error:
                if not failed:
                    log.error("cannot write %s, trying again error=%s", FILE, Value(error))
                failed = True
            else:
                saved, failed = counts, False
            if last:
                return
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(RETRY_INTERVAL if failed else None):
                    await self.wake.wait()
            if not self._closing:
                await asyncio.sleep(SAVE_INTERVAL)


def _warn(watch: str, count: int, reason: str) -> None:
    if count:
        log.warning(
            "watch missed events count=%d watch=%s reason=%s", count, *map(Value, (watch, reason))
        )


def _describe(plan: Plan) -> str:
    """Name a plan by its filter and program. Arguments and URLs may hold secrets."""
    if plan.kind == POOL:
        names = (f"{one.kind}:{one.name}" if one.name else one.kind for one in plan.filters)
        return f"event handler for {','.join(names)}"
    name = dict(plan.query).get("name")
    events = f"event {name}" if name else "all events"
    if isinstance(plan.handler, ScriptHandler):
        return f"{events} to {plan.handler.args[0]}"
    return f"{events} by HTTP" if isinstance(plan.handler, HttpHandler) else events


def _read(path: Path) -> list[tuple[str, int]] | None:
    """Return the saved counts, or None if the file is unusable."""
    try:
        return [(str(watch), int(count)) for watch, count in json.loads(path.read_bytes())]
    except FileNotFoundError:
        return []
    except (OSError, ValueError, TypeError, OverflowError, RecursionError) as error:
        log.warning("watches may have missed events; cannot read %s error=%s", FILE, Value(error))
        return None


def _write(path: Path, counts: list[tuple[str, int]]) -> None:
    if counts:
        write_private(path, json.dumps(counts).encode())
    else:
        remove_private(path)
