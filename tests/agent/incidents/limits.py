"""A limit that docs/reference/incidents.md states: wrong clocks in a hold. Pure."""

lazy from tests.agent.incidents.record import Episode, Message

__all__ = ["hold_shortened_by"]

MAX_SKEW = 1800.0
"""Seconds by which an agent's clock may be ahead before it ends a hold early."""


def hold_shortened_by(episode: Episode, message: Message, member: str, since: float) -> float:
    """Return the seconds by which a sender may cut short the hold that a member dated at `since`."""
    dated_by = episode.clock_errors_at(since).get(member, 0.0)
    # A clock that is corrected does not take back a message that is on its way.
    read_by = max(
        episode.clock_errors_at(at).get(message.sender, 0.0) for at in (since, message.at)
    )
    return max(read_by - dated_by - MAX_SKEW, 0.0)
