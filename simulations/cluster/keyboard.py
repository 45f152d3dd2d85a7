"""Reads the lines that a person types into the demo's terminal, without ever blocking the demo."""

import asyncio
import errno
import os
import select
import signal
lazy from collections.abc import AsyncIterator

__all__ = ["typed_lines"]

MAX_LINE = 4096
"""Bytes, as on a terminal. The rest of a longer line is dropped."""
_STANDARD_INPUT = 0
_POLL_INTERVAL = 0.1


async def typed_lines() -> AsyncIterator[str]:
    """Yield the lines of standard input. A file or a pipe ends; a terminal outlasts Ctrl-D."""
    is_terminal = os.isatty(_STANDARD_INPUT)
    unfinished = b""
    while True:
        await asyncio.sleep(_POLL_INTERVAL)
        data = _read_available()
        if data is None:
            continue
        if not data and not is_terminal:
            yield unfinished.decode(errors="replace")
            return
        *lines, unfinished = (line[:MAX_LINE] for line in (unfinished + data).split(b"\n"))
        for line in lines:
            yield line.decode(errors="replace")


def _read_available() -> bytes | None:
    """Return the waiting input, None if there is none for us, or empty bytes at its end."""
    # A background job that reads its terminal is stopped by SIGTTIN. While that signal is blocked,
    # the read fails with EIO instead, and the input stays for the shell.
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTTIN})
    try:
        readable, _, _ = select.select([_STANDARD_INPUT], [], [], 0)
        return os.read(_STANDARD_INPUT, MAX_LINE) if readable else None
    except OSError as error:
        # After any other error, such as under nohup, the input will never be readable.
        return None if error.errno in {errno.EIO, errno.EAGAIN} else b""
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
