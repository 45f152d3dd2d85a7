"""Output that never blocks its caller: each destination has a bounded queue and a thread.

A write to a pipe, a terminal or a disk can block for any length of time. O_NONBLOCK is no remedy:
files ignore it, and it would affect every process that shares the descriptor.

Lines are numbered as they arrive. A line is dropped if the queue is full or its write fails. The
thread finds the gap in the numbers, and writes a notice with the count in its place.
"""

import os
import select
import threading
import time
from collections import deque
from queue import SimpleQueue
lazy from collections.abc import Callable

__all__ = ["DROPPED", "MAX_BYTES", "MAX_LINES", "LineWriter", "Outlet"]

MAX_LINES = 16_384
MAX_BYTES = 4 << 20
"""A queue that has reached `MAX_LINES` or this size drops new lines."""
LARGE_BATCH = 64 << 10
"""Bytes per write once a queue is half full. A busy loop lets the thread run only every 5 ms."""
STALL_TIMEOUT = 1.0
"""Seconds without progress after which `Outlet.drain` gives up."""
DRAIN_TIMEOUT = 5.0
"""Seconds after which `Outlet.drain` gives up on a destination that is merely slow."""
DROPPED = "the log could not be written destination={} lines_dropped={}"


class LineWriter:
    """Writes lines to a file descriptor, and blocks for as long as that takes."""

    def __init__(self, descriptor: int, encoding: str = "utf-8") -> None:
        self._descriptor = descriptor
        self._encoding = encoding
        self._mid_line = False

    def write(self, *lines: str) -> int:
        """Return how many lines were written whole before an error, such as a full disk."""
        encoded = [f"{line}\n".encode(self._encoding, "backslashreplace") for line in lines]
        data = b"\n" * self._mid_line + b"".join(encoded)
        try:
            while data:
                written = self._write_some(data)
                self._mid_line = data[written - 1 : written] != b"\n"
                data = data[written:]
        except OSError:
            unwritten = len(data)
            while encoded and unwritten > 0:
                unwritten -= len(encoded.pop())
        return len(encoded)

    def _write_some(self, data: bytes) -> int:
        while True:
            try:
                return os.write(self._descriptor, data)
            except BlockingIOError:  # another process has set O_NONBLOCK
                select.select([], [self._descriptor], [])


class Outlet:
    """The queue and the thread of one destination. Any thread may call `write`.

    The thread takes no lock. The garbage collector may run a finalizer that logs on any thread, so
    a lock shared with the callers could deadlock with that of the log handler.

    Args:
        name: the destination's name in notices and metrics.
        write: writes its arguments as lines, and returns how many it wrote. It may block.

    Attributes:
        show: turns the notice about dropped lines into a line.
    """

    def __init__(self, name: str, write: Callable[..., int]) -> None:
        self.name = name
        self.show: Callable[[str], str] = str
        self._write = write
        self._queue: deque[tuple[int, int, str]] = deque()  # number, size, line
        self._wake: SimpleQueue[None] = SimpleQueue()
        # Changed by callers, under the lock:
        self._lock = threading.RLock()
        self._offered = self._refused = self._bytes_in = 0
        # Changed by the thread:
        self._failed = self._bytes_out = 0
        self._reported = 0  # lines that were written, or counted in a notice
        self._settled = 0  # lines that need no further attempt
        self._progress_at = 0.0
        threading.Thread(target=self._run, name=f"log {name}", daemon=True).start()

    @property
    def dropped(self) -> int:
        """How many lines were dropped since the start."""
        return self._refused + self._failed

    def write(self, line: str) -> None:
        """Queue a line, or drop it if the queue is full."""
        size = 1 + (len(line) if line.isascii() else len(line.encode("utf-8", "replace")))
        with self._lock:
            if self._fullness() < 1:
                self._bytes_in += size
                self._queue.append((self._offered, size, line))
            else:
                self._refused += 1
            self._offered += 1
        if self._wake.empty():
            self._wake.put(None)

    def drain(self, since: float) -> int:
        """Wait for the queued lines. If that times out, return how many lines are unaccounted for.

        The timeouts count from the monotonic time `since`, so that several outlets can share them.
        """
        while self._settled < self._offered:
            stalled_at = max(since, self._progress_at) + STALL_TIMEOUT
            if time.monotonic() >= min(stalled_at, since + DRAIN_TIMEOUT):
                return self._offered - self._reported
            time.sleep(0.001)
        return 0

    def _fullness(self) -> float:
        return max(len(self._queue) / MAX_LINES, (self._bytes_in - self._bytes_out) / MAX_BYTES)

    def _run(self) -> None:
        while True:
            self._wake.get()
            while self._queue:
                self._write_batch()
            offered = self._offered  # read first: a line is queued before it is counted
            if not self._queue:
                self._report_gap(offered)
                self._settled = offered

    def _write_batch(self) -> None:
        """Write consecutive lines. A pipe does not mix up to PIPE_BUF bytes with other writers'."""
        limit = select.PIPE_BUF if self._fullness() < 0.5 else LARGE_BATCH
        first, size, line = self._queue.popleft()
        lines = [line]
        while self._queue:
            number, more, line = self._queue[0]
            if number != first + len(lines) or size + more > limit:
                break
            self._queue.popleft()
            lines.append(line)
            size += more
        written = self._write(*lines) if self._report_gap(first) else 0
        self._reported += written
        self._failed += len(lines) - written
        self._bytes_out += size
        self._progress_at = time.monotonic()

    def _report_gap(self, number: int) -> bool:
        """Write a notice if lines before `number` are missing. Return False if that fails."""
        if (missing := number - self._reported) > 0:
            if not self._write(self.show(DROPPED.format(self.name, missing))):
                return False
            self._reported = number
        return True
