"""Parsing of request targets, and the lookup of their routes."""

import re
from dataclasses import dataclass
from itertools import chain
from urllib.parse import quote, urlsplit
lazy from collections.abc import Callable, Iterable, Mapping

from agent.http.endpoint import Methods, Route
from agent.http.error_responses import HttpError, escaped
from agent.http.query import unquote
from agent.http.unsupported import feature_at

__all__ = ["Router", "Target"]

_PLAIN = ":@!$&'()*+,;=~"
"""Characters allowed unescaped in a path segment, besides letters, digits and ``-._``."""


@dataclass(slots=True)
class Target:
    """A parsed request target.

    Attributes:
        host: the host of an absolute URL, otherwise empty.
        raw: the path as received.
        path: the path decoded once. It begins with a slash.
        query: the query string as received.
    """

    host: str
    raw: str
    path: str
    query: str

    @classmethod
    def parse(cls, target: str) -> Target:
        """Parse a request target.

        Raises:
            HttpError: 400 if it is neither a path nor an HTTP URL, or has invalid percent-encoding
                or unprintable characters that are not percent-encoded.
        """
        host = ""
        if not target.startswith("/"):
            host, target = _absolute(target)
        raw, _, query = target.partition("?")
        try:
            path = unquote(raw)
        except ValueError:
            raise HttpError(400, "400 Bad Request") from None
        if escaped(raw) != raw:
            raise HttpError(400)
        return cls(host, raw, path, query)

    def check_clean(self) -> None:
        """Redirect a path with empty or dot segments to its clean form, as Go does.

        Encoded characters within a segment are preserved, because service names may contain them.

        Raises:
            HttpError: 301.
        """
        if "//" not in self.raw and "/." not in self.raw and "/%2" not in self.raw:  # fast path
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
        """Return a redirect to an already encoded path, keeping the query string."""
        return HttpError(301, headers={"Location": path + (f"?{self.query}" if self.query else "")})


def _absolute(target: str) -> tuple[str, str]:
    try:
        url = urlsplit(target)
    except ValueError:
        url = urlsplit("")
    if url.scheme not in {"http", "https"} or not url.netloc:
        raise HttpError(400, "400 Bad Request")
    return url.netloc, (url.path or "/") + (f"?{url.query}" if url.query else "")


class Router:
    """Finds the route for a path and method.

    `later` has functions that return further routes, each with the beginnings of their paths. A
    function is called before the first path that begins so is looked up.

    Attributes:
        strict: accept only the methods that modern Consul accepts. May be changed at any time.
    """

    def __init__(
        self,
        routes: Iterable[Route],
        *,
        later: Mapping[Callable[[], Iterable[Route]], tuple[str, ...]] | None = None,
        strict: bool = False,
    ) -> None:
        self._exact: dict[str, Route] = {}
        self._prefixes: dict[str, Route] = {}
        self._by_path: dict[str, list[Route]] = {}
        self._later = dict(later or {})
        self.strict = strict
        self._add(routes)

    def _add(self, routes: Iterable[Route]) -> None:
        for route in routes:
            self._by_path.setdefault(route.path, []).append(route)
            prefix = route.path.endswith("/") and route.path != "/"
            (self._prefixes if prefix else self._exact)[route.path] = route
        longest_first = sorted(self._prefixes, key=len, reverse=True)
        self._prefix = re.compile("|".join(map(re.escape, longest_first)))
        self._awaited = tuple(chain.from_iterable(self._later.values()))

    def _load(self, path: str) -> None:
        for load, beginnings in list(self._later.items()):
            if path.startswith(beginnings):
                routes = load()  # if this fails, the next request tries again
                del self._later[load]
                self._add(routes)

    def find(self, target: Target) -> tuple[Route, str]:
        """Return the route of a target, and the rest of the path after the route's prefix.

        Raises:
            HttpError: 404, 501 for a feature that only Consul has, or 301 to a prefix route named
                without its slash. 400 if an unknown path has unprintable characters, as in Consul.
        """
        path = target.path
        if path.startswith(self._awaited):
            self._load(path)
        if route := self._exact.get(path):
            return route, ""
        if route := self._prefixes.get(f"{path}/"):
            # A relative address keeps a browser under a proxy's path. The API answers as Consul's.
            raise target.redirect("ui/" if path == "/ui" else route.path)
        if self._prefixes and (found := self._prefix.match(path)):
            return self._prefixes[found[0]], path[found.end() :]
        if escaped(path) != path:  # only a name after a route's prefix may be unprintable
            raise HttpError(400)
        if feature := feature_at(path):
            raise feature.refusal()
        if "/v1/" in path:
            raise HttpError(404, "Invalid URL path: not a recognized HTTP API endpoint")
        raise HttpError(
            404,
            "Invalid URL path: if attempting to use the HTTP API,"
            " ensure the path starts with '/v1/'",
        )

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
