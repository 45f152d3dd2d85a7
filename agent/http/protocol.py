"""aiohttp's protocol for one connection, adapted in three ways.

* Errors get our own responses and log lines. aiohttp would log a traceback for every malformed
  request, such as those of port scanners.
* A body that has arrived whole outlives its connection, because a write does. aiohttp hands out no
  body once the client has gone.
* A second ``Content-Type`` is dropped. Terraform's Consul provider sends one with every body, and
  aiohttp's parser has no switch to accept it.
"""

import re
from typing import Any
lazy from collections.abc import Callable

from aiohttp.web_protocol import RequestHandler
lazy from aiohttp.streams import StreamReader
lazy from aiohttp.web_request import BaseRequest

lazy from agent.http.sending import WholeAnswer

__all__ = ["MAX_LINE", "HttpProtocol"]

MAX_LINE = 13 * 1024
"""Bytes of a request line or a header. The longest key fits even if it is all percent-encoded."""

_HEADER = rb"[\w-]+:[\t -~]*\r\n"
_TYPE = rb"(?i:content-type):[\t -~]*\r\n"
_UP_TO_SECOND_TYPE = re.compile(
    rb"((?:PUT|POST) [!-~]+ HTTP/1\.1\r\n(?:%b)*?%b(?:%b)*?)%b" % (_HEADER, _TYPE, _HEADER, _TYPE)
)
"""Only printable lines match: a line feed in the dropped one could hide a header that a proxy saw."""


class HttpProtocol(RequestHandler):
    """Parses the requests of one connection. The listener keeps `unread` and `answered` current.

    Args:
        respond_to_error: returns the response for a request, a status, a reason and an exception.
        args: aiohttp's arguments.
        options: aiohttp's options.

    Attributes:
        unread: the body of the current request, until somebody begins to read it.
        rescued: that body's bytes, if they were complete when the connection ended.
        answered: the number of requests that were received whole and answered.
    """

    __slots__ = ("_respond_to_error", "answered", "rescued", "unread")

    def __init__(
        self,
        respond_to_error: Callable[[BaseRequest, int, str, BaseException | None], WholeAnswer],
        *args: Any,
        **options: Any,
    ) -> None:
        super().__init__(*args, **options)
        self._respond_to_error = respond_to_error
        self.unread: StreamReader | None = None
        self.rescued: bytes | None = None
        self.answered = 0

    def data_received(self, data: bytes) -> None:
        """Parse the data, without a second ``Content-Type`` if they begin with a head that has one."""
        if (found := _UP_TO_SECOND_TYPE.match(data, 0, MAX_LINE)) and self._is_between_requests():
            data = found[1] + data[found.end() :]
        super().data_received(data)

    def _is_between_requests(self) -> bool:
        """Whether each head so far has its answer, so that the next bytes cannot belong to a body.

        If a later aiohttp lacks this private count, a second ``Content-Type`` gets 400 again.
        """
        return getattr(self, "_request_count", None) == self.answered

    def connection_lost(self, exc: BaseException | None) -> None:
        """Keep a complete body that nobody has read yet, and end the request."""
        body = self.unread
        if body is not None and body.is_eof() and body.exception() is None:
            self.rescued = body.read_nowait()
        super().connection_lost(exc)

    def handle_error(
        self,
        request: BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> Any:
        """Return the response to a malformed request, or to one whose handler has raised."""
        if isinstance(exc, ConnectionError) or request.writer.output_size > 0:
            raise ConnectionError("the answer cannot be sent any more")
        # After the colon aiohttp quotes the request, which may contain a token.
        reason = (message or "").partition("\n")[0].partition(":")[0]
        return self._respond_to_error(request, status, reason, exc)
