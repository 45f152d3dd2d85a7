"""The pipes to and from a child program.

`theirs` is the child's end. The thread that starts the child closes it.
"""

import asyncio
import os
import threading
import time

lazy from agent.process.captured import Tail

__all__ = ["MAX_DRAINED", "Input", "Output"]

MAX_DRAINED = 128
"""Pipes that are read for background processes. Each costs a descriptor and a thread."""
_DRAIN_PAUSE = 0.01  # seconds between reads, so that endless output does not take a whole core
_CHUNK = 1 << 20  # the largest pipe on Linux: one read empties it

_drain_places = threading.BoundedSemaphore(MAX_DRAINED)


class Input:
    """A pipe that supplies `data`, and then the end of file."""

    def __init__(self, data: bytes) -> None:
        self.theirs, self._ours = map(os.fdopen, os.pipe(), ("rb", "wb"), (0, 0), strict=True)
        self._rest = memoryview(data)
        self._loop = asyncio.get_running_loop()
        os.set_blocking(self._ours.fileno(), False)
        self._loop.add_writer(self._ours.fileno(), self._write)

    def _write(self) -> None:
        try:
            self._rest = self._rest[self._ours.write(self._rest) or 0 :]
        except BrokenPipeError:
            self._rest = self._rest[:0]
        if not self._rest:
            self.close()

    def close(self) -> None:
        """Discard what is not yet written. Idempotent."""
        if not self._ours.closed:
            self._loop.remove_writer(self._ours.fileno())
            self._ours.close()


class Output:
    """A pipe whose data goes to `tails`. `ended` resolves when no process has it open."""

    def __init__(self, *tails: Tail) -> None:
        self._ours, self.theirs = map(os.fdopen, os.pipe(), ("rb", "wb"), (0, 0), strict=True)
        self._tails = tails
        self._loop = asyncio.get_running_loop()
        self.ended: asyncio.Future[None] = self._loop.create_future()
        os.set_blocking(self._ours.fileno(), False)
        self._loop.add_reader(self._ours.fileno(), self._read)

    def _read(self) -> None:
        if data := self._ours.read(_CHUNK):
            for tail in self._tails:
                tail.add(data)
        elif data is not None and not self.ended.done():
            self._loop.remove_reader(self._ours.fileno())
            self.ended.set_result(None)

    def catch_up(self) -> None:
        """Take all that is written so far, and notice if the pipe has ended."""
        self._read()
        self._read()

    def drain(self) -> bool:
        """Discard further output until the pipe ends. Return False if that is not possible."""
        if not _drain_places.acquire(blocking=False):
            return False
        copy = None
        try:
            copy = os.dup(self._ours.fileno())
            threading.Thread(target=_discard, args=(copy, _drain_places), daemon=True).start()
        except OSError, RuntimeError:  # out of descriptors or threads
            if copy is not None:
                os.close(copy)
            _drain_places.release()
            return False
        return True

    def close(self) -> None:
        """Stop reading. Without `drain`, a process that still writes gets SIGPIPE."""
        self._loop.remove_reader(self._ours.fileno())
        self._ours.close()


def _discard(pipe: int, places: threading.Semaphore) -> None:
    try:
        os.set_blocking(pipe, True)
        while os.read(pipe, 1 << 16):
            time.sleep(_DRAIN_PAUSE)
    finally:
        os.close(pipe)
        places.release()
