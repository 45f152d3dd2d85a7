"""``/v1/agent/token``: change the agent's tokens at run time, to keep them out of files.

The tokens stay in memory, as in Consul without ``enable_token_persistence``. A restart or reload
restores the configured ones.
"""

import logging
lazy from collections.abc import Mapping

from agent.config.tls_rules import token_warnings
from agent.decode import Body
from agent.http.access import own_node, writes
from agent.http.endpoint import Methods, Reply, Route
from agent.http.error_responses import HttpError
from agent.secrets.credentials import TOKENS, can_be_sent
lazy from agent.http.endpoint import Call

__all__ = ["routes"]

log = logging.getLogger(__name__)

MAX_BODY = 64 * 1024
"""Maximum size of a request in bytes. JSON escaping can make a token six times as long."""
KINDS: Mapping[str, str] = {
    "default": "acl_token",
    "agent": "acl_agent_token",
    "agent_master": "acl_agent_master_token",
    "agent_recovery": "acl_agent_master_token",
    "dns": "acl_dns_token",
    "replication": "acl_replication_token",
    **{name: name for name in TOKENS if name != "acl_master_token"},
}
"""Maps current and legacy token names to their settings."""


def routes() -> tuple[Route, ...]:
    """Return the route."""
    return (
        Route("/v1/agent/token/", Methods.UPDATE, change, writes("agent", own_node), secret=True),
    )


async def change(call: Call) -> Reply:
    """Replace the ``default``, ``agent``, ``agent_master`` or ``dns`` token until a reload or restart.

    The body is ``{"Token": "…"}``. An empty value removes the token.
    """
    setting = KINDS.get(call.rest)
    if setting is None:
        raise HttpError(404, f'Token "{call.rest[:60]}" is unknown')
    token = Body.parse(await call.read_body(MAX_BODY)).text("Token")
    if not can_be_sent(token):
        raise HttpError(400, "The token is too long or has invalid characters")
    agent = call.agent
    known = set(token_warnings(agent.config))
    agent.config = agent.config.replace(**{setting: token})
    agent.hide_secrets()
    log.info("token changed setting=%s", setting)
    for warning in set(token_warnings(agent.config)) - known:
        log.warning("%s", warning)
    agent.sync.compare_soon()  # retry writes that the old token was denied
    return Reply()
