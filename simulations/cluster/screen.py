"""Text and JSON output of the ``agents`` command."""

import asyncio
import base64
import contextlib
import json
import sys
import time
from typing import Any
lazy from collections.abc import AsyncIterator, Sequence

from simulations.local.agent import STATUS
from simulations.reports.tables import text_table

__all__ = ["Screen", "clock", "payload_text", "table_of"]


class Screen:
    """Prints progress as text or as one JSON object per line."""

    def __init__(self, style: str) -> None:
        self._json = style == "json"

    def say(self, step: str, text: str, **facts: object) -> None:
        """Report one step: `text` in text mode, `facts` in JSON mode."""
        line = json.dumps({"step": step, **facts}) if self._json else text
        print(line, flush=True)

    @contextlib.asynccontextmanager
    async def waiting(self, text: str) -> AsyncIterator[None]:
        """Print a progress line to standard error every two seconds while the block runs."""

        async def remind() -> None:
            started = time.monotonic()
            while True:
                await asyncio.sleep(2)
                print(
                    f"... {text} ({time.monotonic() - started:.0f} s)", file=sys.stderr, flush=True
                )

        reminder = asyncio.create_task(remind())
        try:
            yield
        finally:
            reminder.cancel()


def clock() -> str:
    """Format the time of day."""
    return time.strftime("%H:%M:%S")


def payload_text(payload: bytes) -> str:
    """Format a payload as ``gossip events`` does: as text if it is printable, or else in base64."""
    with contextlib.suppress(UnicodeDecodeError):
        if (text := payload.decode()).isprintable():
            return text
    return f"base64:{base64.b64encode(payload).decode()}"


def table_of(members: Sequence[dict[str, Any]], tag: str) -> str:
    """A table of members with one of their tags."""
    rows = [
        (m["Name"], f"{m['Addr']}:{m['Port']}", STATUS[m["Status"]], m["Tags"].get(tag, ""))
        for m in members
    ]
    head = ("Node", "Address", "Status", tag.upper() if tag == "dc" else tag.title())
    return "\n".join(text_table(head, rows))
