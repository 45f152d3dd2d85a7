"""CORS: the headers that let the pages of ``http_config.allow_origins`` use events and members.

They only tell a browser what a page may send and read. The guard and the tokens still decide what
the agent answers. Credentials are never allowed, so a page cannot use the browser's cookies or the
password of a proxy.

A listed site can still change state on other routes, with a request that needs no preflight. A page
must escape an event's name with ``encodeURIComponent``, or ``a//b`` is redirected to ``a/b``. A
reload applies to new requests, and open streams continue.
"""

from agent.http.guard import proxy_header
lazy from agent.http.endpoint import Call
lazy from agent.http.guard import Guard

__all__ = ["ALLOW_METHODS", "cors_headers"]

ALLOW_METHODS = "Access-Control-Allow-Methods"
"""The header that only the answer to a preflight has."""
FIRE = "/v1/event/fire/"
READS = frozenset({
    "/v1/event/list", "/v1/event/stream",
    "/v1/agent/members", "/v1/agent/members/stream", "/v1/agent/stream",
})  # fmt: skip
REQUEST_HEADERS = (
    "Authorization, Cache-Control, Content-Type, Last-Event-ID, "
    "X-Consul-Token, X-Gossip-Keep-Alive, X-Gossip-Query"
)
EXPOSED_HEADERS = "Retry-After, X-Consul-Index, X-Gossip-Warning"


def cors_headers(call: Call, guard: Guard) -> dict[str, str]:
    """Return the headers for any response to this request, including an error. Mostly none."""
    settings = call.agent.config.http_config
    if not settings.allow_origins:
        return {}
    path = call.target.partition("?")[0]
    if path not in READS and not path.startswith(FIRE):
        return {}
    configured = settings.response_headers
    if any(name.lower().startswith("access-control-") for name in configured):
        return {}  # the user has a policy of their own, which ours could widen or break
    if proxy_header(call.headers):
        return {}  # the proxy may add its own, and a browser refuses a response that has both

    # Extend a configured Vary in its own spelling, so that it is neither lost nor sent twice.
    vary = next((name for name in configured if name.lower() == "vary"), "Vary")
    headers = {vary: f"{configured[vary]}, Origin" if vary in configured else "Origin"}
    origin = call.headers.get("Origin")
    if origin is None:
        return headers  # or a browser's cache would give this response to a listed page
    if not guard.lists_origin(origin):
        return {}
    if not (origin.isascii() and origin.isprintable()):  # no browser's, and unsafe to send back
        return {}

    headers["Access-Control-Allow-Origin"] = origin
    if call.method == "OPTIONS":
        headers[ALLOW_METHODS] = "GET" if path in READS else "PUT"
        headers["Access-Control-Allow-Headers"] = REQUEST_HEADERS
    else:
        headers["Access-Control-Expose-Headers"] = EXPOSED_HEADERS
    return headers
