"""Parsing of request targets, and the lookup of their routes."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING
from urllib.parse import quote, urlsplit

from agent.http.endpoint import Methods, Route
from agent.http.error_responses import HttpError
from agent.http.query import unquote

if TYPE_CHECKING:
    from collections.abc import (
        Iterable,
    )


__all__ = ["Router", "Target"]

_PLAIN = ":@!$&'()*+,;=~"
"""What may stand in a segment of a path besides letters, digits and - . _ """


@dataclass(slots=True)
class Target:
    """A request target in one form.

    Attributes:
        host: from a target in absolute form, else empty.
        raw: the path as it came.
        path: decoded once, begins with a slash.
        query: not decoded.
    """

    host: str
    raw: str
    path: str
    query: str

    @classmethod
    def parse(cls, target: str) -> Target:
        """Take a request target apart.

        Raises:
            HttpError: 400 for what is neither a path nor an http URL, for broken percent-encoding
                and for characters that cannot be printed.
        """
        host = ""
        if not target.startswith("/"):
            host, target = _absolute(target)
        raw, _, query = target.partition("?")
        try:
            path = unquote(raw)
        except ValueError:
            raise HttpError(400, "400 Bad Request") from None
        if not path.isprintable() and not all(map(_may_stand_in_path, path)):
            raise HttpError(400)
        return cls(host, raw, path, query)

    def check_clean(self) -> None:
        """Send clients with empty or dotted path segments to the path without them, as Go does.

        What is percent-encoded within a segment stays: names of services may have any of it.

        Raises:
            HttpError: 301.
        """
        if "//" not in self.raw and "/." not in self.raw and "/%2" not in self.raw:  # nearly all
            return
        segments: list[str] = []
        for raw in self.raw.split("/"):
            segment = unquote(raw)
            if segment == "..":
                del segments[-1:]
            elif segment not in {"", "."}:
                segments.append(quote(segment, safe=_PLAIN, errors="surrogateescape"))
        clean = "/" + "/".join(segments)
        if self.raw.endswith("/") and clean != "/":
            clean += "/"
        if unquote(clean) != self.path:
            raise self.redirect(clean)

    def redirect(self, path: str) -> HttpError:
        """The answer that sends the client to another path, percent-encoded, with the same query."""
        return HttpError(301, headers={"Location": path + (f"?{self.query}" if self.query else "")})


def _may_stand_in_path(char: str) -> bool:
    """Printable, or a byte that is no UTF-8."""
    return char.isprintable() or "\udc80" <= char <= "\udcff"


def _absolute(target: str) -> tuple[str, str]:
    try:
        url = urlsplit(target)
    except ValueError:
        url = urlsplit("")
    if url.scheme not in {"http", "https"} or not url.netloc:
        raise HttpError(400, "400 Bad Request")
    return url.netloc, (url.path or "/") + (f"?{url.query}" if url.query else "")


class Router:
    """Finds the route of a path, and judges the method.

    Attributes:
        strict: takes only the methods that modern Consul takes; may change.
    """

    def __init__(self, routes: Iterable[Route], *, strict: bool = False) -> None:
        self._exact: dict[str, Route] = {}
        self._prefixes: dict[str, Route] = {}
        self._by_path: dict[str, list[Route]] = {}
        for route in routes:
            self._by_path.setdefault(route.path, []).append(route)
            prefix = route.path.endswith("/") and route.path != "/"
            (self._prefixes if prefix else self._exact)[route.path] = route
        self._depth = max((path.count("/") for path in self._prefixes), default=0)
        self.strict = strict

    def find(self, target: Target) -> tuple[Route, str]:
        """The route of a target and what follows its prefix.

        Raises:
            HttpError: 404, or 301 to a prefix route named without its slash.
        """
        path = target.path
        if route := self._exact.get(path):
            return route, ""
        if route := self._prefixes.get(f"{path}/"):
            raise target.redirect(route.path)
        if found := self._find_prefix(path):
            return found, path[len(found.path) :]
        if "/v1/" in path:
            raise HttpError(404, "Invalid URL path: not a recognized HTTP API endpoint")
        raise HttpError(
            404,
            "Invalid URL path: if attempting to use the HTTP API,"
            " ensure the path starts with '/v1/'",
        )

    def _find_prefix(self, path: str) -> Route | None:
        """The longest prefix of a path, so that a route inside another one wins."""
        found, end = None, 0
        for _ in range(self._depth):
            end = path.find("/", end) + 1
            if not end:
                break
            found = self._prefixes.get(path[:end], found)
        return found

    def allow(self, route: Route) -> dict[str, str]:
        """Return the Allow header for the path of a route."""
        methods = ["OPTIONS"]
        for one in self._by_path[route.path]:
            methods += one.methods.allowed(strict=self.strict or one.methods is Methods.GET)
        return {"Allow": ",".join(methods)}

    def check_method(self, route: Route, method: str) -> Route:
        """Return the route that has the same path and accepts this method.

        Raises:
            HttpError: 405 if there is none.
        """
        for one in self._by_path[route.path]:
            if method in one.methods.allowed(strict=self.strict):
                return one
        raise HttpError(405, f"method {method} not allowed", self.allow(route))
