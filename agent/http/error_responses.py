"""Error responses in Consul's format: a status and one line of plain text."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Mapping

__all__ = ["HttpError", "TooLargeError"]


class HttpError(Exception):
    """Ends a request with this status, body (without a final newline) and extra headers."""

    def __init__(
        self, status: int, text: str = "", headers: Mapping[str, str] | None = None
    ) -> None:
        super().__init__(f"{status} {text}")
        self.status = status
        self.text = text
        self.headers = dict(headers or {})


class TooLargeError(HttpError):
    """A request body exceeds its limit.

    Attributes:
        size: the announced length or, for a chunked body, the bytes read so far.
    """

    def __init__(self, size: int, limit: int) -> None:
        super().__init__(413, f"The body of the request exceeds the limit of {limit} bytes")
        self.size = size
