"""The blocking reads of the store, each with the parameters that narrow it."""

from typing import NamedTuple
from urllib.parse import quote

from agent.http.api.routes import ROUTES
from tests.agent.http.indexes.entries import SERVER

OTHER_INDEXES = (
    "/v1/acl/",
    "/v1/agent/",
    "/v1/coordinate/",
    "/v1/event/",
)
"""Blocking routes below these paths show nothing of the catalog, the keys or the sessions."""
SESSION = "{session}"
"""Stands for the ID of a session, which the server chooses."""


class Variants(NamedTuple):
    """The reads of one route: each name after its path, plain and with each query string."""

    names: tuple[str, ...] = ("",)
    queries: tuple[str, ...] = ()
    is_always_empty: bool = False


def filters(*expressions):
    return tuple(f"filter={quote(expression)}" for expression in expressions)


NODES = ("n1", SERVER)
SERVICES = ("web", "db")
BY_NODE_META = ("node-meta=env:a", "node-meta=env:b", "node-meta=env:a&node-meta=rack:1")
BY_TAG = ("tag=v1", "tag=v1&tag=v2")
NODE_FILTERS = filters("Meta.env == a", 'Address == "192.0.2.1"')
SERVICE_FILTERS = filters("Meta.env == a", "Port == 1")
CHECK_FILTERS = filters("v1 in ServiceTags", "Output == slow")
ROW_FILTERS = filters(
    "NodeMeta.env == a",
    'Address == "192.0.2.1"',
    "wan in TaggedAddresses",
    "ServiceMeta.env == a",
    "ServicePort == 1",
    "ServiceWeights.Passing == 2",
)
INSTANCE_FILTERS = filters("Node.Meta.env == a", "Service.Port == 1", "Checks.Status == warning")

VARIANTS = {
    "/v1/catalog/nodes": Variants(queries=BY_NODE_META + NODE_FILTERS),
    "/v1/catalog/services": Variants(queries=BY_NODE_META + ROW_FILTERS),
    "/v1/catalog/service/": Variants(SERVICES, BY_NODE_META + BY_TAG + ROW_FILTERS),
    "/v1/catalog/connect/": Variants(("web",), ROW_FILTERS[:1], is_always_empty=True),
    "/v1/catalog/gateway-services/": Variants(("web",), is_always_empty=True),
    "/v1/catalog/node/": Variants(NODES, SERVICE_FILTERS),
    "/v1/catalog/node-services/": Variants(NODES, SERVICE_FILTERS),
    "/v1/health/node/": Variants(NODES, CHECK_FILTERS),
    "/v1/health/checks/": Variants(SERVICES, BY_NODE_META + CHECK_FILTERS),
    "/v1/health/service/": Variants(
        SERVICES, ("passing", *BY_NODE_META, *BY_TAG, *INSTANCE_FILTERS)
    ),
    "/v1/health/connect/": Variants(("web",), INSTANCE_FILTERS[:1], is_always_empty=True),
    "/v1/health/ingress/": Variants(("web",), INSTANCE_FILTERS[:1], is_always_empty=True),
    "/v1/health/state/": Variants(
        ("any", "passing", "warning", "critical"), BY_NODE_META + CHECK_FILTERS
    ),
    "/v1/kv/": Variants(("a", "a/b"), ("raw", "recurse", "keys", "keys&separator=/")),
    "/v1/session/info/": Variants((SESSION,)),
    "/v1/session/node/": Variants(NODES),
    "/v1/session/list": Variants(),
}
"""``?near=`` is left out. It only sorts, and a new order needs no new index."""


def blocking_routes():
    """Return the product's routes that the search must read."""
    return [one for one in ROUTES if one.blocks and not one.path.startswith(OTHER_INDEXES)]


def targets_of(path):
    """Return the reads of one route. Each ends so that another parameter can follow."""
    names, queries, _ = VARIANTS[path]
    endings = ["", *(f"{query}&" for query in queries)]
    return [f"{path}{name}?{ending}" for name in names for ending in endings]


def all_targets():
    return [target for route in blocking_routes() for target in targets_of(route.path)]
