"""Hides the members that an agent has written into an event's node filter.

For ``?where=app=web``, the firing agent makes a filter such as ``^web-(?:1|2)$``, and each turn of a
rollout names its members too. A token that may read the event, but not these members, must not learn
their names. A client's own ``?node=`` is part of the event, and is shown as it was sent.

An event does not say who wrote its filter. The filter counts as an agent's if the event has conditions
on tags, belongs to a rollout, or lists several names exactly as an agent would. ``^web-1$`` alone does
not count, because Consul's clients select one node in that way.
"""

import re
from dataclasses import replace

from agent.acl.rights import ALL_NODES
from agent.delivery.parts import names_in
lazy from agent.acl.rights import Rights
lazy from gossip.consul_events import FiredEvent

__all__ = ["reads_all_nodes", "shown_event"]

HIDDEN = "(hidden)"
"""Replaces the filter. An empty one would say that the event was for all members."""


def reads_all_nodes(rights: Rights | None) -> bool:
    """Whether no member is hidden from a token. None stands for a client that has no limits."""
    return rights is None or rights.grants(ALL_NODES)


def shown_event(event: FiredEvent, rights: Rights | None) -> FiredEvent:
    """Return an event as a token may see it. That is the same object, unless its filter is hidden."""
    if rights is None or not event.node_filter or reads_all_nodes(rights):
        return event
    # A retry may join the filters of several parts with bars.
    parts = [names_in(pattern) for pattern in re.split(r"\|(?=\^)", event.node_filter)]
    has_list = any(names is not None and len(names) > 1 for names in parts)
    if not (has_list or event.tag_selector or event.rollout):
        return event
    for names in parts:
        if names is None or not all(rights.reads("node", name) for name in names):
            return replace(event, node_filter=HIDDEN)
    return event
