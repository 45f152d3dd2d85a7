"""Truncation of check output."""

lazy from collections.abc import Iterable

from agent.secrets.in_urls import hide

__all__ = ["MAX_EXCERPT", "MAX_OUTPUT", "Tail", "both_ends", "cut"]

MAX_OUTPUT = 4096
"""Bytes of a check's output."""
MAX_EXCERPT = 512
"""Characters of it that a member tells others."""
EXCERPT_HEAD = 192
"""Those from its start. The end gets more, because a traceback has its cause there."""
GAP = " […] "


class Tail:
    """The last `MAX_OUTPUT` bytes of a stream. `total` counts all bytes received.

    It also keeps as many from the start, for `with_start`.
    """

    def __init__(self, secrets: Iterable[str] = ()) -> None:
        self._secrets = tuple(secrets)
        self._first = bytearray()
        self._kept = bytearray()
        self.total = 0

    def add(self, data: bytes) -> None:
        """Append data, discarding the oldest bytes beyond the limit."""
        self.total += len(data)
        self._first += data[: MAX_OUTPUT - len(self._first)]
        self._kept += data[-MAX_OUTPUT:]
        del self._kept[:-MAX_OUTPUT]

    def text(self) -> str:
        """Return the text with secrets redacted and invalid UTF-8 replaced."""
        text = self._kept.decode("utf-8", "replace")
        return hide(text, self._secrets, cut=self.total > MAX_OUTPUT)

    def with_start(self) -> str:
        """Return `text`, preceded by the start of the stream if that was dropped."""
        if self.total <= MAX_OUTPUT:
            return self.text()
        start = hide(self._first.decode("utf-8", "replace"), self._secrets)
        # It may end in the middle of a secret, which `hide` cannot recognize.
        safe = len(start) - max(map(len, self._secrets), default=0)
        return f"{start[: max(safe, 0)]}{GAP}{self.text()}"

    def captured(self) -> str:
        """Return the text, preceded by a notice if it was truncated."""
        if self.total <= MAX_OUTPUT:
            return self.text()
        return f"Captured {MAX_OUTPUT} of {self.total} bytes\n...\n{self.text()}"


def both_ends(output: str) -> str:
    """Cut the middle out of an output that is longer than `MAX_EXCERPT`."""
    if len(output) <= MAX_EXCERPT:
        return output
    tail = MAX_EXCERPT - EXCERPT_HEAD - len(GAP)
    return f"{output[:EXCERPT_HEAD]}{GAP}{output[-tail:]}"


def cut(text: str) -> str:
    """Keep the first `MAX_OUTPUT` bytes of a note, and append a notice if it was longer."""
    data = text.encode("utf-8", "replace")
    if len(data) <= MAX_OUTPUT:
        return data.decode()
    kept = data[:MAX_OUTPUT].decode("utf-8", "ignore")
    return f"{kept} ... (captured {MAX_OUTPUT} of {len(data)} bytes)"
