"""Watch definitions: what to query, and which handler receives the results.

Keys and error messages match Consul's. The types ``members`` (with its key ``wan``) and ``query``
are extensions, as are the keys ``idempotent``, ``latest`` and ``timeout``. A plan with filters
subscribes to pool events instead of querying an endpoint.
"""

from dataclasses import dataclass, field
from urllib.parse import quote, urlsplit

from agent.decode import DecodeError
from agent.model.event_filters import QUERY, Filter, FilterError, parse_handler_filters
from gossip.errors import GossipError
lazy from agent.decode import Body

__all__ = [
    "EVENT",
    "KV_TYPES",
    "POOL",
    "QUERY",
    "TYPES",
    "Handler",
    "HttpHandler",
    "Plan",
    "PlanError",
    "ScriptHandler",
    "event_handler_plans",
    "is_header",
    "is_url",
    "watch_definition",
    "watch_plan",
]

HTTP_TIMEOUT = 10.0
"""The default timeout of an HTTP handler, in seconds."""
EVENT = "event"
POOL = "pool"
"""The internal plan kind for Serf event handlers, excluding queries."""
KV_TYPES = ("key", "keyprefix")
"""Types for which a 404 is a result: the handler gets ``null``."""
TYPES = (EVENT, *KV_TYPES, "nodes", "services", "service", "checks", "members")
_STALE = frozenset({*KV_TYPES, "nodes", "services", "service", "checks"})


class PlanError(GossipError, ValueError):
    """A watch definition is invalid."""


@dataclass(slots=True, frozen=True)
class ScriptHandler:
    """A program that receives results on stdin. No shell is used.

    `timeout` limits each run, in seconds. None sets no limit.
    """

    args: tuple[str, ...]
    timeout: float | None = None


@dataclass(slots=True, frozen=True, kw_only=True)
class HttpHandler:
    """An HTTP endpoint that receives results as request bodies.

    `url` and `headers` may hold secrets. `timeout` covers the whole request, in seconds.
    `skip_verify` disables certificate verification.
    """

    url: str = field(repr=False)
    method: str = "POST"
    headers: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    timeout: float = HTTP_TIMEOUT
    skip_verify: bool = False


type Handler = ScriptHandler | HttpHandler


@dataclass(slots=True, frozen=True, kw_only=True)
class Plan:
    """One watch.

    Attributes:
        kind: one of `TYPES`, `POOL` or `QUERY`.
        path: the percent-encoded request path.
        query: the query parameters.
        token: the ACL token; empty for the agent's own.
        filters: the events or queries that a `POOL` or `QUERY` plan selects.
        handler: None if the caller handles the results itself.
        idempotent: the handler of an event watch may get an event again.
        latest: the names of the user events of which the handler gets only the latest.
    """

    kind: str
    path: str
    query: tuple[tuple[str, str], ...] = ()
    token: str = field(default="", repr=False)
    filters: tuple[Filter, ...] = ()
    handler: Handler | None = None
    idempotent: bool = False
    latest: tuple[str, ...] = ()


def watch_definition(body: Body) -> Plan:
    """Parse a watch and its handler from a configuration file.

    Raises:
        DecodeError: a value has the wrong type.
        PlanError: the definition is invalid.
    """
    handler = _handler(body)
    return _query_plan(body, handler) if body.text("Type") == QUERY else watch_plan(body, handler)


def _query_plan(body: Body, handler: Handler) -> Plan:
    """Parse a watch that answers queries with a given name, or all queries."""
    if not isinstance(handler, ScriptHandler):
        raise PlanError("Queries are answered by a program: use 'args' or 'handler'")
    filters = (Filter(QUERY, body.text("Name")),)
    if unknown := body.unknown():
        raise PlanError(f"Invalid parameters: [{' '.join(unknown)}]")
    return Plan(kind=QUERY, path="", filters=filters, handler=handler)


def watch_plan(body: Body, handler: Handler | None = None) -> Plan:
    """Parse the request of a watch, whose handler has been parsed already.

    Raises:
        DecodeError: a value has the wrong type.
        PlanError: the definition is invalid or has unknown keys.
    """
    kind = body.text("Type")
    datacenter, token = body.text("Datacenter"), body.text("Token")
    if not kind:
        raise PlanError("Watch type must be specified")
    if kind == QUERY:
        raise PlanError("Queries are answered by an agent: put this watch into its configuration")
    if kind not in TYPES:
        raise PlanError(f"Unsupported watch type: {kind[:60]}; the types are {', '.join(TYPES)}")
    path, query = _request(kind, body)
    if datacenter:
        query.append(("dc", datacenter))
    if kind in _STALE and body.truth("Stale"):
        query.append(("stale", ""))
    idempotent = kind == EVENT and body.truth("Idempotent")
    latest = (dict(query).get("name", ""),) if body.truth("Latest") else ()
    if "" in latest:
        raise PlanError("'latest' needs a watch of the type 'event' with a 'name'")
    if unknown := body.unknown():
        raise PlanError(f"Invalid parameters: [{' '.join(unknown)}]")
    if not (token.isascii() and token.isprintable()):
        raise PlanError("The token has characters that no token has")
    return Plan(
        kind=kind,
        path=path,
        query=tuple(query),
        token=token,
        handler=handler,
        idempotent=idempotent,
        latest=latest,
    )


def _request(kind: str, body: Body) -> tuple[str, list[tuple[str, str]]]:
    """Return the path and query parameters for a watch type."""
    match kind:
        case "event":
            name = body.text("Name")
            return "/v1/event/list", [("name", name)] if name else []
        case "key" | "keyprefix":
            return _kv_request(kind, body)
        case "members":
            return "/v1/agent/members", [("wan", "1")] if body.truth("WAN") else []
        case "service":
            service = body.text("Service")
            if not service:
                raise PlanError("Must specify a single service to watch")
            query = [("tag", tag) for tag in _tags(body) if tag]
            if body.truth("PassingOnly"):
                query.append(("passing", "1"))
            return f"/v1/health/service/{_quoted(service)}", query
        case "checks":
            service, state = body.text("Service"), body.text("State")
            if service and state:
                raise PlanError("Cannot specify service and state")
            if service:
                return f"/v1/health/checks/{_quoted(service)}", []
            return f"/v1/health/state/{_quoted(state or 'any')}", []
        case _:
            return f"/v1/catalog/{kind}", []


def _kv_request(kind: str, body: Body) -> tuple[str, list[tuple[str, str]]]:
    parameter, query = ("Key", []) if kind == "key" else ("Prefix", [("recurse", "")])
    if not (name := body.text(parameter)):
        raise PlanError(f"Must specify a single {parameter.lower()} to watch")
    return "/v1/kv/" + quote(name.removeprefix("/"), errors="surrogateescape"), query


def _tags(body: Body) -> tuple[str, ...]:
    """One tag or a list of them."""
    try:
        return body.texts("Tag")
    except DecodeError:
        return (body.text("Tag"),)


def _handler(body: Body) -> Handler:
    """Parse the handler. Raise `PlanError` unless there is exactly one and it is valid."""
    kind = body.text("HandlerType", "script")
    shell, args, http = body.text("Handler"), body.texts("Args"), body.object("HTTPHandlerConfig")
    if (timeout := body.duration("Timeout")) < 0:
        raise PlanError("The timeout of a watch cannot be below 0s")
    if kind not in {"script", "http"}:
        raise PlanError(f"Unsupported handler type: {kind[:60]}")
    if kind == "http" and http is None:
        raise PlanError("Handler type 'http' requires 'http_handler_config' to be set")
    if (bool(shell) + bool(args) + (http is not None)) > 1:
        raise PlanError("Only one watch handler allowed")
    if http is not None:
        if kind != "http":
            raise PlanError("'http_handler_config' needs the handler type 'http'")
        return _http_handler(http, timeout or HTTP_TIMEOUT)
    args = args or (("sh", "-c", shell) if shell else ())
    if not args:
        raise PlanError("Must define a watch handler")
    if not args[0] or any("\0" in arg for arg in args):
        raise PlanError("Watch args must name a program and have no NUL character")
    return ScriptHandler(args, timeout or None)


def _http_handler(body: Body, default_timeout: float) -> HttpHandler:
    url, method = body.text("Path"), body.text("Method") or "POST"
    headers = tuple((name, text) for name, texts in body.lists("Header").items() for text in texts)
    timeout = body.duration("Timeout")
    failed = "Failed to parse 'http_handler_config': "
    if not url:
        raise PlanError(f"{failed}Requires 'path' to be set")
    if not is_url(url):
        raise PlanError(f"{failed}'path' is not an http:// or https:// URL")
    if not (method.isascii() and method.isalpha()):
        raise PlanError(f"{failed}'method' is not one of HTTP's")
    for name, text in headers:
        if not is_header(name, text):
            raise PlanError(f"{failed}a 'header' cannot be sent")
    return HttpHandler(
        url=url,
        method=method.upper(),
        headers=headers,
        timeout=timeout if timeout > 0 else default_timeout,
        skip_verify=body.truth("TLSSkipVerify"),
    )


def is_url(text: str) -> bool:
    """Whether a request can be sent to this URL."""
    try:
        parts = urlsplit(text)
        usable = parts.scheme in {"http", "https"} and bool(parts.hostname) and parts.port != 0
    except ValueError:
        return False
    return usable and text.isprintable() and " " not in text


def is_header(name: str, value: str) -> bool:
    """Whether a request can carry this header."""
    return _is_token(name) and value.isascii() and value.isprintable()


def _is_token(name: str) -> bool:
    return (
        name.isascii() and bool(name) and all(c.isalnum() or c in "!#$%&'*+-.^_`|~" for c in name)
    )


def _quoted(text: str) -> str:
    return quote(text, safe="", errors="surrogateescape")


def event_handler_plans(entry: str, timeout: float = 0.0) -> tuple[Plan, ...]:
    """Parse an ``event_handlers`` entry: ``FILTERS=COMMAND``, or a bare command for all events.

    Queries get a separate plan, so that they do not wait behind other events. `timeout` limits
    each run, in seconds; 0 sets no limit.

    Raises:
        PlanError: an event is unknown, or there is no command.
    """
    expression, equals, command = entry.partition("=")
    if not equals:
        expression, command = "", entry
    if not command.strip():
        raise PlanError(f"there is no command in {entry[:60]!r}")
    if "\0" in command:
        raise PlanError("a command cannot have a NUL character")
    try:
        filters, latest = parse_handler_filters(expression)
    except FilterError as error:
        raise PlanError(str(error)) from None
    handler = ScriptHandler(("/bin/sh", "-c", command), timeout or None)
    queries = tuple(Filter(QUERY, one.name) for one in filters if one.kind in {QUERY, "*"})
    others = tuple(one for one in filters if one.kind != QUERY)
    plans = ((POOL, others, latest), (QUERY, queries, ()))
    return tuple(
        Plan(kind=kind, path="", filters=wanted, handler=handler, latest=names)
        for kind, wanted, names in plans
        if wanted
    )
