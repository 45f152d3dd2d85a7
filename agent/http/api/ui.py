"""``/ui/``: the files of the web UI. They hold no data, so they need no token."""

import asyncio
import re
from functools import cache
from pathlib import Path

from agent.http.access import OPEN
from agent.http.endpoint import Call, Methods, Reply, Route
from agent.http.error_responses import HttpError

__all__ = ["routes"]

FOLDER = Path(__file__).parents[2] / "monitoring" / "ui"
TYPES = {
    ".css": "text/css; charset=utf-8",
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
}
HEADERS = {
    "Content-Security-Policy": (
        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self';"
        " img-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none';"
        " require-trusted-types-for 'script'"
    ),
    "Cache-Control": "no-cache",  # modules of two versions must not meet after an upgrade
}
_FOR_READERS = re.compile(rb"(?:^| ) *(?://.*|/\*(?s:.*?)\*/)$|^ +", re.MULTILINE)
"""Comments that end a line, and indentation."""


def routes() -> tuple[Route, ...]:
    """Return the route of the web UI."""
    return (Route("/ui/", Methods.READ, serve, OPEN),)


async def serve(call: Call) -> Reply:
    """Send one file of the web UI."""
    # The requested name is only looked up in a table, and never reaches the file system.
    files = await asyncio.to_thread(_files)
    if (name := call.rest or "index.html") not in files:
        raise HttpError(404, "No such file: the web UI is at /ui/")
    return Reply(files[name], HEADERS | {"Content-Type": TYPES[Path(name).suffix]})


@cache
def _files() -> dict[str, bytes]:
    return {path.name: _content(path) for path in FOLDER.iterdir() if path.suffix in TYPES}


def _content(path: Path) -> bytes:
    """Return what the browser gets: code without comments and indentation, on the same lines."""
    content = path.read_bytes()
    if path.suffix not in {".js", ".css"}:
        return content
    return _FOR_READERS.sub(lambda found: b"\n" * found[0].count(b"\n"), content)
