"""``/v1/agent/tags``: change this agent's tags. Consul has no such route."""

from agent.decode import Body
from agent.http.access import own_node, writes
from agent.http.endpoint import Methods, Reply, Route
from agent.http.error_responses import HttpError
from agent.pools.user_tags import TagError
lazy from agent.http.endpoint import Call

__all__ = ["routes"]

MAX_BODY = 16 * 1024
"""Maximum size of a request in bytes. All tags of a member share 512."""


def routes() -> tuple[Route, ...]:
    """Return the route. It needs the right of a reload, because tags select deployments."""
    return (Route("/v1/agent/tags", Methods.UPDATE, change, writes("agent", own_node)),)


async def change(call: Call) -> Reply:
    """Delete and then set [this agent's tags](agents.md#change-tags).

    The body is ``{"Tags": {"app": "web"}, "DeleteTags": ["canary"]}``. The response has the user's
    ``Tags``, and ``Persistent``: whether the change is stored for the next start. An invalid change is
    400, and a ``tags_file`` that cannot be written is 500. Neither changes anything.
    """
    body = Body.parse(await call.read_body(MAX_BODY))
    wanted, deleted = body.mapping("Tags"), body.texts("DeleteTags")
    body.refuse_unknown()
    if not wanted and not deleted:
        raise HttpError(400, "Nothing to change: give Tags or DeleteTags")
    try:
        is_persistent = await call.agent.change_tags(wanted, deleted)
    except TagError as error:
        raise HttpError(400, str(error)) from None
    tags = dict(sorted(call.agent.user_tags.tags.items()))
    return Reply({"Tags": tags, "Persistent": is_persistent})
