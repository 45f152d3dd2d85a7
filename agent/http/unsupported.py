"""The parts of Consul's HTTP API that this agent lacks. They answer 501 with an alternative.

A 404 would look like a typing error, and clients read it as "no such object". Paths of Consul
Enterprise stay 404, as in Consul's free edition.
"""

from typing import NamedTuple

from agent.http.error_responses import HttpError
from agent.version import PRODUCT

__all__ = ["FEATURES", "REMOTE_EXEC", "Feature", "feature_at"]


class Feature(NamedTuple):
    """A missing feature. `paths` is separated by spaces; a final slash marks a prefix."""

    name: str
    alternative: str
    paths: str = ""

    def refusal(self) -> HttpError:
        """Return the answer to a request for this feature."""
        return HttpError(501, f"{PRODUCT} does not implement {self.name}: {self.alternative}")


REMOTE_EXEC = Feature(
    "remote execution (consul exec)",
    "define a watch of the type query on the agents, and run it with `gossip query`",
)
FEATURES = (
    Feature("snapshots", "back up and restore with `gossip store copy`", "/v1/snapshot"),
    Feature(
        "prepared queries",
        "use /v1/health/service/<name> with ?passing, ?tag, ?near and ?dc",
        "/v1/query /v1/query/",
    ),
    Feature(
        "configuration entries",
        "they configure the service mesh; keep your own settings in /v1/kv",
        "/v1/config /v1/config/",
    ),
    Feature(
        "the service mesh (Connect)",
        "find instances with /v1/health/service/<name> and connect to them directly",
        "/v1/connect/ca/configuration /v1/connect/ca/roots /v1/connect/intentions"
        " /v1/connect/intentions/ /v1/agent/connect/authorize /v1/agent/connect/ca/roots"
        " /v1/agent/connect/ca/leaf/ /v1/discovery-chain/ /v1/internal/federation-state/"
        " /v1/internal/federation-states /v1/internal/federation-states/mesh-gateways"
        " /v1/internal/service-virtual-ip",
    ),
    Feature(
        "cluster peering",
        "join datacenters with `gossip join -wan`, and ask them with ?dc",
        "/v1/peering/ /v1/peerings /v1/exported-services /v1/imported-services",
    ),
    Feature(
        "the ACL tokens, policies and roles of Consul 1.4 and later",
        "create legacy tokens with rules, using `gossip acl create` or /v1/acl/create",
        "/v1/acl/token /v1/acl/token/ /v1/acl/tokens /v1/acl/policy /v1/acl/policy/"
        " /v1/acl/policies /v1/acl/role /v1/acl/role/ /v1/acl/roles /v1/acl/templated-policy/"
        " /v1/acl/templated-policies /v1/acl/rules/translate /v1/acl/rules/translate/"
        " /v1/internal/acl/authorize",
    ),
    Feature(
        "ACL login, auth methods and binding rules",
        "hand out tokens from `gossip acl create`",
        "/v1/acl/login /v1/acl/logout /v1/acl/auth-method /v1/acl/auth-method/"
        " /v1/acl/auth-methods /v1/acl/binding-rule /v1/acl/binding-rule/ /v1/acl/binding-rules",
    ),
    Feature(
        "changes to Raft peers",
        "stop a server with `gossip leave`, or remove a failed one with `gossip force-leave`",
        "/v1/operator/raft/peer /v1/operator/raft/transfer-leader",
    ),
    Feature(
        "autopilot's configuration and state",
        "read the health of the servers at /v1/operator/autopilot/health",
        "/v1/operator/autopilot/configuration /v1/operator/autopilot/state",
    ),
    Feature(
        "usage reports",
        "count with /v1/catalog/nodes and /v1/catalog/services",
        "/v1/operator/usage /v1/operator/utilization",
    ),
    Feature(
        "the API of Consul's web UI",
        "use /v1/catalog and /v1/health, or the web UI at /ui/",
        "/v1/internal/ui/",
    ),
    Feature("the version endpoint", "read Config in /v1/agent/self", "/v1/agent/version"),
    Feature("the metrics stream", "poll /v1/agent/metrics", "/v1/agent/metrics/stream"),
    Feature(
        "Go's profiles (pprof)",
        "use /v1/agent/metrics and `gossip record save`",
        "/debug/pprof/",
    ),
)


def feature_at(path: str) -> Feature | None:
    """Return the missing feature that a path belongs to, or None if Consul lacks the path too."""
    for feature in FEATURES:
        for known in feature.paths.split():
            if path == known or (known.endswith("/") and f"{path}/".startswith(known)):
                return feature
    return None
