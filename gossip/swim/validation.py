"""Rejects membership messages that are implausible or harmful to forward.

`gossip.swim.members.supersedes` decides which of two valid messages is newer.
"""

from gossip.wire.address import is_usable
from gossip.wire.limits import META_MAX
lazy from gossip.swim.members import Record
lazy from gossip.wire.messages import Alive, Dead, Suspect

__all__ = ["reject_accusation_reason", "reject_reason"]

MAX_INCARNATION_JUMP = 2**24
"""Largest accepted increase. An accusation with a huge incarnation could never be refuted."""
MAX_INCARNATION = 2**32 - 2
"""Highest incarnation that can still be refuted. Higher ones are dropped and counted."""


def reject_reason(alive: Alive, record: Record | None) -> str:
    """Return the name of the rejection counter for an alive message; empty if it is valid."""
    vsn = alive.vsn
    highest = MAX_INCARNATION if record is None else _highest_incarnation(record)
    if alive.incarnation > highest:
        return "incarnations_refused"
    if not alive.node or not is_usable(alive.addr, alive.port):
        return "addresses_refused"
    if len(alive.meta) > META_MAX:
        return "metas_refused"
    if len(vsn) != 6 or vsn[0] == 0 or vsn[1] == 0 or vsn[0] > vsn[1]:
        # Forwarding one bad record makes joins fail everywhere (consul issue 3217). More than six
        # bytes could make the message too large to send and block the queue.
        return "versions_refused"
    return ""


def reject_accusation_reason(news: Suspect | Dead, record: Record) -> str:
    """Return the name of the rejection counter for an accusation; empty if it is valid."""
    if not news.sender or news.incarnation > _highest_incarnation(record):
        return "accusations_refused"
    if news.incarnation <= record.former and (
        news.incarnation > record.incarnation or news.sender == news.node
    ):
        return "accusations_of_a_former_life"
    return ""


def _highest_incarnation(record: Record) -> int:
    """Return the highest incarnation accepted for a member."""
    return min(record.incarnation + MAX_INCARNATION_JUMP, MAX_INCARNATION)
