"""Puts the agent's standard output and error behind queues, and drains all queues at exit.

`sys.stdout` and `sys.stderr` are replaced for the rest of the process. So the log, warnings,
tracebacks and the message of a fatal error all pass through an `Outlet`, and none can block.
"""

import atexit
import io
import os
import sys
import time
from contextlib import suppress
from typing import TextIO

from agent.logs.outlet import DROPPED, LineWriter, Outlet

__all__ = ["QueuedStream", "drain_at_exit", "drain_output", "queue_output"]

MAX_PARTIAL = 64 << 10
"""Characters without a line break that are written as a line of their own."""

_outlets: list[Outlet] = []


class QueuedStream(io.TextIOBase):
    """Stands in for `original`, and passes whole lines to `outlet`."""

    def __init__(self, original: TextIO, outlet: Outlet) -> None:
        self.original = original
        self.outlet = outlet
        self._partial = ""

    def write(self, text: str) -> int:
        """Queue the complete lines, and keep the rest for the next call."""
        lines, newline, self._partial = (self._partial + text).rpartition("\n")
        if newline:
            self.outlet.write(lines)
        if len(self._partial) >= MAX_PARTIAL:
            self.flush()
        return len(text)

    def flush(self) -> None:
        """Queue an incomplete line. This does not wait for the destination."""
        if self._partial:
            self.write("\n")

    def fileno(self) -> int:
        """Return the original's descriptor."""
        return self.original.fileno()


def queue_output() -> list[Outlet]:
    """Replace the streams, unless something already has. Return their outlets, stdout's first."""
    shared: dict[tuple[int, int], Outlet] = {}  # after 2>&1, a single queue keeps the order
    for name in ("stdout", "stderr"):
        stream = getattr(sys, name)
        if stream is getattr(sys, f"__{name}__"):
            found = os.fstat(stream.fileno())
            if (file := (found.st_dev, found.st_ino)) not in shared:
                writer = LineWriter(stream.fileno(), stream.encoding)
                shared[file] = drain_at_exit(Outlet(name, writer.write))
            setattr(sys, name, QueuedStream(stream, shared[file]))
    return list(dict.fromkeys(stream.outlet for stream in _queued_streams().values()))


def drain_at_exit(outlet: Outlet) -> Outlet:
    """Have `drain_output` wait for this outlet too, and return it."""
    if not _outlets:
        atexit.register(drain_output)
    _outlets.append(outlet)
    return outlet


def drain_output() -> None:
    """Wait briefly for queued lines, and report on stderr those that stay unwritten."""
    streams, since = _queued_streams(), time.monotonic()
    for stream in streams.values():
        stream.flush()
    with suppress(KeyboardInterrupt):
        stalled = {outlet: lost for outlet in _outlets if (lost := outlet.drain(since))}
        if (errors := streams.get("stderr")) and errors.outlet not in stalled:
            for outlet, lost in stalled.items():
                errors.outlet.write(errors.outlet.show(DROPPED.format(outlet.name, lost)))
            if lost := errors.outlet.drain(time.monotonic()):
                stalled[errors.outlet] = lost
        for name, stream in streams.items():
            if stream.outlet not in stalled:  # threads do not run while the interpreter shuts down
                setattr(sys, name, stream.original)


def _queued_streams() -> dict[str, QueuedStream]:
    streams: dict[str, object] = {"stdout": sys.stdout, "stderr": sys.stderr}
    return {name: one for name, one in streams.items() if isinstance(one, QueuedStream)}
