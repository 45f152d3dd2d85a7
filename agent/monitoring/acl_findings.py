"""Words two problems for the overview: tokens cannot be checked, and the catalog refuses a sync.

Each function returns the headline, the reason and the next step.
"""

lazy from collections.abc import Sequence

from agent.acl.rights import ALL_NODES, Need
from agent.config.rule_language import Policy
from agent.model.entries import DENIED, NOT_FOUND
from agent.pools.phrases import shorten
lazy from agent.acl.rights import Rights
lazy from agent.config.schema import AgentConfig
lazy from agent.local.anti_entropy.schedule import Refusal
lazy from agent.monitoring.survey import Report

__all__ = ["acl_outage_texts", "is_acl_outage_the_cause", "refused_sync_texts"]

MAX_QUOTED = 200
"""Characters of a refusal, and of the ID of its service or check."""

_ALL_SERVICES = Need("service", Policy.READ, tree=True)
_EXTENDED = "Cached tokens keep the rights last seen, however old, and all others are refused."
_EFFECTS = {
    "deny": "Tokens are refused once their cached rights expire.",
    "allow": "Every token is allowed once its cached rights expire.",
}
"""What each ``acl_down_policy`` does. The others extend the cache."""


def is_acl_outage_the_cause(config: AgentConfig, report: Report) -> bool:
    """Whether the report's other errors come from a server that cannot check the reader's token.

    A server reads its own store, so there an error has another cause.
    """
    return bool(report.acl_error) and not config.server


def acl_outage_texts(config: AgentConfig, report: Report) -> tuple[str, str, str]:
    """Describe `Report.acl_error`."""
    own, other = config.datacenter, config.acl_datacenter
    effect = _EFFECTS.get(config.acl_down_policy, _EXTENDED)
    reason = f"The last lookup of a token failed ({report.acl_error}). {effect}"
    if is_acl_outage_the_cause(config, report):
        if report.catalog_error:
            reason += f" The leader of {own} answers, but the health of services is unknown."
        if report.federation_error:
            reason += " The state of the other datacenters is unknown."
    step = (
        f"Check that {other} has a leader, and that the servers of {own} can reach its server "
        "port, 8300 by default."
    )
    return f"Tokens cannot be checked: the ACL datacenter {other} does not answer", reason, step


def refused_sync_texts(
    node: str, refusals: Sequence[Refusal], rights: Rights | None
) -> tuple[str, str, str]:
    """Describe the first of an agent's refusals. Its error may name any node or service."""
    first = refusals[0]
    reason = "The catalog may lack its services, or show a failed one as passing."
    if rights is None or (rights.grants(ALL_NODES) and rights.grants(_ALL_SERVICES)):
        subject = f"the {first.what} {shorten(first.id, MAX_QUOTED)}" if first.id else "the node"
        reason += f" The sync of {subject} was refused ({shorten(first.error, MAX_QUOTED)})."
    step = f"The log of {node} has each refusal."
    if first.error.startswith((DENIED, NOT_FOUND)):
        step += (
            " Check that acl_agent_token and the tokens of its services exist, and may write the"
            " node and the services."
        )
    step += " The agent retries by itself."
    return f"The catalog refuses updates from {node}", reason, step
