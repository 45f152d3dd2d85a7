"""Finds the change with which a member's state began. A refuted suspicion begins nothing."""

from math import inf

from gossip.swim.evidence import State, Way
from gossip.swim.journal import JOURNAL_SIZE
lazy from gossip.aio import Cluster
lazy from gossip.swim.evidence import Change

__all__ = ["Beginnings", "is_refutation"]

_RUNNING = frozenset({State.ALIVE, State.SUSPECT})
FIRST_CONTACT = 3.0
"""Seconds after the first other member appears, in which a state exchange brings the rest of its pool."""
REUNION = 60.0
"""The same for the peers of the previous start. After a power cut, they boot at different times."""


def is_refutation(change: Change) -> bool:
    """Tell whether a member, which may be this agent, refuted an accusation without failing."""
    return change.after is State.ALIVE and change.before in _RUNNING


class Beginnings:
    """Follows one pool's journal, and outlasts its ring. `of` may be called on any thread."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._read = 0
        self._by_member: dict[str, Change] = {}  # one per listed member
        self._by_refutation: dict[int, Change] = {}  # by its number, oldest first
        self._met_at = inf  # when the first other member appeared
        self._former_peers: set[str] = set()

    def of(self, change: Change) -> Change:
        """Return the change with which the state `change.after` began."""
        if not is_refutation(change):
            return change
        return self._by_refutation.get(change.number) or self._by_member.get(change.member, change)

    def is_first_sight(self, change: Change) -> bool:
        """Tell whether a member appeared because this agent met the pool. It may have run for long."""
        if change.before is not State.NONE or not self._is_other_running(change):
            return False
        if change.member in self._former_peers:
            return change.at <= self._met_at + REUNION
        return change.way is Way.EXCHANGE and change.at <= self._met_at + FIRST_CONTACT

    def _is_other_running(self, change: Change) -> bool:
        return change.after in _RUNNING and change.member != self._cluster.config.name

    def update(self) -> None:
        """Read the new changes."""
        unread = self._cluster.changes_version - self._read
        if not unread:
            return
        changes = self._cluster.changes(self._read)
        self._read += unread
        if self._met_at == inf:  # the names that a leave has kept are dropped at the next join
            self._former_peers |= self._cluster.internals.peers_at_stop()
        if len(changes) < unread:  # a burst has overrun the ring
            self._by_member = {
                name: last if _begins(last) else self._by_member.get(name, last)
                for name, last in self._cluster.last_changes().items()
            }
        for change in changes:
            if self._met_at == inf and self._is_other_running(change):
                self._met_at = change.at
            if change.after is State.FORGOTTEN:
                self._by_member.pop(change.member, None)
            elif _begins(change):
                self._by_member[change.member] = change
            elif is_refutation(change):
                self._by_refutation[change.number] = self.of(change)
                if len(self._by_refutation) > JOURNAL_SIZE:
                    del self._by_refutation[next(iter(self._by_refutation))]


def _begins(change: Change) -> bool:
    return change.before not in _RUNNING or change.after not in _RUNNING
