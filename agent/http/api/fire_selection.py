"""Applies a request's token to the members that it selects."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from agent.events import selection
from agent.events.sending import RefusedError
from agent.http.access import may_read
from agent.http.error_responses import HttpError

if TYPE_CHECKING:
    from collections.abc import Iterable

    from agent.events.roster import Roster
    from agent.events.selectors import Selector
    from agent.http.endpoint import Call
    from gossip.events import Member

__all__ = ["matching", "may_read", "require_node_read"]


async def matching(call: Call, roster: Roster, selector: Selector) -> list[Member]:
    """Return the selected members. Raise `HttpError` if the token may not read them."""
    try:
        return await selection.matching(roster.members(), selector, partial(may_read, call))
    except RefusedError as error:
        raise HttpError(403, str(error)) from None


def require_node_read(call: Call, members: Iterable[str]) -> None:
    """Raise `HttpError` unless the request's token may see all of these members."""
    if not all(may_read(call, member) for member in members):
        raise HttpError(403, selection.NEEDS_NODE_READ)
