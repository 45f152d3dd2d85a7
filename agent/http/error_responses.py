"""Answers that are errors: a status and a bare line of text, as Consul gives them."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Mapping

__all__ = ["HttpError", "TooLargeError"]


class HttpError(Exception):
    """The request ends here with this answer.

    Attributes:
        status: HTTP status.
        text: body, without a newline at its end.
        headers: further headers of the answer.
    """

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
