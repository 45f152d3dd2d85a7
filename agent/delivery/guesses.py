"""Guesses what the first event of a retry looked like, for a witness of release 0.9.9.

Such a witness reports only one checksum over the event's payload and selector. A retry's own event may
have another checksum, so the agent tries each event that the same request could have made:

    the request           the first event may have had
    -node=a -node=b       the patterns in either order
    -member=a -member=b   a filter for a and b, for one of them, or for nobody: any may have been unknown
    -where=app=web        that condition, which stands in the checksum instead of the node filter
"""

from dataclasses import replace
from itertools import combinations, islice, permutations
lazy from collections.abc import Collection, Iterator

from agent.delivery.parts import filter_for, name_order
from agent.delivery.selectors import alternatives, combined
from gossip.wire.limits import NAME_MAX
lazy from agent.delivery.selection import Selection
lazy from gossip.consul_events import FiredEvent, TagSelector

__all__ = ["MAX_GUESSES", "guesses", "is_guessable"]

MAX_GUESSES = 256
"""Events whose checksums are tried. Eight ``-member`` flags need that many."""


def is_guessable(selection: Selection | None, tags: TagSelector | None) -> bool:
    """Whether the `guesses` include the first event, whichever members its agent knew."""
    if selection is None or tags is None:
        return True
    # With less room, a member with a long name may have made the first event omit the tags.
    has_room = selection.tag_selector is not None and selection.room > NAME_MAX
    return has_room and not tags.is_narrowed


def guesses(event: FiredEvent, named: Collection[str]) -> list[FiredEvent]:
    """Return the possible first events of a request with these ``?member=`` names, if any.

    The list ends at one more than `MAX_GUESSES`.
    """
    nodes = _filters_for_subsets(named) if named else _in_each_order(event.node_filter)
    events = (
        replace(event, node_filter=node, service_filter=service)
        for node in nodes
        for service in _in_each_order(event.service_filter)
    )
    return list(islice(events, MAX_GUESSES + 1))


def _in_each_order(pattern: str) -> Iterator[str]:
    return map(combined, permutations(alternatives(pattern)))


def _filters_for_subsets(names: Collection[str]) -> Iterator[str]:
    """Yield the node filter for each subset of the names. The largest, and likeliest, come first."""
    ordered = sorted(names, key=name_order)
    for size in range(len(ordered), -1, -1):
        yield from map(filter_for, combinations(ordered, size))
