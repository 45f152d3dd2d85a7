"""Fits text from the network into terminal cells. Control characters become escapes."""

import sys
from unicodedata import category, east_asian_width

from agent.commands.support.base import printable

__all__ = ["fit", "width_of", "wrap"]

_ASCII = str.maketrans("●✕→◆·…", "*x>#|~")


def width_of(text: str) -> int:
    """Return the number of cells that text takes once it is escaped."""
    text = _escaped(text)
    return len(text) if text.isascii() else sum(map(_cells, text))


def fit(text: str, width: int) -> str:
    """Escape text, and pad or cut it to exactly `width` cells."""
    text = _escaped(text)
    if width_of(text) > width:
        text = _start(text, width - 1) + _escaped("…")
    return text + " " * (width - width_of(text))


def wrap(text: str, width: int) -> list[str]:
    """Escape text and break it into lines, at spaces if possible."""
    lines, rest = [], _escaped(text).strip()
    while rest:
        line = _start(rest, width) or rest[0]
        if line != rest and rest[len(line)] != " ":
            line = line.rpartition(" ")[0] or line
        lines.append(line)
        rest = rest[len(line) :].lstrip()
    return lines


def _escaped(text: str) -> str:
    text = printable(text)
    if text.isascii() or (sys.stdout.encoding or "utf").lower().startswith("utf"):
        return text
    return text.translate(_ASCII).encode("ascii", "backslashreplace").decode()


def _cells(character: str) -> int:
    if category(character) in {"Mn", "Me"}:
        return 0
    return 2 if east_asian_width(character) in {"W", "F"} else 1


def _start(text: str, width: int) -> str:
    """Return the longest prefix that fits."""
    for length, character in enumerate(text):
        if (width := width - _cells(character)) < 0:
            return text[:length]
    return text
