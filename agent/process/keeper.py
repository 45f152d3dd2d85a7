"""Keeps a reader on a handler's output, so that no write fails when the agent is gone.

Without a reader, a write raises SIGPIPE. So a shell, the *keeper*, holds the read ends too. It reads
nothing but its *lifeline*, a pipe from the agent:

    the lifeline    because                                   the shell
    ends            the agent was killed, or a run has left   starts a `cat` for each pipe, which discards
                    a daemon that still has the output        the output and ends with the last writer
    gets a line     no process has the output                 just ends

A shell for each run would add much to the cost of a short run. So one shell serves all runs of a
handler, which therefore use the same two pipes. A pipe that has ended can be opened again through
Linux's ``/proc``. Other systems cannot do that, so there a shell starts only for a daemon.
"""

import logging
import os
import subprocess
import threading
from contextlib import ExitStack, suppress
from typing import IO
lazy from collections.abc import Sequence

from agent.logs.lines import Value
from agent.process.pipes import Pipe, new_pipe
from gossip.system.inherited import forget, start_known

__all__ = ["Keeper", "discard"]

log = logging.getLogger(__name__)

# The read ends come as 1 and 2, because a shell cannot name a descriptor above 9.
_SCRIPT = "exec 3<&1 4<&2 >/dev/null 2>&1; read -r line || { cat <&3 4<&- & cat <&4 3<&- & }"


class Keeper:
    """Supplies the output pipes of one handler, whose runs must not overlap."""

    def __init__(self) -> None:
        self._readers: list[IO[bytes]] = []  # the agent never reads from these
        self._shell: _Shell | None = None

    def open_pipes(self) -> list[Pipe]:
        """Return the pipes for a run's stdout and stderr, or none if no shell can hold them."""
        if self._shell is not None and self._shell.has_ended:
            self.close()
        try:
            with ExitStack() as opened:
                while len(self._readers) < 2:
                    reader, writer = new_pipe()
                    writer.close()
                    self._readers.append(reader)
                pipes = [_open_again(reader, opened) for reader in self._readers]
                self._shell = self._shell or _Shell(self._readers)
                opened.pop_all()
        except (OSError, RuntimeError) as error:  # the latter: out of threads
            if not isinstance(error, FileNotFoundError):  # this system has no /proc
                _warn(error)
            self.close()
            return []
        return pipes

    def wait_for_shell(self) -> None:
        """Block until the shell holds the pipes, or has failed to start. Any thread may call it."""
        if (shell := self._shell) is not None:
            shell.started.wait()

    def close(self, *, has_writers: bool = False) -> None:
        """Give up the pipes. If they still have writers, their output is discarded from now on."""
        shell, self._shell = self._shell, None
        if shell is not None:
            shell.end(has_writers=has_writers)
        while self._readers:
            self._readers.pop().close()


def discard(readers: Sequence[IO[bytes]]) -> None:
    """Discard all further data of one or two pipes. The caller must no longer read from them."""
    try:
        for reader in readers:
            os.set_blocking(reader.fileno(), True)  # or `cat` fails when the pipe is empty
        _Shell(readers).end(has_writers=True)
    except (OSError, RuntimeError) as error:
        _warn(error)


class _Shell:
    """A keeper's process, and the thread that starts it and reaps it."""

    def __init__(self, readers: Sequence[IO[bytes]]) -> None:
        self.started = threading.Event()
        self.has_ended = False
        with ExitStack() as files:
            lifeline, self._lifeline = map(files.enter_context, new_pipe())
            first, second = (
                files.enter_context(os.fdopen(os.dup(reader.fileno()), "rb", 0))
                for reader in (readers[0], readers[-1])
            )
            threading.Thread(
                target=self._host, args=(lifeline, first, second), name="keeper", daemon=True
            ).start()
            files.pop_all()

    def end(self, *, has_writers: bool) -> None:
        with self._lifeline, suppress(BrokenPipeError):
            if not has_writers:
                self._lifeline.write(b"\n")

    def _host(self, lifeline: IO[bytes], first: IO[bytes], second: IO[bytes]) -> None:
        try:
            with lifeline, first, second:
                process = start_known(
                    lambda: subprocess.Popen(
                        ["/bin/sh", "-c", _SCRIPT, "gossip-output-keeper"],
                        stdin=lifeline,
                        stdout=first,
                        stderr=second,
                        cwd="/",
                        start_new_session=True,  # a signal to the agent's group must spare it
                        env={"PATH": f"{os.defpath}:{os.environ.get('PATH', '')}"},
                    )
                )
            self.started.set()
            process.wait()
            forget(process.pid)
        except OSError as error:
            _warn(error)
        finally:
            self.has_ended = True
            self.started.set()


def _open_again(reader: IO[bytes], opened: ExitStack) -> Pipe:
    """Open both ends of a pipe anew. The shell's end stays blocking when the new one is not."""
    path = f"/proc/self/fd/{reader.fileno()}"
    ours = opened.enter_context(os.fdopen(os.open(path, os.O_RDONLY), "rb", 0))
    theirs = opened.enter_context(os.fdopen(os.open(path, os.O_WRONLY), "wb", 0))
    return ours, theirs


def _warn(error: Exception) -> None:
    text = (
        "cannot start the shell that keeps a handler's output open; a late write may fail error=%s"
    )
    log.warning(text, Value(error))
