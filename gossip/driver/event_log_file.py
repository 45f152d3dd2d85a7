"""Writes the event log to disk in a background thread, before its entries are released.

One write is in flight at a time, and takes all entries that came during the one before. An entry is
released to readers when its write has ended, or after `MAX_DELAY`. While the disk fails or hangs,
the log goes on in memory. After an error the whole file is rewritten, since it may end in half a
frame.

While nobody waits for new entries, their write is *put off*. It then takes place in a turn of the
driver that was due anyway, which saves a wake-up, and it serves all events since the last one.
After a write of several entries, the next one *gathers*: it waits until the loop stops adding more.

Each append is then synced by another thread; see `gossip.system.syncs`. Only `synced` and `close`
wait for that, and neither readers nor later appends do. A rewrite syncs before it replaces the file,
in the writing thread, because a power cut could otherwise take the whole log. So a rewrite that
only drops expired entries is postponed while syncs are slow.

While no reader and no further entry waits for an append, its result is *held*: the loop collects it
when the sync has ended. A lone fire then wakes the loop once instead of twice.
"""

import asyncio
import contextlib
import logging
from functools import partial
lazy from collections import Counter
lazy from collections.abc import Awaitable, Callable, Iterable
lazy from pathlib import Path

from gossip.errors import ConfigError
from gossip.serf.event_log.entries import size_of
from gossip.serf.event_log.stored import NewerFormatError, StoredLog
from gossip.system.held_result import HeldResult
from gossip.system.locked_file import InUseError, LockedFile
from gossip.system.paths import may_exist
from gossip.system.syncs import Syncs, SyncThreads
lazy from gossip.serf.event_log.entries import Extent
lazy from gossip.serf.event_log.log import EventLog
lazy from gossip.serf.node import Node
lazy from gossip.system.machine import Machine
lazy from gossip.system.worker import Done

__all__ = ["EventLogWriter"]

logger = logging.getLogger(__name__)

MAX_DELAY = 0.25
"""Seconds that an entry waits for the disk at most."""
PUT_OFF, PUT_OFF_AT_MOST = 0.5, 1.0
"""Seconds after which a write that was put off joins the next turn, and after which it gets its own."""
MAX_PUT_OFF = 128
"""Entries whose write is put off. The snapshot waits with them, and must lag by under `CLOCK_GAP`."""
MAX_PUT_OFF_SHARE = 0.25
"""The share of the log's size that they may take, so that none is pushed out before its release."""
QUIET_TURNS, MAX_GATHERING = 4, 0.005
"""Gathering ends after this many turns of the loop without a new entry, or this many seconds.
An HTTP request needs three turns from its arrival to its event."""
SLOW = 1.0
"""Seconds after which an unfinished write is logged."""
HUNG = 30.0
"""Seconds after which an unfinished write counts as failing. A busy disk needs less."""
FIRST_RETRY, LAST_RETRY = 1.0, 8.0
"""The pause after an error doubles between these many seconds."""
CLOSE_TIMEOUT = 3.0
"""Seconds that closing waits for the disk."""
_LATE = (
    "a write is late because this process lacks CPU or the disk is slow;"
    " events do not wait for the event log"
)


class EventLogWriter:
    """Keeps a file up to date with a node's log. Call `write_changes` after the node's inputs.

    Args:
        path: the file.
        log: a new log, which `open` fills.
        stats: counts ``event_log_writes``, ``event_log_rewrites`` and ``event_log_errors``.
        machine: supplies the clocks and the thread.
        release: called with the extent up to which entries may be released.
        is_awaited: whether somebody waits for the withheld entries.
    """

    def __init__(
        self,
        path: Path,
        log: EventLog,
        stats: Counter[str],
        machine: Machine,
        *,
        release: Callable[[Extent], None],
        is_awaited: Callable[[], bool],
    ) -> None:
        self._path = path
        self._file = LockedFile(path, "event log")
        self._stored = StoredLog(log)
        self._sync_threads = SyncThreads(
            machine, "event log", "a power cut could lose confirmed events"
        )
        self._syncs = Syncs(self._sync_threads, self._file.sync, self._sync_ended)
        self._entries = log.entries
        self._stats = stats
        self._machine = machine
        self._release = release
        self._is_awaited = is_awaited
        self._loop = asyncio.get_running_loop()
        self._idle = asyncio.Event()
        self._idle.set()
        self._node: Node | None = None
        self._whole = True
        self._released = self._writing = self._written = log.entries.extent
        self._began_at = self._retry_at = self._pause = 0.0
        self._deadlines: tuple[float, float] | None = None  # of the write in flight, and the next
        self._timer: asyncio.TimerHandle | None = None
        self._later: asyncio.TimerHandle | None = None  # while a write is put off
        self._held: HeldResult | None = None  # of the append in flight
        # When the writing thread started a sync, on the machine's clock. None if the loop starts it.
        self._sync_began_at: float | None = None
        self._due_at = self._timer_at = 0.0
        self._hurried = 0  # entries appended
        self._was_shared = self._is_gathering = self._is_frequent = False
        self._is_late = self._is_logged = self._closing = False
        self._is_deleted = False  # set by the thread
        self._freed: asyncio.Future[OSError | None] | None = None  # after a cancelled `close`

    async def open(self) -> bool:
        """Load the file. Return False if it must be left alone; the log is then in memory only.

        Raises:
            ConfigError: another node uses the file.
        """
        is_usable = await self._file.load(self._load)
        if is_usable:
            self._worker = self._machine.worker("event log")
            self._released = self._writing = self._written = self._entries.extent
        return is_usable

    def _load(self) -> bool:
        existed = may_exist(self._path)  # a log in a closed folder must not be replaced later
        try:
            data = self._file.open()
            if existed:
                self._stored.load(data, self._machine.clock(), self._machine.wall())
        except InUseError:
            raise
        except (ConfigError, NewerFormatError) as error:
            self._file.close()
            self._stats["event_log_errors"] += 1
            logger.warning("event log %s is not used; events stay in memory: %s", self._path, error)
            return not existed  # a new file may become possible, as when a full disk is cleared
        if self._stored.damaged:
            logger.warning(
                "event log %s is damaged: readers get a gap, and events may repeat", self._path
            )
        self._whole = self._stored.damaged or not existed
        if not existed:  # spares a first start the sync of a rewrite
            with contextlib.suppress(OSError):  # the rewrite reports it
                image = self._stored.image(self._machine.clock(), self._machine.wall())
                self._file.append(b"".join(image), sync=False)
                self._whole = False
        return True

    def write_changes(self, node: Node) -> None:
        """Write what has changed, unless a write is in flight or can be put off."""
        self._node = node
        if self._held is not None and (self._stored.unsaved or self._is_awaited()):
            self._held.want()
        if self._puts_off(node):
            return
        if self._later is not None:
            self._later.cancel()
            self._later = None
        is_free = self._idle.is_set() and not (self._closing or self._is_gathering)
        if is_free and self._loop.time() >= self._retry_at:
            if self._was_shared and self._entries.extent > self._writing:
                self._is_gathering = True
                self._gather(self._loop.time() + MAX_GATHERING, 0, QUIET_TURNS)
            else:
                self._write_if_needed(node)
        if not self._idle.is_set() and self._loop.time() - self._began_at >= SLOW:
            self._report(_LATE)
        if self._entries.extent > self._released:
            if self._pause or self._is_late:
                self._release_until(self._entries.extent)
            else:
                self._set_deadline()

    @property
    def is_put_off(self) -> bool:
        """Whether a write is put off."""
        return self._later is not None

    @property
    def is_failing(self) -> bool:
        """Whether the last write failed, hangs, or went to a file that has been deleted."""
        hangs = not self._idle.is_set() and self._loop.time() - self._began_at >= HUNG
        return self._pause > 0 or hangs or self._is_deleted

    @property
    def keeps_up(self) -> bool:
        """Whether new entries are written before their release, to a file that will be found."""
        return not (self._pause or self._is_late or self._is_deleted)

    @property
    def was_damaged(self) -> bool:
        """Whether `open` could load only a part of the file."""
        return self._stored.damaged

    def hurry(self) -> None:
        """Do not put off the write of the entries that the log has now."""
        self._hurried = self._entries.appended
        if self._node is not None:
            self.write_changes(self._node)

    async def synced(self, released: Callable[[Extent], Awaitable[None]]) -> None:
        """Wait until the entries that the log has now would outlast a power cut.

        `released` must cause a turn of the driver, and wait for the release of an extent.
        If the disk is slow or fails, this returns without the sync, and there is a warning.
        """
        extent, began_at = self._entries.extent, self._machine.clock()
        self._hurried = self._entries.appended
        await released(extent)
        if extent <= self._written:
            waited = 0.0
            if self._sync_began_at is not None:  # it has run while the append's result was held
                waited = self._machine.clock() - max(began_at, self._sync_began_at)
            await self._syncs.wait(waited=waited)
        else:  # their write has failed, or has used up the wait
            self._report(_LATE)

    async def close(self) -> None:
        """Write and sync the rest and close the file, waiting at most `CLOSE_TIMEOUT` for the disk."""
        if self._closing:
            if self._freed is not None:
                await asyncio.wait([self._freed], timeout=CLOSE_TIMEOUT)
            return
        self._closing = True
        self._collect()
        try:
            async with asyncio.timeout(CLOSE_TIMEOUT):
                await self._idle.wait()
                if self._node is not None:
                    self._write_if_needed(self._node)
                await self._idle.wait()
                await self._syncs.wait()
                self._submit(self._file.close, self._done)
                await self._idle.wait()
        except TimeoutError:
            logger.warning("timed out writing the event log; recent events may repeat")
        except asyncio.CancelledError:
            self._freed = self._worker.begin(self._file.close)
            raise
        finally:  # also after cancellation or a timeout
            self._sync_threads.close()
            self._worker.end(self._file.close)
            self._release_until(self._entries.extent)
            for timer in (self._timer, self._later):
                if timer is not None:
                    timer.cancel()

    def _puts_off(self, node: Node) -> bool:
        taken, _ = self._writing
        if not 0 < self._entries.appended - taken <= MAX_PUT_OFF or self._hurried > taken:
            return False
        if self._is_awaited() or self._whole or self._closing or self._stored.has_new_floor:
            return False
        size = sum(map(size_of, self._entries.newest(self._entries.appended - taken)))
        if size > MAX_PUT_OFF_SHARE * node.config.event_log_size:
            return False
        if self._later is None:
            self._due_at = self._loop.time() + PUT_OFF
            self._later = self._loop.call_later(PUT_OFF_AT_MOST, self.hurry)
        return self._loop.time() < self._due_at

    def _gather(self, deadline: float, seen: int, turns: int) -> None:
        if self._entries.appended != seen:
            turns = QUIET_TURNS
        if turns and self._loop.time() < deadline:
            self._loop.call_soon(self._gather, deadline, self._entries.appended, turns - 1)
        elif self._node is not None:
            self._was_shared = self._is_gathering = False
            self.write_changes(self._node)

    def _write_if_needed(self, node: Node) -> None:
        stored, file, now = self._stored, self._file, node.local_time
        is_stale = stored.must_be_rewritten(file.size, node.config.event_retention, now)
        if self._whole or (is_stale and not self._syncs.is_slow):
            frames = stored.image(now, self._machine.wall())
            self._stats["event_log_rewrites"] += 1
            self._submit(lambda: self._rewrite(frames), self._done)
            self._whole = False
        elif stored.unsaved:
            frames = stored.take(now, self._machine.wall())
            self._stats["event_log_writes"] += 1
            self._begin_append(partial(self._append, frames))

    def _begin_append(self, append: Callable[[], None]) -> None:
        def append_and_note_time() -> None:
            append()
            self._sync_began_at = self._machine.clock()

        self._sync_began_at = None
        append_and_sync = self._syncs.after(append_and_note_time)
        if append_and_sync is None:
            self._submit(append, self._appended)
            return
        self._held = HeldResult(append_and_sync, self._appended)
        has_deadline = self._entries.extent > self._released  # it ends the hold if the sync hangs
        if self._closing or self._is_awaited() or not has_deadline:
            self._held.want()
        self._submit(self._held.run, None)

    def _collect(self) -> None:
        """Take a held result now, or as soon as its append has ended."""
        if self._held is not None:
            self._held.want()

    def _rewrite(self, frames: Iterable[bytes]) -> None:
        """Replace the file. Blocks."""
        self._file.rewrite(frames)
        self._is_deleted = False

    def _append(self, frames: Iterable[bytes]) -> None:
        """Append to the file, which succeeds even if the next start will not find it. Blocks."""
        self._file.append(b"".join(frames), sync=False)
        was_deleted = self._is_deleted
        with contextlib.suppress(OSError):  # the open file works, whatever hides its folder
            self._is_deleted = not self._file.is_in_place()
        if self._is_deleted and not was_deleted:
            logger.warning("event log %s was deleted or replaced; restart to repair it", self._path)

    def _submit(self, work: Callable[[], None], done: Done | None) -> None:
        self._idle.clear()
        self._was_shared = self._entries.appended > self._writing[0] + 1
        now = self._loop.time()
        self._is_frequent = now - self._began_at < MAX_DELAY
        self._writing, self._began_at = self._entries.extent, now
        self._worker.submit(work, done)

    def _appended(self, error: OSError | None) -> None:
        if error is None or self._held is not None:
            self._syncs.request()
        self._done(error)

    def _done(self, error: OSError | None) -> None:
        self._idle.set()
        self._held = None
        self._is_late = False
        if error is not None:
            self._failed("written", error)
        else:
            self._written = self._writing
        if not (self._whole or self._closing):  # otherwise a write or a sync has failed
            if self._is_logged:
                logger.info("event log writes have recovered")
            self._pause, self._is_logged = 0.0, False
        self._release_until(self._writing)
        if self._node is not None:
            self.write_changes(self._node)

    def _sync_ended(self, error: OSError | None) -> None:
        self._collect()
        if error is not None:
            self._failed("synced", error)

    def _failed(self, action: str, error: OSError) -> None:
        """Have the file rewritten after a pause."""
        if not self._pause:  # also after a warning that the disk is only slow
            self._is_logged = True
            logger.warning("the event log cannot be %s, trying again: %s", action, error)
        self._whole = True
        self._pause = min(2 * self._pause or FIRST_RETRY, LAST_RETRY)
        self._retry_at = self._loop.time() + self._pause
        self._stats["event_log_errors"] += 1

    def _report(self, problem: str) -> None:
        if not self._is_logged:
            self._is_logged = True
            logger.warning("%s", problem)

    # Releasing

    def _set_deadline(self) -> None:
        """Limit the wait of the withheld entries, which may span two writes."""
        due = self._loop.time() + MAX_DELAY
        first, second = self._deadlines or (due, 0.0)
        self._deadlines = first, second or (due if self._entries.extent > self._writing else 0.0)
        if self._timer is None or first < self._timer_at:
            self._cancel_timer()
            self._timer, self._timer_at = self._loop.call_at(first, self._on_deadline), first

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _on_deadline(self) -> None:
        """Release what is overdue. The timer may be that of entries which were released in time."""
        self._timer = None
        self._collect()
        if self._deadlines is None:
            return
        if self._deadlines[0] > self._loop.time():
            self._set_deadline()
            return
        self._is_late = not self._idle.is_set()
        self._release_until(self._entries.extent)

    def _release_until(self, extent: Extent) -> None:
        if extent <= self._released:
            return
        self._released = extent
        rest = self._deadlines[1] if self._deadlines and extent < self._entries.extent else 0.0
        self._deadlines = (rest, 0.0) if rest else None
        # The timer would wake an idle member. A busy one saves more by using it again.
        if not (rest or self._is_frequent):
            self._cancel_timer()
        self._release(extent)
