"""The pipes to and from a child program.

`theirs` is the child's end. The thread that starts the child closes it.
"""

import asyncio
import os
from typing import IO, cast

lazy from agent.process.captured import Tail

type Pipe = tuple[IO[bytes], IO[bytes]]
"""The read end and the write end, both unbuffered."""

__all__ = ["Input", "Output", "Pipe", "new_pipe"]

_CHUNK = 1 << 20  # the largest pipe on Linux: one read empties it


def new_pipe() -> Pipe:
    """Open a pipe."""
    reader, writer = os.pipe()
    return os.fdopen(reader, "rb", 0), os.fdopen(writer, "wb", 0)


class Input:
    """A pipe that supplies `data`, and then the end of file."""

    def __init__(self, data: bytes) -> None:
        self.theirs, self._ours = new_pipe()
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

    def __init__(self, pipe: Pipe, *tails: Tail) -> None:
        self.ours, self.theirs = pipe
        self._tails = tails
        self._loop = asyncio.get_running_loop()
        self.ended: asyncio.Future[None] = self._loop.create_future()
        os.set_blocking(self.ours.fileno(), False)
        self._loop.add_reader(self.ours.fileno(), self._read)

    def _read(self) -> None:
        data = cast("bytes | None", self.ours.read(_CHUNK))  # None while the pipe is empty
        if data:
            for tail in self._tails:
                tail.add(data)
        elif data is not None and not self.ended.done():
            self._loop.remove_reader(self.ours.fileno())
            self.ended.set_result(None)

    def catch_up(self) -> None:
        """Take all that is written so far, and notice if the pipe has ended."""
        self._read()
        self._read()

    def close(self) -> None:
        """Stop reading. Without another reader, a process that still writes gets SIGPIPE."""
        self._loop.remove_reader(self.ours.fileno())
        self.ours.close()
