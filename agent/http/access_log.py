"""The access log. It hides the secrets that Consul's API puts into URLs."""

from __future__ import annotations

import logging
import re
from typing import TYPE_CHECKING
from urllib import parse

from agent.http.query import unquote
from agent.logs.lines import Value

if TYPE_CHECKING:
    from aiohttp.web_request import BaseRequest

__all__ = ["log_access", "log_denial", "redact"]

log = logging.getLogger(__name__)

HIDDEN = "<hidden>"
_TOKEN_IN_PATH = re.compile(r"/v1[/.]+acl[/.]+([^/.][^/]*)/.")
"""Also matches paths that are only redirected, such as ``//v1/acl/./info/ID``."""


def log_access(request: BaseRequest, remote: str | None, status: int, seconds: float) -> None:
    """Log an answered request, at DEBUG as Consul does."""
    if log.isEnabledFor(logging.DEBUG):
        log.debug(
            "request method=%s url=%s from=%s status=%d latency=%.3fms",
            Value(request.method),
            Value(redact(request.raw_path)),
            remote or "unix",
            status,
            seconds * 1e3,
        )


def log_denial(method: str, target: str, reason: str, missing: str = "") -> None:
    """Log why this agent answers 403, also to a request that was forwarded or is its own."""
    if log.isEnabledFor(logging.DEBUG):
        log.debug(
            "request denied method=%s url=%s status=403 %s=%s",
            Value(method),
            Value(redact(target)),
            "missing" if missing else "reason",
            Value(missing or reason),
        )


def redact(target: str) -> str:
    """Hide ``?token=`` and the token IDs of ACL paths in a request target."""
    path, mark, query = target.partition("?")
    if found := _TOKEN_IN_PATH.search(parse.unquote(path)):
        path = f"/v1/acl/{found[1]}/{HIDDEN}"
    pairs = [_redact_pair(pair) for pair in query.split("&")]
    return path + mark + "&".join(pairs)


def _redact_pair(pair: str) -> str:
    key, _, value = pair.partition("=")
    try:
        hidden = value and unquote(key.replace("+", " ")) == "token"
    except ValueError:
        hidden = False
    return f"{key}=<hidden>" if hidden else pair
