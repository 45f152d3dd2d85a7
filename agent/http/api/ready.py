"""``/v1/agent/ready``: the route of a readiness probe."""

from __future__ import annotations

from agent.http.access import OPEN
from agent.http.endpoint import Call, Methods, Reply, Route
from agent.http.error_responses import escaped

__all__ = ["routes"]

NOT_READY = "Not ready: this agent has not met another member"
ASK_LOCALLY = "its log says why, and so does this route on its own machine"


def routes() -> tuple[Route, ...]:
    """Return the routes."""
    return (Route("/v1/agent/ready", Methods.READ, ready, OPEN),)


async def ready(call: Call) -> Reply:
    """Answer 200 if the agent is [ready](agents.md#readiness), and otherwise 503 with the reason."""
    if not (reason := call.agent.seeds.why_not_ready()):
        return Reply(text="Ready")
    # The reason can name seeds and members, which `http_tokens` keep from strangers.
    is_stranger = call.caller is not None and not call.caller.on_this_machine
    if is_stranger and call.agent.config.http_tokens is not None:
        reason = ASK_LOCALLY
    return Reply(status=503, text=f"{NOT_READY}: {escaped(reason)}")
