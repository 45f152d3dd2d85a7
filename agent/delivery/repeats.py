"""Decides whether a request with a logged ID is a retry, or asks for another event.

Members run an ID once. So another event under that ID would run nowhere, and the first event's
receipts would confirm it. It is refused. If only other members have logged the ID,
`agent.delivery.retries` rebuilds their event, so that the same rules apply at every agent.

A retry has the same payload and selectors, in any order. Its node filter may still differ, because the
agent makes that filter from the members that are selected now:

    first request        repeat                      the repeat is
    -node=a -node=b      -node=b -node=a             a retry
    -where=app=web       the same, after a join      a retry, which does not reach the new member
    -where=app=web       -where=app=db               refused
    -member=a            -member=b                   refused
    -member=a            -member=a -member=b         a retry, since b may have been unknown then

If the members could explain a difference, the repeat counts as a retry. That is no false success: its
answer names each selected member that the first event left out.
"""

lazy from collections.abc import Collection

from agent.delivery.parts import filter_for, name_order
from agent.delivery.selectors import in_order
from agent.events.sending import FireRefusedError, Refusal
from gossip.patterns import PatternError, compile_pattern, searches
lazy from agent.delivery.selection import Selection
lazy from agent.delivery.selectors import Selector
lazy from agent.events.sending import Fired
lazy from gossip.consul_events import FiredEvent, TagSelector
lazy from gossip.wire.retained import EventSelector

__all__ = ["DIFFERS", "check_plain", "check_retained", "check_selected", "used_id"]

DIFFERS = "has another payload or selector. To fire yours, use a new ID"


def used_id(cause: str) -> FireRefusedError:
    """Return the error for a request that is no retry of the event with its ID."""
    return FireRefusedError(Refusal.ID_IN_USE, f"Nothing was fired: the event with this ID {cause}")


def check_plain(fired: Fired) -> None:
    """Raise `FireRefusedError` if a request that selects no members itself has another's ID."""
    first, repeat = fired.event, fired.repeat
    if repeat is None:
        return
    has_same_nodes = in_order(first.node_filter) == in_order(repeat.node_filter)
    if first.tag_selector or not has_same_nodes or not _has_same_content(first, repeat):
        raise used_id(DIFFERS)


def check_selected(
    fired: Fired,
    selection: Selection,
    selector: Selector,
    tags: TagSelector | None,
    reached: Collection[str],
    *,
    has_parts: bool,
) -> None:
    """Like `check_plain`, for a request whose node filter this agent has made.

    `tags` are the request's conditions on tags, even if its event has no room for them. `reached` are
    the known members that the first event names. With `has_parts`, that event was one of several.
    """
    first, repeat = fired.event, fired.repeat
    if repeat is None:
        return
    if not _has_same_content(first, repeat):
        raise used_id(DIFFERS)
    if first.tag_selector and first.tag_selector != tags:
        raise used_id(DIFFERS)
    if repeat.tag_selector and not first.tag_selector:
        # The first event omits the tags if a selected member's name does not fit beside them.
        filter_size = len(first.node_filter.encode(errors="surrogateescape"))
        if not has_parts and filter_size <= selection.room:
            raise used_id(DIFFERS)
    if not all(map(selector.may_select, reached)):  # unlike tags, a name never changes
        raise used_id(DIFFERS)
    knows_all_names = tags is None and len(selection.filters) == 1 and not selection.unknown
    if knows_all_names and not _is_filter_for_some(first.node_filter, selector.members):
        raise used_id(DIFFERS)  # it also names a member that is unknown here


def check_retained(
    fired: Fired, selection: Selection | None, wanted: EventSelector, held: EventSelector | None
) -> None:
    """Raise `FireRefusedError` unless a retry is certain to have the first request's selector.

    Two selectors that match the same members today may match different ones tomorrow, and `wanted` is
    about to be retained. `held` is the selector under which the ID is retained already.
    """
    first, repeat = fired.event, fired.repeat
    if repeat is None:
        return
    if held is not None:
        is_same = held == wanted
    elif selection is None or (first.tag_selector and not first.tag_selector.is_narrowed):
        is_same = True  # the event has the whole selector, which has been compared
    else:
        filters = [one.event.node_filter for one in (fired, *fired.parts)]
        lacks_tags = bool(wanted.where or wanted.member_tag) and first.tag_selector is None
        is_same = filters == selection.filters and not lacks_tags
    if not is_same:
        raise used_id(DIFFERS)


def _is_filter_for_some(node_filter: str, names: Collection[str]) -> bool:
    """Whether an agent would make this node filter for some of these names, or for none."""
    try:
        pattern = compile_pattern(node_filter)
    except PatternError:
        return False
    matched = [name for name in names if searches(pattern, name)]
    return node_filter == filter_for(sorted(matched, key=name_order))


def _has_same_content(first: FiredEvent, repeat: FiredEvent) -> bool:
    """Whether all is the same that does not depend on the member list."""
    return (
        first.payload == repeat.payload
        and in_order(first.service_filter) == in_order(repeat.service_filter)
        and first.tag_filter == repeat.tag_filter
    )
