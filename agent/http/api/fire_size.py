"""Says how large a payload may be, for the refusal of an event that is to be retained."""

from dataclasses import replace

from agent.delivery.parts import filter_for, filter_room, why_unnameable
from agent.delivery.selectors import FILTERS
from agent.events.recent import new_event
from agent.http.access import may_read
from agent.http.api.fire_options import fire_options, selector_of, tag_selector_of
from gossip.consul_events import EVENT_PREFIX, encode_event
from gossip.events import UserEvent
from gossip.patterns import MAX_PATTERN
lazy from agent.http.endpoint import Call

__all__ = ["size_advice"]

_SAMPLE = b"x" * 256
"""A payload whose length takes as many bytes to encode as that of the largest."""
_LONGEST_TIME = 2**63 - 1


def size_advice(call: Call) -> str:
    """Return the end of a refusal, with the size that fits at any Lamport time."""
    size = max(_largest_payload(call), 0)
    return f"; with this name and these filters, a payload of up to {size} bytes fits"


def _largest_payload(call: Call) -> int:
    cluster = call.agent.cluster
    limit = cluster.config.user_event_size_limit + len(_SAMPLE)
    if fire_options(call).serf:
        return limit - len(UserEvent(_LONGEST_TIME, call.rest, _SAMPLE, coalesce=False).encode())
    filters = {key: call.get(key) for key in FILTERS}
    selector = selector_of(call)
    event = new_event(call.rest, _SAMPLE, tag_selector=tag_selector_of(call), **filters)
    if selector is None:
        body = encode_event(event)
        return limit - len(
            UserEvent(_LONGEST_TIME, EVENT_PREFIX + call.rest, body, coalesce=False).encode()
        )
    selected = (one.name for one in cluster.members() if selector.selects(one.name, one.tags))
    names = [
        name for name in selected if may_read(call, name) and not why_unnameable(name, MAX_PATTERN)
    ]
    longest = max((len(filter_for([name]).encode()) for name in names), default=len(filter_for([])))
    room = filter_room(replace(event, node_filter=""), cluster.config.user_event_size_limit)
    return len(_SAMPLE) + room - longest
