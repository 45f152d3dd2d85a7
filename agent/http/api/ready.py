"""``/v1/agent/ready``: the route of a readiness probe."""

from __future__ import annotations

from agent.http.access import OPEN
from agent.http.endpoint import Call, Methods, Reply, Route
from agent.http.error_responses import escaped

__all__ = ["routes"]

NOT_READY = "Not ready: this agent has not met another member"


def routes() -> tuple[Route, ...]:
    """Return the routes."""
    return (Route("/v1/agent/ready", Methods.READ, ready, OPEN),)


async def ready(call: Call) -> Reply:
    """Answer 200 if the agent is [ready](agents.md#readiness), and otherwise 503 with the reason."""
    if not (reason := call.agent.seeds.why_not_ready()):
        return Reply(text="Ready")
    details = "its log says why" if _needs_token_to_read(call) else escaped(reason)
    return Reply(status=503, text=f"{NOT_READY}: {details}")


def _needs_token_to_read(call: Call) -> bool:
    """Whether tokens may keep the members from this client. A reason can name some of them."""
    config = call.agent.config
    is_stranger = call.caller is not None and not call.caller.on_this_machine
    return bool(config.acl_datacenter) or (is_stranger and config.http_tokens is not None)
