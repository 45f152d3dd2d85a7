"""``?member-tag=`` of ``/v1/event/fire``: turns the members' tags into node filters."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, NamedTuple

from agent.events.parts import filter_room, name_order, node_filters, why_unnameable
from agent.events.recent import new_event
from agent.events.sending import NAMES_PER_TURN
from agent.http.api.fire_options import selector_of
from agent.http.error_responses import HttpError
from gossip.errors import LimitError
from gossip.events import MemberStatus
from gossip.serf.event_log.receipts import MAX_TALLIES

if TYPE_CHECKING:
    from collections.abc import Iterable

    from agent.events.sending import Fired
    from agent.http.endpoint import Call

__all__ = ["Selection", "select"]

MAX_PARTS = MAX_TALLIES
"""The receipts of all parts are collected at once."""
IS_SERF = "it is a Serf agent, which knows no filters"
NOT_IN_FIRST = "it was not selected when this ID was first fired"


class Selection(NamedTuple):
    """The selected members, the filters that name them, and why some cannot be reached."""

    names: list[str]
    filters: list[str]
    unreachable: dict[str, str]

    def without(self, excluded: Iterable[Iterable[str]]) -> Selection:
        """Return the selection of a retry, given the members that each earlier part excluded."""
        late = sorted(set(self.names).intersection(*excluded))
        return self._replace(unreachable={n: self.unreachable.get(n, NOT_IN_FIRST) for n in late})

    def render(self, fired: Fired) -> dict[str, Any]:
        """Return the JSON data."""
        events = 1 + len(fired.parts)
        return {"Members": len(self.names), "Events": events, "Unreachable": self.unreachable}


async def select(call: Call, payload: bytes, *, large: bool) -> Selection | None:
    """Select among the members that have not left. Return None if the request has no member tags.

    Raises:
        HttpError: the token may not read a selected member, or too many parts are needed.
        LimitError: the payload leaves no room for a filter.
    """
    if (selector := selector_of(call)) is None:
        return None
    cluster, filters = call.agent.cluster, {key: call.get(key) for key in ("service", "tag")}
    event = new_event(call.rest, b"" if large else payload, **filters)
    room = filter_room(event, cluster.config.user_event_size_limit)
    names, unreachable = [], {}
    for count, member in enumerate(cluster.members(), 1):
        name = member.name
        if member.status is not MemberStatus.LEFT and selector.selects(name, member.tags):
            if call.rights is not None and not call.rights.reads("node", name):
                # The answer's node filter would show the name.
                raise HttpError(
                    403, "Permission denied: ?member-tag needs node read on its members"
                )
            names.append(name)
            is_serf = "vsn" not in member.tags and not cluster.is_our_kind(name)
            if reason := IS_SERF if is_serf else why_unnameable(name, room):
                unreachable[name] = reason
        if count % NAMES_PER_TURN == 0:
            await asyncio.sleep(0)
    if all(why_unnameable(name, room) for name in names or [""]):
        raise LimitError("user event leaves no room for the name of a selected member")
    patterns = []
    for pattern in node_filters(sorted(set(names) - set(unreachable), key=name_order), room):
        patterns.append(pattern)
        if len(patterns) > MAX_PARTS:
            raise HttpError(
                400,
                f"The names of the {len(names)} selected members need more than {MAX_PARTS} events. "
                "Shorten the payload, or use gossip event -batch",
            )
        await asyncio.sleep(0)
    return Selection(names, patterns, unreachable)
