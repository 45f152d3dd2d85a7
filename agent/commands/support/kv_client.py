"""Requests to ``/v1/kv``, for ``gossip kv`` and ``gossip lock``."""

from binascii import a2b_base64
from urllib.parse import quote
lazy from collections.abc import Mapping
lazy from typing import Any

from agent.commands.support.client import DEFAULT_TIMEOUT, ApiError
lazy from agent.commands.support.client import Client, Response

__all__ = ["MAX_UINT64", "KvClient", "decode_base64", "key_problem", "value_of"]

MAX_UINT64 = 2**64 - 1


class KvClient:
    """Reads and writes keys, adding `query` to every request. Failures raise `ApiError`."""

    def __init__(
        self, client: Client, query: Mapping[str, object], timeout: float = DEFAULT_TIMEOUT
    ) -> None:
        self._client = client
        self._query = dict(query)
        self._timeout = timeout

    def get(self, key: str, *, wait: float = 0.0, **query: object) -> Response:
        """Read a key or prefix, blocking up to `wait`. The body is ``null`` if none exists."""
        if wait > 0:
            query["wait"] = f"{wait * 1000 + 1:.0f}ms"  # never 0ms, which means five minutes
        return self._client.request(
            "GET", _path(key), self._query | query, timeout=self._timeout + wait, missing_ok=True
        )

    def put(self, key: str, value: bytes, **query: object) -> bool:
        """Write a key. Return False if its ``cas``, ``acquire`` or ``release`` condition fails."""
        return self._write("PUT", key, value, query)

    def delete(self, key: str, **query: object) -> bool:
        """Delete a key or prefix. Return False if its ``cas`` condition fails."""
        return self._write("DELETE", key, b"", query)

    def _write(self, method: str, key: str, body: bytes, query: dict[str, object]) -> bool:
        response = self._client.request(
            method, _path(key), self._query | query, body=body, timeout=self._timeout
        )
        return response.json() is True


def _path(key: str) -> str:
    if problem := key_problem(key):
        raise ApiError(f"Invalid key. {problem}: {key}")
    return f"/v1/kv/{quote(key)}"


def key_problem(key: str) -> str:
    """Return why the agent would reject or redirect this key; empty if it is valid."""
    if key.startswith("/"):
        return "Key must not begin with a '/'"
    if "//" in key or {".", ".."} & set(key.split("/")):
        return "Key must not contain '//' or a segment '.' or '..'"
    return "" if key.isprintable() else "Key must be printable UTF-8"


def decode_base64(text: str) -> bytes:
    """Decode base64 that may be wrapped into lines. Other stray characters raise `ValueError`."""
    return a2b_base64("".join(text.split()), strict_mode=True)


def value_of(entry: Mapping[str, Any]) -> bytes:
    """Return the decoded value of an entry."""
    try:
        return decode_base64(str(entry.get("Value") or ""))
    except ValueError:
        raise ApiError("the agent sent a value that is not base64") from None
