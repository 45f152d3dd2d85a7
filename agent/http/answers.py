"""The JSON of answers, as Consul writes it: made once for all who ask for the same, long lists on a thread."""

from __future__ import annotations

import asyncio
import json
from typing import TYPE_CHECKING, Any

from agent.http.endpoint import Rows

if TYPE_CHECKING:
    from collections.abc import Hashable

    from agent.http.endpoint import Reply, Route

__all__ = ["Renderer", "json_text", "to_json"]

RENDERED = 64
"""Answers kept for further clients that ask the same, or wait for the same change: the last one to each
question."""
RENDERED_BYTES = 16 * 1024 * 1024
"""Their bytes in all; one that is longer is kept until the next."""
LONG = 256
"""Items of a list that is rendered away from the loop."""

# What is shown is made here or was JSON before, so none of it contains itself, and nobody need look.
_MINIMAL = json.JSONEncoder(ensure_ascii=False, check_circular=False, separators=(",", ":"))
_PRETTY = json.JSONEncoder(
    ensure_ascii=False, check_circular=False, separators=(",", ": "), indent=4
)


class Renderer:
    """Makes the JSON of replies; a thousand clients that wait for one change cost one rendering.

    Of each question the last answer is kept, with its version: nobody asks for an outdated one again.
    """

    def __init__(self) -> None:
        self._rendered: dict[Hashable, tuple[Hashable, bytes | asyncio.Task[bytes]]] = {}
        self._bytes = 0

    async def render(
        self, route: Route, reply: Reply, *, pretty: bool, rights: Hashable = None
    ) -> bytes:
        """Return the JSON of a reply. Only clients with the same `rights` share it."""
        if reply.version is None:
            making = _make(reply, pretty=pretty)
            return making if isinstance(making, bytes) else await making
        question = (route.path, pretty, rights, _question(reply.version))
        version, known = self._rendered.get(question, (None, b""))
        if version != reply.version:
            known = _make(reply, pretty=pretty)
            self._keep(question, reply.version, known)
        if isinstance(known, bytes):
            return known
        try:
            body = await asyncio.shield(known)  # others wait for it as well
        except BaseException:
            if known.done() and self._holds(question, known):
                del self._rendered[question]
            raise
        if self._holds(question, known):  # no newer one, nor the body by another client that waited
            self._keep(question, reply.version, body)
        return body

    def _holds(self, question: Hashable, body: asyncio.Task[bytes]) -> bool:
        return self._rendered.get(question, (None, None))[1] is body

    def _keep(
        self, question: Hashable, version: Hashable, body: bytes | asyncio.Task[bytes]
    ) -> None:
        """Keep an answer as the newest, in the place of the last one to the same question."""
        if question in self._rendered:
            self._drop(question)
        self._rendered[question] = (version, body)
        self._bytes += _size(body)
        while len(self._rendered) > 1 and (
            len(self._rendered) > RENDERED or self._bytes > RENDERED_BYTES
        ):
            self._drop(next(iter(self._rendered)))

    def _drop(self, question: Hashable) -> None:
        _, body = self._rendered.pop(question)
        self._bytes -= _size(body)


def _question(version: Hashable) -> Hashable:
    """What was asked for, by the version of the answer: all of it but its second part, the index."""
    return (version[0], *version[2:]) if isinstance(version, tuple) else None


def _size(body: bytes | asyncio.Task[bytes]) -> int:
    return len(body) if isinstance(body, bytes) else 0


def _make(reply: Reply, *, pretty: bool) -> bytes | asyncio.Task[bytes]:
    """The JSON of a reply, or the work that makes a long one."""
    data = reply.data() if callable(reply.data) else reply.data
    if not isinstance(data, Rows):
        return to_json(data, pretty=pretty)
    if len(data.items) < LONG and not data.large:
        return _rows_to_json(data, pretty=pretty)
    return asyncio.ensure_future(asyncio.to_thread(_rows_to_json, data, pretty=pretty))


def _rows_to_json(rows: Rows, *, pretty: bool) -> bytes:
    items = rows.select(rows.items)
    if rows.key is not None:
        items = sorted(items, key=rows.key)
    left, right = "[]" if rows.key is None else "{}"
    if not pretty or not items:
        texts = (f"{_key_of(rows, item, ':')}{rows.render(item)}" for item in items)
        return (f"{left}{','.join(texts)}{right}" + ("\n" if pretty else "")).encode()
    indented = (
        _key_of(rows, item, ": ")
        + json_text(json.loads(rows.render(item)), pretty=True).replace("\n", "\n    ")
        for item in items
    )
    inner = ",\n    ".join(indented)
    return f"{left}\n    {inner}\n{right}\n".encode()


def _key_of(rows: Rows, item: Any, colon: str) -> str:
    return "" if rows.key is None else f"{json_text(rows.key(item))}{colon}"


def json_text(data: Any, *, pretty: bool = False) -> str:
    """Minimal JSON, or indented by four."""
    return (_PRETTY if pretty else _MINIMAL).encode(data)


def to_json(data: Any, *, pretty: bool) -> bytes:
    """Minimal JSON, or indented by four and ended with a newline."""
    text = json_text(data, pretty=pretty)
    if pretty:
        text += "\n"
    try:
        return text.encode()
    except UnicodeEncodeError:  # names that are no UTF-8: Go shows the replacement character too
        return text.encode("utf-8", "surrogateescape").decode("utf-8", "replace").encode()
