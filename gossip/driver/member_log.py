"""Logs the start of a member, and each change of status that it sees."""

import logging

from gossip.swim.evidence import State
from gossip.wire.address import join_host_port
lazy from gossip.serf.node import Node
lazy from gossip.swim.evidence import Change

__all__ = ["MemberLog"]

logger = logging.getLogger(__name__)

_NEWS = {
    State.ALIVE: "joined",
    State.SUSPECT: "is suspected",
    State.LEAVING: "is leaving",
    State.LEFT: "left",
    State.FAILED: "failed",
    State.FORGOTTEN: "was reaped",
}


class MemberLog:
    """Follows the journal of one node. Call `write` after each turn of its driver.

    Names come from the network, so they are written with ``%r``, which escapes control characters.
    """

    def __init__(self) -> None:
        self._written = 0  # the number of the last change

    def write(self, node: Node) -> None:
        """Log the changes since the last call."""
        last, self._written = self._written, node.journal.number
        if last == self._written or not logger.isEnabledFor(logging.INFO):
            return
        if not last:
            address = join_host_port(*node.membership.own.info.address)
            logger.info("member started name=%r address=%s", node.config.name, address)
        changes = node.journal.since(last)
        if lost := self._written - last - len(changes):
            logger.info("too many changes at once omitted=%d seen_by=%r", lost, node.config.name)
        for change in changes:
            is_start = change.member == node.config.name and change.before is State.NONE
            if change.before is not change.after and not is_start:
                _log_change(node, change)


def _log_change(node: Node, change: Change) -> None:
    is_cleared = change.after is State.ALIVE and change.before in {State.SUSPECT, State.LEAVING}
    member = node.members.get(change.member)
    logger.info(
        "member %s name=%r%s was=%s seen_by=%r",
        "is alive" if is_cleared else _NEWS[change.after],
        change.member,
        f" address={join_host_port(*member.info.address)}" if member else "",
        change.before,
        node.config.name,
    )
