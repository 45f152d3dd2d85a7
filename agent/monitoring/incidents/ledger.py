"""Keeps the entries and the marks of user events within fixed sizes, and their file up to date."""

import asyncio
import json
import logging
from contextlib import suppress
from functools import partial
lazy from collections.abc import Callable
lazy from pathlib import Path

from agent.logs.lines import Value
from agent.monitoring.incidents.entry import Entry, Gap, Horizon, Mark, identify
from agent.monitoring.incidents.incident import Kind
from agent.monitoring.incidents.stored import (
    HEADER,
    MAX_FILE_BYTES,
    Stored,
    append,
    entry_line,
    line,
    mark_line,
    removal_line,
)
from gossip.system.files import write_private
from gossip.system.writer import Job, Writer
lazy from gossip.system.machine import Machine
lazy from gossip.system.worker import Worker

__all__ = ["RETENTION", "Ledger"]

log = logging.getLogger(__name__)

RETENTION = 30 * 86400.0
"""Seconds for which an entry is kept after its end."""
MAX_ENTRY_BYTES = 2 << 20
"""The size of all entries as they are stored. Beyond it, a quarter is dropped, workers first."""
MAX_MARK_BYTES = 512 << 10
"""The same for marks. They have their own bound, so that events never displace incidents."""
MIN_REWRITE_BYTES = 32 << 10
"""The file is rewritten when it exceeds twice its useful content by this much."""
CLOSE_TIMEOUT = 2.0
"""Seconds that a stopping agent waits for the last write."""


class Ledger:
    """The history in memory. With a `path`, `save` also writes it, on a thread.

    Attributes:
        entries: by their number, in the order in which they were first recorded.
        marks: by name and minute, oldest first.
        has_past: the file told of an earlier start.
        version: grows whenever an entry is added or changed.
    """

    def __init__(self, path: Path | None, machine: Machine) -> None:
        self.entries: dict[int, Entry] = {}
        self.marks: dict[tuple[str, float], Mark] = {}
        self.horizon = Horizon(now := machine.wall(), Gap.NEW, now)
        self.has_past = False
        self.version = 0
        self._path, self._machine = path, machine
        self._worker: Worker | None = None
        self._lines: dict[int, bytes] = {}
        self._unsaved: dict[int, Entry] = {}
        self._unsaved_marks: dict[tuple[str, float], Mark] = {}
        self._number = self._entry_bytes = self._mark_bytes = 0
        self._file_bytes = 0  # 0 if the file must be rewritten
        self._writer: Writer | None = None
        self._save: tuple[bytes, bytes, bool] | None = None  # from `save`, for `_next_job`
        self._unwritten: Entry | None = None

    # Recording

    def put(self, entry: Entry) -> None:
        """Add an entry, or note that it has changed."""
        self.version += 1
        if not entry.number:
            entry.number = self._number = self._number + 1
        self.entries[entry.number] = self._unsaved[entry.number] = entry

    def gap(self, why: Gap, start: float, end: float | None) -> Entry:
        """Add a time that is not seen."""
        key = identify(Kind.NOT_SEEN, why.value, start)
        self.put(entry := Entry(key, Kind.NOT_SEEN, "", start, end, subject=why))
        return entry

    def mark(self, name: str, *, token: str = "") -> None:
        """Count a user event that arrives now, or else note the name of the `token` that fired one."""
        at = self._machine.wall()
        key = name, at // 60
        old = self.marks.get(key)
        _, first_at, events, tokens = old or Mark(name, at, 0)
        if not token:
            events += 1
        elif token not in tokens:
            tokens = (*tokens, token)
        new = Mark(name, first_at, events, tokens)
        self.marks[key] = self._unsaved_marks[key] = new
        if old and old.tokens == tokens:
            return
        self._mark_bytes += _mark_size(new) - (_mark_size(old) if old else 0)
        if self._mark_bytes > MAX_MARK_BYTES:
            if self.horizon.marks <= self.horizon.entries:
                log.warning("the history drops its oldest event marks bytes=%d", MAX_MARK_BYTES)
            while self._mark_bytes > MAX_MARK_BYTES * 0.75:
                self._drop_mark(next(iter(self.marks)))

    def follow_clock(self, step: float) -> None:
        """Move the open entries along with a clock that was set, so that they keep their length."""
        for entry in self.entries.values():
            if entry.end is None and entry.kind is not Kind.NOT_SEEN:
                entry.start += step
                entry.members = {name: round(at + step, 3) for name, at in entry.members.items()}
                entry.ends = {name: round(at + step, 3) for name, at in entry.ends.items()}
                self.put(entry)

    def expire(self) -> None:
        """Drop what is older than `RETENTION`."""
        oldest = self._machine.wall() - RETENTION
        for entry in [one for one in self.entries.values() if (one.end or oldest) < oldest]:
            self._drop(entry, Gap.NEW)
        for key in [key for key, mark in self.marks.items() if mark.at < oldest]:
            self._drop_mark(key)

    def _drop(self, entry: Entry, why: Gap | None = None) -> None:
        del self.entries[entry.number]
        self._unsaved.pop(entry.number, None)
        self._entry_bytes -= len(self._lines.pop(entry.number, b""))
        if why is not None:
            until = max(self.horizon.entries, entry.end or self._machine.wall())
            self.horizon, self._file_bytes = self.horizon._replace(entries=until, why=why), 0

    def _drop_mark(self, key: tuple[str, float]) -> None:
        mark = self.marks.pop(key)
        self._unsaved_marks.pop(key, None)
        self._mark_bytes -= _mark_size(mark)
        self.horizon, self._file_bytes = self.horizon._replace(marks=mark.at), 0

    def _keep(self, entry: Entry, text: bytes) -> None:
        self._entry_bytes += len(text) - len(self._lines.get(entry.number, b""))
        self.entries[entry.number], self._lines[entry.number] = entry, text
        if entry.kind is Kind.LEFT and not entry.members:  # all of them have restarted
            self._drop(entry)

    def _trim_workers(self) -> list[bytes]:
        """Drop the oldest entries of workers if the history is full. Return the lines that say so.

        The horizon stays, since all other entries are still complete. The file is not rewritten:
        if incidents nearly fill the history, this happens at each save.
        """
        if self._entry_bytes <= MAX_ENTRY_BYTES:
            return []
        lines = []
        of_workers = (one for one in self.entries.values() if one.is_of_workers)
        for entry in sorted(of_workers, key=lambda one: one.end or 0):
            if self._entry_bytes > MAX_ENTRY_BYTES * 0.75:
                self._drop(entry)
                lines.append(removal_line(entry))
        return lines

    def _trim(self) -> None:
        if self._entry_bytes <= MAX_ENTRY_BYTES:
            return
        log.warning("the history is full; dropping its oldest entries bytes=%d", MAX_ENTRY_BYTES)
        for entry in sorted(self.entries.values(), key=lambda one: (one.end is None, one.end or 0)):
            if self._entry_bytes > MAX_ENTRY_BYTES * 0.75:
                self._drop(entry, Gap.FULL)

    # The file

    def worker(self) -> Worker | None:
        """Return the thread for the file, if there is one. It may be shared until `close`."""
        if self._worker is None and self._path is not None:
            self._worker = self._machine.worker("history")
        return self._worker

    async def load(self) -> None:
        """Read the file, and add the time since its last record as a gap."""
        path, worker = self._path, self.worker()
        if path is None or worker is None:
            return
        self._writer = Writer(worker, self._next_job, self._written)
        stored = Stored()
        error = await self._submit(partial(stored.read, path))
        if isinstance(error, FileNotFoundError):
            return
        if error is not None:
            await self._set_aside(path, error)
            return
        now = self._machine.wall()
        self.has_past, self._number = True, max(stored.entries, default=0)
        self.horizon = stored.horizon or Horizon(now, Gap.DAMAGED, now)
        for entry, text in stored.entries.values():
            self._keep(entry, text)
        self._end_impaired(stored.seen or 0)
        self.marks = {(mark.name, mark.at // 60): mark for mark in stored.marks}
        self._mark_bytes = sum(map(_mark_size, self.marks.values()))
        if stored.damaged or stored.ending is Gap.DAMAGED:
            log.warning("the history is damaged; the loss is marked path=%s", Value(path))
        elif stored.is_current:
            self._file_bytes = stored.size
        for start, end in stored.damaged:
            self.gap(Gap.DAMAGED, start, max(start, end))
        if stored.seen is not None:
            self.gap(stored.ending, min(stored.seen, now), now)
            if stored.seen > now:
                self.gap(Gap.CLOCK_BACK, now, now)
                self.follow_clock(now - stored.seen)  # it was set back by at least that

    def _end_impaired(self, at: float) -> None:
        """End the entries whose evidence was only in the memory of the previous start."""
        for entry in self.entries.values():
            if entry.kind is Kind.IMPAIRED and entry.end is None:
                entry.end = max(entry.start, at)
                self.put(entry)

    async def _set_aside(self, path: Path, error: OSError) -> None:
        """Keep a file that a later release, or the operator, may be able to read."""
        self.horizon = self.horizon._replace(why=Gap.UNREADABLE)
        aside = path.with_suffix(".unread")
        if await self._submit(partial(path.replace, aside)):
            self._path, outcome = None, "keeping a new one in memory only"
        else:
            outcome = f"moved to {aside.name}"
        log.warning(
            "cannot read the history; %s path=%s error=%s", outcome, *map(Value, (path, error))
        )

    def save(self, seen: float, ending: str = "seen") -> None:
        """Write the changes, and that they are complete up to `seen`. It never waits.

        The regular calls also repeat a failed write, so that it has a current `seen`.
        """
        if self._save is not None:  # the disk is slow; one rewrite replaces both
            self._file_bytes = 0
        has_entries = bool(self._unsaved)
        changes = self._encode()
        if self._writer is not None:  # a file that was not loaded must not be replaced
            self._save = changes, line(ending, seen), has_entries
            self._writer.write()

    async def close(self, seen: float) -> None:
        """Write the last changes, and end the thread. Idempotent."""
        worker, self._worker = self._worker, None
        if worker is None:
            return
        self.save(seen, "stopped")
        try:
            if self._writer and not await self._writer.close(CLOSE_TIMEOUT):
                path = Value(self._path)
                log.warning("not waiting for the last write of the history path=%s", path)
        finally:
            worker.end(self._next_job() or (lambda: None))  # a slow disk has until the exit

    def _next_job(self) -> Job | None:
        save, self._save = self._save, None
        if save is None or self._path is None:
            return None
        changes, last_line, has_entries = save
        data = changes + last_line
        size = self._file_bytes
        limit = min(2 * (self._entry_bytes + self._mark_bytes) + MIN_REWRITE_BYTES, MAX_FILE_BYTES)
        if size and size + len(data) <= limit:
            self._file_bytes += len(data)
            return partial(append, self._path, data, size, sync=has_entries)
        marks = (mark_line(mark) for mark in self.marks.values())
        head = HEADER, line("horizon", self.horizon)
        data = b"".join((*head, *self._lines.values(), *marks, last_line))
        self._file_bytes = len(data)
        return partial(write_private, self._path, data)

    def _encode(self) -> bytes:
        """Return the lines of what has changed, and enforce the size."""
        lines = [mark_line(mark) for mark in self._unsaved_marks.values()]
        for entry in list(self._unsaved.values()):
            lines.append(entry_line(entry))
            self._keep(entry, lines[-1])
        self._unsaved, self._unsaved_marks = {}, {}
        lines += self._trim_workers()
        self._trim()
        return b"".join(lines)

    def _submit(self, work: Callable[[], object]) -> asyncio.Future[OSError | None]:
        assert self._worker is not None  # noqa: S101 - set by `load`
        done: asyncio.Future[OSError | None] = asyncio.get_running_loop().create_future()

        def run() -> None:
            work()

        def finish(error: OSError | None) -> None:
            with suppress(asyncio.InvalidStateError):  # the caller was cancelled
                done.set_result(error)

        self._worker.submit(run, finish)
        return done

    def _written(self, error: OSError | None) -> None:
        now = self._machine.wall()
        if error is not None:
            self._file_bytes = 0
            if self._unwritten is None:
                log.warning(
                    "cannot write the history; keeping it in memory path=%s error=%s",
                    Value(self._path),
                    Value(error),
                )
                self._unwritten = self.gap(Gap.UNWRITTEN, now, None)
        elif (entry := self._unwritten) is not None:
            log.info("the history is written again")
            entry.end, self._unwritten = max(entry.start, now), None
            self.put(entry)


def _mark_size(mark: Mark) -> int:
    """Return no less than the length of a mark's line."""
    return len(json.dumps(mark.name)) + sum(len(token) + 5 for token in mark.tokens) + 50
