"""A full-screen terminal through ANSI sequences. Only changed lines are sent."""

import codecs
import os
import re
import select
import signal
import sys
import termios
import tty
from contextlib import suppress
from typing import Self

lazy from agent.commands.top.frames import Line

__all__ = ["Terminal"]

ENTER = "\x1b[?1049h\x1b[?25l\x1b[?7l"  # second screen, no cursor, no line wrap
LEAVE = "\x1b[0m\x1b[?7h\x1b[?25h\x1b[?1049l"
ESCAPE_TIMEOUT = 0.05
"""Seconds to wait for the rest of a key's sequence."""

_KEY = re.compile(r"\x1b[\[O]([0-9;]*[@-~])|(.)", re.DOTALL)
_PARTIAL = re.compile(rb"\x1b([\[O][0-9;]*)?\Z")
_CONTROLS = {"\n": "enter", "\r": "enter", "\x1b": "escape", "\x7f": "backspace", "\b": "backspace"}
_SEQUENCES = {
    "A": "up", "5~": "page up", "H": "home", "1~": "home",
    "B": "down", "6~": "page down", "F": "end", "4~": "end",
}  # fmt: skip


class Terminal:
    """Takes over the terminal in a ``with`` block. Ctrl-Z hands it back until ``fg``."""

    def __init__(self, *, colours: bool) -> None:
        self._colours = colours
        self._modes = termios.tcgetattr(sys.stdin)
        # Only the output is set to the terminal's encoding; see `agent.cli`.
        self._decoder = codecs.getincrementaldecoder(sys.stdout.encoding)("replace")
        self._shown: dict[int, Line] = {}
        self._signals: set[int] = set()

    def __enter__(self) -> Self:
        self._handlers = {
            number: signal.signal(number, lambda received, _: self._signals.add(received))
            for number in (signal.SIGTSTP, signal.SIGCONT, signal.SIGWINCH)
        }
        self._take()
        return self

    def __exit__(self, *_error: object) -> None:
        self._restore()
        for number, handler in self._handlers.items():
            signal.signal(number, handler)

    def measure(self) -> tuple[int, int]:
        """Return the numbers of columns and lines. A serial line reports neither."""
        columns, lines = os.get_terminal_size()
        return columns or 80, lines or 24

    def draw(self, lines: list[Line]) -> None:
        """Show lines that are already escaped and fitted."""
        for number, line in enumerate(lines, 1):
            if self._shown.get(number) != line:
                self._shown[number] = line
                style = line.style if self._colours else re.sub(r";?3\d", "", line.style)
                sys.stdout.write(f"\x1b[{number};1H\x1b[{style}m{line.text}\x1b[0m")
        sys.stdout.flush()

    def keys(self, seconds: float) -> list[str]:
        """Wait for keys, and handle the signals that arrived meanwhile."""
        data = self._read(seconds)
        if _PARTIAL.search(data):
            data += self._read(ESCAPE_TIMEOUT)
        if signal.SIGTSTP in self._signals:
            self._restore()
            signal.raise_signal(signal.SIGSTOP)
            self._take()
        if self._signals or b"\f" in data:  # Ctrl-L
            self._signals.clear()
            self._shown.clear()
        return [
            _SEQUENCES.get(sequence, "unknown") if sequence else _CONTROLS.get(key, key)
            for sequence, key in _KEY.findall(self._decoder.decode(data))
        ]

    def _read(self, seconds: float) -> bytes:
        if not select.select([sys.stdin], [], [], seconds)[0]:
            return b""
        if data := os.read(sys.stdin.fileno(), 1024):
            return data
        raise KeyboardInterrupt  # the terminal was closed

    def _take(self) -> None:
        tty.setcbreak(sys.stdin, termios.TCSANOW)
        sys.stdout.write(ENTER)

    def _restore(self) -> None:
        with suppress(OSError, termios.error):  # the terminal may be gone
            termios.tcsetattr(sys.stdin, termios.TCSANOW, self._modes)
            sys.stdout.write(LEAVE)
            sys.stdout.flush()
