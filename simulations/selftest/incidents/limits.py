"""The limits that docs/reference/incidents.md states: wrong clocks in a hold, and short splits. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING

from simulations.selftest.incidents.plan import Kind

if TYPE_CHECKING:
    from simulations.selftest.incidents.record import Episode, Message, Record

__all__ = ["hold_shortened_by", "partial_views"]

MAX_SKEW = 1800.0
"""Seconds by which an agent's clock may be ahead before it ends a hold early."""
SHORT_SPLIT = 20.0
"""Seconds of a split in which the larger side may not have all its verdicts yet."""


def hold_shortened_by(episode: Episode, message: Message, member: str, since: float) -> float:
    """Return the seconds by which a sender may cut short the hold that a member dated at `since`."""
    dated_by = episode.clock_errors_at(since).get(member, 0.0)
    # A clock that is corrected does not take back a message that is on its way.
    read_by = max(
        episode.clock_errors_at(at).get(message.sender, 0.0) for at in (since, message.at)
    )
    return max(read_by - dated_by - MAX_SKEW, 0.0)


def partial_views(record: Record, episode: Episode) -> list[Message]:
    """Return the ends of a short split from senders that had declared only a part of the far side failed.

    Each has an ID of its own, and is true for its sender.
    """
    if episode.fault.kind is not Kind.SPLIT or episode.ended_at - episode.began_at >= SHORT_SPLIT:
        return []
    ids = [one.id for one in episode.messages]
    return [
        one
        for one in episode.messages
        if one.ending == "returned" and ids.count(one.id) == 1
        if _is_partial_view(record, episode, one)
    ]


def _is_partial_view(record: Record, episode: Episode, message: Message) -> bool:
    smaller = set(episode.fault.members)
    larger = set(record.plan.names) - smaller
    far = larger if message.sender in smaller else smaller
    lost = {
        one.member
        for one in record.verdicts
        if one.observer == message.sender and episode.began_at <= one.at <= message.at
    }
    named = set(message.members)
    has_seen_a_part = bool(lost) and lost < far
    if not has_seen_a_part or message.kind not in {"failed", "partition"}:
        return False
    if message.sender in larger:
        return bool(named) and named <= lost
    if message.unreachable:  # its pings have shown the cut, so it must count both sides
        return (named, set(message.unreachable)) == (smaller, larger)
    # An agent that names only some of those it lost has put the others down to the cut.
    return named == lost
