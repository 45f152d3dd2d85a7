"""Stores how far each watch and event handler has read the event log.

Each has a progress file ``cursors/IDENTITY-NUMBER``. Its first line is a CRC-32 in eight hex digits,
a space, and the JSON object that the checksum covers: ``version`` and the first fields of
`ReaderState`. A second line of the same form has the others. Release 0.3.0 neither writes nor reads
that one.

The file itself is overwritten, and whatever a kill leaves behind it is ignored. No older state is
kept, because going back to one would repeat events.

The folder is synced when a file is created or renamed. If a power cut took the file away, its handler
would count as new and skip its waiting events in silence. A file that is left empty reports a loss.

The state that begins a run is synced, so that a power cut does not repeat the run; see
`gossip.system.syncs`. The run waits for that, until its burst has spent `MAX_BURST_WAIT` on syncs. So
a catch-up is safe, and a flood is not limited to the disk's rate of syncs. A run need not wait for the
event log's sync. If a cut takes the event from the log and a peer supplies it again, the state's
high-water marks reveal the repeat.

A `latest` run waits up to 2 s until its beginning is synced, and then starts with a warning.
"""

import asyncio
import contextlib
import json
import logging
import os
import re
import stat
import threading
from functools import partial
from itertools import count
from math import inf
from typing import Any, NamedTuple
lazy from collections.abc import Collection
lazy from pathlib import Path

from gossip.errors import CursorError
from gossip.serf.event_log.entries import check_cursor
from gossip.system.files import make_private_folder, sync_file, sync_folder
from gossip.system.log_values import Value
from gossip.system.machine import machine_of
from gossip.system.paths import ABSENT
from gossip.system.records import checked_line, read_line
from gossip.system.syncs import Syncs, SyncThreads
from gossip.system.writer import Job, Writer
lazy from gossip.serf.event_log.latest import StoredLatest

type Floors = tuple[tuple[str, str], ...]
"""The hash of a name, and a cursor. The empty name stands for all that have no floor of their own."""

__all__ = ["Floors", "ProgressFile", "ProgressFiles", "ReaderState"]

log = logging.getLogger(__name__)

VERSION = 1
MAX_LINE = 512
"""Bytes. The first line fits one disk sector, so a kill cannot tear it."""
MAX_FILE = 8192
BLOCK = 4096
"""Bytes. A file that would be longer loses its oldest high-water marks."""
MAX_NAMES = 640
"""Bytes of stored names. With more, none is stored, so that a file never needs a second block."""
MAX_WAIT = 0.25
"""Seconds that a handler waits for a write at most."""
BURST = 0.25
"""A run that begins within this many seconds of the one before belongs to the same burst."""
MAX_BURST_WAIT = 0.5
"""Seconds that a burst spends on syncs. Its further runs do not wait for theirs."""
RETRY_INTERVAL = 1.0
"""Seconds from a failed write to the next attempt. A kill meanwhile loses the reader's place."""
CLOSE_TIMEOUT = 3.0
"""Seconds that closing waits for the disk."""
_NAME = re.compile("[0-9a-f]+-[0-9]+")


class ReaderState(NamedTuple):
    """The saved state of a reader. The texts are cursors of the log; an empty one means "none".

    Attributes:
        after: the reader has dealt with the entries up to here, except for those named below.
        missed: losses that were not reported to the handler yet.
        running_after: a run has begun and not ended. Its events follow this cursor.
        running: the number of those events.
        repeats: how often that run has been repeated.
        delayed_after: the delayed events follow this cursor.
        delayed: the number of those events.
        fingerprints: identify the handler after an edit.
        names: the event names that the handler takes; empty if they are unknown.
        high_water_marks: cover the events that the handler has had; see `high_water`.
        is_ahead: nothing was waiting when the reader ended, but writes of the log had failed. If
            the log now ends too early, the handler has lost nothing by that.
        latest: the latest events of the names for which the handler wants no older one.
        key: names the handler in the journal of runs. An edit does not change it.
        ran: like `latest`, but the last events that the handler has run; see `record`.
        catch_ups: the interrupted runs of a retained event.
        moves: how often the member had moved to another pool when this was saved.
        floors: hide the events that the handler has not inherited; see `inheritance`.
        handled_after: a consumer of the agent's feed has handled all its events from here to `after`.
        has_gap: such a consumer has yet to acknowledge a loss of unknown size.
    """

    after: str
    missed: int = 0
    running_after: str = ""
    running: int = 0
    repeats: int = 0
    delayed_after: str = ""
    delayed: int = 0
    fingerprints: tuple[str, ...] = ()
    names: tuple[str, ...] = ()
    high_water_marks: tuple[tuple[str, int], ...] = ()
    is_ahead: bool = False
    latest: "StoredLatest" = ()
    key: str = ""
    ran: "StoredLatest" = ()
    catch_ups: int = 0
    moves: int = 0
    floors: "Floors" = ()
    handled_after: str = ""
    has_gap: bool = False


_FIRST_LINE = ReaderState._fields[: ReaderState._fields.index("fingerprints")]
_STORED_KEYS = {"fingerprints": "traits", "high_water_marks": "marks"}
"""The fields that have another name in the file."""
UNKNOWN = ReaderState("")
"""Stands for a file that cannot be used."""


class _Folder:
    """What the progress files of one folder share: the threads, and the syncs of the folder."""

    def __init__(self, path: Path) -> None:
        self.path = path
        machine = machine_of()
        self.worker = machine.worker("cursors")
        self.sync_threads = SyncThreads(
            machine, "cursor", "a power cut could repeat a handler's runs"
        )
        self.syncs = Syncs(self.sync_threads, partial(sync_folder, path), self._sync_ended)
        self._has_failed = False  # its last sync

    def note_write(self, *, has_new_name: bool) -> None:
        """Sync the folder if a written file needs that, or if its last sync has failed."""
        if has_new_name or self._has_failed:
            self.syncs.request()

    def _sync_ended(self, error: OSError | None) -> None:
        if error is not None and not self._has_failed:
            log.warning("cannot sync the folder of the handlers' cursors error=%s", Value(error))
        self._has_failed = error is not None


class _Location:
    """Where a file is on the disk. One thread may rename it while another syncs it. Both block."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._guard = threading.Lock()

    def rename(self, new: Path) -> None:
        """Move the file, if it was ever written."""
        with self._guard:
            old, self._path = self._path, new
            with contextlib.suppress(FileNotFoundError):
                old.rename(new)

    def sync(self) -> None:
        """Put the file's content on the disk."""
        with self._guard:
            file = os.open(self._path, os.O_WRONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
        try:
            sync_file(file)
        finally:
            os.close(file)


class ProgressFile:
    """The state of one reader, and its file. Without a `folder`, it is kept in memory only.

    Attributes:
        name: ``IDENTITY-NUMBER``, also without a file.
        state: None for a new reader. Change it with `save` or `save_now`.
        is_deleted: no reader will resume from it.
    """

    def __init__(self, name: str, folder: _Folder | None, state: ReaderState | None) -> None:
        self.name = name
        self.state = state
        self.is_deleted = False
        self._folder = folder
        self._path = folder.path / name if folder else None
        self._submitted = state
        self._has_new_name = state is None
        self._must_sync = False  # after the next write
        self._last_run_at = -inf
        self._burst_wait = 0.0  # seconds that the present burst has spent on syncs
        self._is_failing = self._is_sync_failing = self._is_slow = False
        thread = folder.worker if folder else name
        self._writer = Writer(thread, self._next_job, self._written, RETRY_INTERVAL)
        self._is_sync_due = False  # after the write in flight
        if folder is not None:
            self._location = _Location(folder.path / name)
            self._syncs = Syncs(folder.sync_threads, self._location.sync, self._sync_ended)

    @property
    def path(self) -> Path | None:
        """Its file, if it has one."""
        return self._path

    @property
    def is_stored(self) -> bool:
        """Whether it has a file, and the last write has not failed."""
        return self._path is not None and not self._is_failing

    def save(self, state: ReaderState, within: float) -> None:
        """Set the state, and write it after at most `within` seconds."""
        self.state = state
        if self._path and state != self._submitted:
            self._writer.write_within(within)

    def create_with(self, state: ReaderState) -> None:
        """Set the first state, and write it before any file that is deleted later."""
        self.state = state
        self._must_sync = True
        self._writer.write()

    async def save_now(self, state: ReaderState) -> None:
        """Set the state that begins a run. Wait until it is written and, outside a flood, synced.

        A slow or failing disk ends the wait early, with a warning.
        """
        self.state = state
        self._submitted = None  # an equal state may have been written without a sync
        self._must_sync = True
        clock = asyncio.get_running_loop().time
        if clock() - self._last_run_at >= BURST:
            self._burst_wait = 0.0
        if not self._is_slow and not await self._writer.flush(MAX_WAIT):
            self._is_slow = True
            log.warning(
                "a write is late because this process lacks CPU or the disk is slow;"
                " handlers do not wait for their cursors"
            )
        self._writer.write()
        if self._burst_wait < MAX_BURST_WAIT and not self._is_slow:
            began_at = clock()
            await self._synced()
            self._burst_wait += clock() - began_at
        self._last_run_at = clock()

    async def close(self) -> None:
        """Write the state, and then no more."""
        await self._writer.close(CLOSE_TIMEOUT)
        await self._synced()

    def delete(self) -> None:
        """Remove the file, and write no more."""
        path, self._path, self.is_deleted = self._path, None, True
        if path is not None and self._folder is not None:
            self._folder.worker.submit(partial(path.unlink, missing_ok=True), _report_not_removed)

    def move(self, name: str) -> None:
        """Give the file another name."""
        self.name = name
        if self._path is not None and self._folder is not None:
            self._path, self._submitted = self._folder.path / name, None
            self._folder.worker.submit(partial(self._location.rename, self._path), self._moved)

    async def _synced(self) -> None:
        if self._folder is not None:
            await self._syncs.wait(self._folder.syncs)

    def _moved(self, error: OSError | None) -> None:
        self._has_new_name = True
        _report_not_removed(error)

    def _next_job(self) -> Job | None:
        if self._path and self.state and self.state != self._submitted:
            self._submitted = self.state
            self._is_sync_due, self._must_sync = self._must_sync, False
            return partial(_write, self._path, _encode(self.state))
        self._is_slow = False  # the disk has caught up
        return None

    def _written(self, error: OSError | None) -> None:
        if error is not None:
            if not self._is_failing:
                log.warning("cannot write a handler's cursor, trying again error=%s", Value(error))
            self._is_failing, self._submitted = True, None
            self._must_sync |= self._is_sync_due
            self._has_new_name = True  # `_invalidate` may have replaced the file
            return
        self._is_failing = False
        if self._folder is not None and not self.is_deleted:
            if self._is_sync_due:
                self._syncs.request()
            self._folder.note_write(has_new_name=self._has_new_name)
            self._has_new_name = False

    def _sync_ended(self, error: OSError | None) -> None:
        if error is not None and not self.is_deleted:
            if not self._is_sync_failing:
                log.warning("cannot sync a handler's cursor, trying again error=%s", Value(error))
            self._submitted, self._must_sync = None, True
            self._writer.write_within(RETRY_INTERVAL)
        self._is_sync_failing = error is not None


class ProgressFiles:
    """A member's progress files, in the subfolder `name` of `folder`. None stores nothing."""

    def __init__(self, folder: Path | None, name: str = "cursors") -> None:
        self._path = folder and folder / name
        self._folder: _Folder | None = None  # from the first file until `close`
        self._files: dict[str, ProgressFile] = {}

    async def open(self) -> None:
        """Load the files. A folder that cannot be listed is left as it is, and nothing is stored."""
        if self._path is None:
            return
        try:
            states = await asyncio.to_thread(_read_all, self._path)
        except OSError as error:
            # Every handler looks new now, and its first write would replace its stored place.
            text = "cannot read the handlers' cursors; keeping new ones in memory only error=%s"
            log.warning(text, Value(error))
            self._path = None
            return
        for name, state in states.items():
            self._add(name, state)

    def find(self, identity: str, taken: Collection[ProgressFile | None]) -> ProgressFile | None:
        """Return the first file of an identity that is not taken."""
        own = (file for name, file in self._files.items() if name.startswith(f"{identity}-"))
        return next((file for file in own if file not in taken), None)

    def others(self, taken: Collection[ProgressFile | None]) -> list[ProgressFile]:
        """Return the files that are not taken."""
        return [file for file in self._files.values() if file not in taken]

    def create(self, identity: str) -> ProgressFile:
        """Return an empty `ProgressFile` for a new reader, named ``IDENTITY-NUMBER``.

        The number is the lowest unused one, from 1. Nothing is written until a state is saved.
        """
        return self._add(self._free_name(identity), None)

    def rename(self, file: ProgressFile, identity: str) -> None:
        """Give a file to another identity."""
        if not file.name.startswith(f"{identity}-"):
            name = self._free_name(identity)
            self._files[name] = self._files.pop(file.name)
            file.move(name)

    def keep(self, wanted: Collection[ProgressFile | None]) -> None:
        """Delete all other files."""
        for name in [name for name, file in self._files.items() if file not in wanted]:
            self._files.pop(name).delete()

    async def remove(self, file: ProgressFile) -> None:
        """Delete one file, and wait until that is on the disk, unless the disk is slow."""
        self._files.pop(file.name).delete()
        if (folder := self._folder) is not None:
            removed = asyncio.Event()
            folder.worker.submit(lambda: None, lambda _: removed.set())
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(CLOSE_TIMEOUT):
                    await removed.wait()
            folder.syncs.request()
            await folder.syncs.wait()

    def keep_stored(self) -> None:
        """Delete the files that would not outlast this process."""
        if self._path is None:
            self.keep(())

    async def close(self) -> None:
        """Write what is left, waiting at most `CLOSE_TIMEOUT` for the disk. Idempotent."""
        folder, self._folder = self._folder, None
        if folder is None:
            return
        removed = asyncio.Event()
        folder.worker.submit(lambda: None, lambda _: removed.set())
        try:
            async with asyncio.timeout(CLOSE_TIMEOUT):
                await asyncio.gather(*(file.close() for file in self._files.values()))
                await removed.wait()
        except TimeoutError:
            log.warning("timed out writing the handlers' cursors; recent events may repeat")
        finally:
            folder.sync_threads.close()
            folder.worker.end(lambda: None)

    def _free_name(self, identity: str) -> str:
        names = (f"{identity}-{number}" for number in count(1))
        return next(name for name in names if name not in self._files)

    def _add(self, name: str, state: ReaderState | None) -> ProgressFile:
        if self._path is not None and self._folder is None:
            self._folder = _Folder(self._path)
        self._files[name] = ProgressFile(name, self._folder, state)
        return self._files[name]


def _report_not_removed(error: OSError | None) -> None:
    if error is not None:
        log.warning("cannot remove a handler's cursor error=%s", Value(error))


# The format


def _encode(state: ReaderState) -> bytes:
    if len(json.dumps(state.names)) > MAX_NAMES:
        state = state._replace(names=())
    fields = {_STORED_KEYS.get(name, name): value for name, value in state._asdict().items()}
    first = {"version": VERSION} | {name: fields.pop(name) for name in _FIRST_LINE}
    if state.ran == state.latest:  # as it usually is; this leaves room for the high-water marks
        del fields["ran"]
    for name in ("moves", "floors", "handled_after", "has_gap"):
        if not fields[name]:
            del fields[name]
    content = checked_line(first) + checked_line(fields)
    if len(content) > BLOCK and state.high_water_marks:
        return _encode(state._replace(high_water_marks=state.high_water_marks[8:]))
    return content


def _fields(line: bytes) -> dict[str, Any]:
    if not isinstance(fields := read_line(line), dict):
        raise ValueError("it is damaged")
    return fields


def _decode(content: bytes) -> ReaderState:
    """Parse a file, or raise `ValueError`. Unknown keys and an unusable second line are ignored."""
    first, second, *_ = *content.split(b"\n", 2), b""
    fields = _fields(first[:MAX_LINE])
    if fields.get("version") != VERSION:
        raise ValueError("another release wrote it")
    values: list[Any] = [fields.get(name) for name in _FIRST_LINE]
    for value, example in zip(values, UNKNOWN, strict=False):
        if type(value) is not type(example) or (isinstance(value, int) and value < 0):
            raise ValueError("it is damaged")
        if isinstance(value, str) and value:
            check_cursor(value)
    try:
        more = _fields(second)
        return ReaderState(*values)._replace(
            fingerprints=tuple(map(str, more["traits"])),
            names=tuple(map(str, more["names"])),
            high_water_marks=tuple((str(key), int(number)) for key, number in more["marks"]),
            is_ahead=more["is_ahead"] is True,
            latest=_ranks(more.get("latest", ())),
            key=str(more.get("key", "")),
            ran=_ranks(
                more.get("ran", more.get("latest", ()))
            ),  # release 0.4.0 has only the latter
            catch_ups=int(more.get("catch_ups", 0)),
            moves=int(more.get("moves", 0)),
            floors=_floors(more.get("floors", ())),
            handled_after=str(more.get("handled_after", "")),
            has_gap=more.get("has_gap") is True,
        )
    except ValueError, TypeError, KeyError:
        return ReaderState(*values)


def _ranks(rows: Any) -> StoredLatest:
    return tuple((str(key), int(ltime), str(ident)) for key, ltime, ident in rows)


def _floors(rows: Any) -> Floors:
    floors = tuple((str(key), str(cursor)) for key, cursor in rows)
    for _, cursor in floors:
        check_cursor(cursor)
    return floors


# These functions block


def _read_all(folder: Path) -> dict[str, ReaderState]:
    try:
        names = [path.name for path in folder.iterdir() if _NAME.fullmatch(path.name)]
    except ABSENT:
        return {}
    return {name: _read(folder / name) for name in sorted(names, key=lambda n: (len(n), n))}


def _read(path: Path) -> ReaderState:
    try:
        # A file that cannot be written may be out of date.
        file = os.open(path, os.O_RDWR | os.O_NOFOLLOW)
        try:
            return _decode(os.pread(file, MAX_FILE, 0))
        finally:
            os.close(file)
    except (OSError, ValueError, CursorError) as error:
        log.warning("cannot use a handler's cursor file=%s error=%s", Value(path), Value(error))
        return UNKNOWN


def _write(path: Path, line: bytes) -> None:
    flags = os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK
    try:
        try:
            file = os.open(path, flags, 0o600)
        except FileNotFoundError:
            make_private_folder(path.parent)
            file = os.open(path, flags, 0o600)
        try:
            if os.write(file, line) < len(line):
                raise OSError("the disk is full")
            os.ftruncate(file, len(line))
        finally:
            os.close(file)
    except OSError:
        _invalidate(path)
        raise


def _invalidate(path: Path) -> None:
    """Keep the next start from using an old state. An empty file makes it report a loss.

    A handler whose file could never be created counts as new at that start.
    """
    with contextlib.suppress(OSError):
        if not stat.S_ISLNK(path.lstat().st_mode):
            os.truncate(path, 0)  # unlike a new file, this needs no descriptor and no room
            return
    with contextlib.suppress(OSError):
        path.unlink()
        path.touch(0o600)
