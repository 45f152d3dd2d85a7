"""What the client does about proxies: lost queries, redirects, and the variables that it ignores."""

import os
import re
from urllib.parse import quote
lazy from collections.abc import Mapping

__all__ = ["LOST_QUERY", "QUERY_HEADER", "needed_parameters", "redirect_target", "unused_proxy"]

QUERY_HEADER = "X-Gossip-Query"
"""See `agent.http.lost_query`."""
LOST_QUERY = (
    "a proxy must pass the query on; in nginx, a proxy_pass with variables needs $is_args$args"
)
MAX_TARGET = 200
"""Characters of a redirect's target that are shown."""

_DISPENSABLE = frozenset({
    "request-id", "progress", "relay-factor", "maintenance", "detailed", "stale",
    "index", "wait",  # a blocking query becomes polling
    "unambiguous",  # it comes only with a selector, which is needed
    "ack",  # the responses still arrive
    "large",  # the agent refuses a payload that needs it
    "local-only",  # `gossip invite` sends it, and a list of keys names their pools
})  # fmt: skip
"""Without these, a request still does what the user has asked for."""
_PING = "/v1/agent/query/_serf_ping"
"""This query has no responses, so without ``ack`` every member would seem unreachable."""
_DEFAULTS = {"flags": "0", "loglevel": "INFO"}
_AGENT_KNOWS_DEFAULT = ("dc", "serf")
_LOOPBACK = ("127.0.0.1", "::1", "localhost")


def needed_parameters(query: Mapping[str, object], path: str = "") -> str:
    """Return the value of `QUERY_HEADER`. It is empty if the request works without its query."""
    needed = []
    for name, value in query.items():
        if name in _DISPENSABLE and (path, name) != (_PING, "ack"):
            continue
        if value in ([], ()) or str(value) == _DEFAULTS.get(name):  # an empty list is not sent
            continue
        if name in _AGENT_KNOWS_DEFAULT:
            needed.append(f"{name}={quote(str(value), errors='surrogateescape')}")
        else:
            needed.append(name)
    return ",".join(needed)


def redirect_target(location: str) -> str:
    """Return a ``Location`` without the parts that may be secret.

    These are the user and password, the parameters, and the path of our request, which may end in a token.
    """
    target = re.sub(r"//[^/]*@", "//", location, count=1)
    target = re.sub(r"(?s)[?#;].*", "", target)
    target = re.sub(r"(?i)((/|%2F)v1(/|%2F)).+", r"\1...", target)
    return target[:MAX_TARGET]


def unused_proxy(host: str, *, tls: bool) -> str:
    """Return a remark for a failed connection, if other programs would have used a proxy."""
    if not tls and host in _LOOPBACK:  # the usual case of an agent that is not running
        return ""
    variable = "HTTPS_PROXY" if tls else "HTTP_PROXY"
    for name in (variable, variable.lower()):
        if os.environ.get(name):
            return f" ({name} is set, but is not used: gossip connects directly)"
    return ""
