"""Helpers for catalog reads: consistency, blocking, filters, ``?near=`` and headers."""

import random
import re
from math import inf
from urllib.parse import quote
lazy from collections.abc import Callable, Hashable, Mapping, Sequence

from agent.http.error_responses import HttpError
from agent.http.query import blocking, consistency, duration
from agent.model.entries import folded
from gossip.serf.coordinates import distance
lazy from agent.http.endpoint import Call
lazy from agent.store.catalog import Instance
lazy from agent.store.store import Store
lazy from agent.store.watch import Topic

__all__ = [
    "CACHED_PATHS",
    "FAILED_READ",
    "JITTER",
    "check_read",
    "confirm_read",
    "index_headers",
    "instance_filter",
    "nearness",
    "node_filter",
    "nodes_with_meta",
    "ready",
    "require_name",
    "store_of",
    "version_of",
    "with_own_name",
]


CACHED_PATHS = frozenset(
    {
        "/v1/catalog/connect/",
        "/v1/catalog/datacenters",
        "/v1/catalog/service/",
        "/v1/catalog/services",
        "/v1/health/connect/",
        "/v1/health/ingress/",
        "/v1/health/service/",
    }
)
"""The routes that Consul 1.8 caches. The others ignore ``?cached``."""
WAIT = 300.0
"""Default wait of a blocking query, seconds."""
JITTER = 1 / 16
"""Waits are extended randomly by up to this fraction, so that clients do not all return at once.
A forwarding agent allows for the full extension."""
FAILED_READ = {"X-Consul-Index": "1", "X-Consul-KnownLeader": "false", "X-Consul-LastContact": "0"}
"""The headers of a read with their zero values, which Consul sends with some errors."""
OURSELVES = "_agent"
"""The value of ``?near=`` that means the agent that received the request."""

_NEAR_US = re.compile(r"(?<=[?&])near=_agent(?=&|$)")


def check_read(missing: str = "") -> Callable[[Call], None]:
    """Return a check that validates a read's parameters in Consul's order.

    If `missing` is given, a name must follow the route's path, and `missing` is the error text.
    """

    def check(call: Call) -> None:
        blocking(call.parameters)
        if missing and not call.rest:
            raise HttpError(400, missing)

    return check


def require_name(missing: str) -> Callable[[Call], None]:
    """Return a check that answers 400 with this text when nothing follows the route's path."""

    def check(call: Call) -> None:
        if not call.rest:
            raise HttpError(400, missing)

    return check


def store_of(call: Call) -> Store:
    """Return the agent's store. Only for handlers of `Forwards.LEADER` and `Forwards.ACL`."""
    assert call.agent.store is not None  # noqa: S101 - see `Forwards.LEADER`
    return call.agent.store


async def confirm_read(call: Call) -> None:
    """Wait until the store is as recent as ``?consistent``, ``?stale`` or ``?max_stale=`` demands."""
    store, mode = store_of(call), consistency(call.parameters)
    is_too_old = (
        mode == "stale" and 0 < duration(call.get("max_stale") or "0") < store.engine.contact()[1]
    )
    await store.confirm("leader" if is_too_old else mode)


async def index_headers(call: Call, topic: Topic, *, block: bool = True) -> dict[str, str]:
    """Wait until a topic has changed past ``?index=``, and return the headers of a read."""
    exceeding, wait = 0, 0.0
    if block and call.has("index"):
        query = blocking(call.parameters, default=WAIT)
        exceeding, wait = query.index, query.wait * (1 + random.uniform(0, JITTER))
    stale = bool(call.parameters) and consistency(call.parameters) == "stale"
    store = store_of(call)
    index = await store.index_of(topic, exceeding=exceeding, wait=wait, stale=stale)
    known_leader, seconds = store.engine.contact()
    return {
        "X-Consul-Index": str(index),
        "X-Consul-KnownLeader": "true" if known_leader else "false",
        "X-Consul-LastContact": str(round(seconds * 1000)),
    }


async def ready(call: Call, topic: Topic) -> dict[str, str]:
    """Like `index_headers`, with the extra header of catalog and health reads."""
    headers = await index_headers(call, topic)
    headers["X-Consul-Effective-Consistency"] = consistency(call.parameters)
    return headers


def version_of(call: Call, headers: Mapping[str, str], *parameters: str) -> Hashable:
    """Return the `Reply.version` of a read. It is None with ``?near=``, as coordinates change.

    `headers` come from `ready`. `parameters` names the query parameters that affect the answer,
    other than the index and ``?filter=``.
    """
    if call.has("near"):
        return None
    return (
        call.rest,
        headers["X-Consul-Index"],
        call.get("filter"),
        *(tuple(call.all(p)) for p in parameters),
    )


def node_filter(call: Call) -> Callable[[Mapping[str, str]], bool]:
    """Return a predicate for node metadata that matches every ``?node-meta=key:value``."""
    wanted = {pair.partition(":")[::2] for pair in call.all("node-meta")}
    return lambda meta: all(meta.get(key) == value for key, value in wanted)


def nodes_with_meta(call: Call) -> set[str]:
    """Return the folded names of the nodes that match every ``?node-meta=``."""
    matches = node_filter(call)
    return {folded(node.node) for node in store_of(call).catalog.nodes() if matches(node.meta)}


def instance_filter(
    call: Call, data_of: Callable[[Instance], object]
) -> Callable[[Sequence[Instance]], Sequence[Instance]]:
    """Return a function that filters instances and sorts them by ``?near=``.

    It applies ``?tag=`` (ignoring case), ``?node-meta=``, and `Call.filtered` with `data_of`.
    """
    wanted = {tag.lower() for tag in call.all("tag")}
    matches, near = node_filter(call), nearness(call)

    def select(found: Sequence[Instance]) -> Sequence[Instance]:
        if wanted:
            found = [one for one in found if wanted <= {tag.lower() for tag in one.service.tags}]
        if call.has("node-meta"):
            found = [one for one in found if matches(one.node.meta)]
        return near(call.filtered(found, data_of), lambda one: one.node.node)

    return select


def nearness[T](call: Call) -> Callable[[Sequence[T], Callable[[T], str]], Sequence[T]]:
    """Return a function that sorts by round-trip time from ``?near=``, unknown nodes last."""
    near = folded(call.get("near"))
    if near == OURSELVES:
        near = folded(call.agent.config.node_name)
    table = call.agent.coordinate_table
    known = {folded(entry.node): entry for entry in table.entries()} if near and table else {}
    origin = known.get(near)
    if origin is None:
        return lambda items, _node_of: items
    far = {
        name: distance(origin.coordinate, entry.coordinate)
        for name, entry in known.items()
        if entry.segment == origin.segment  # coordinates of different segments do not compare
    }
    far[near] = 0.0
    return lambda items, node_of: sorted(
        items, key=lambda item: far.get(folded(node_of(item)), inf)
    )


def with_own_name(call: Call) -> str:
    """Return the target to forward, with ``?near=_agent`` replaced by this node's name."""
    if call.get("near") != OURSELVES:
        return call.target
    return _NEAR_US.sub(f"near={quote(call.agent.config.node_name, safe='')}", call.target)
