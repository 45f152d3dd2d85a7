"""Repeats a recent install to a member that joins through this one.

Gossip of an install ends within seconds, and the rotation that sent it may not list the newcomer
yet. Without the repeat, the newcomer would lack the key when the others switch to it.

The repeat is the original query, sent to the newcomer alone. Its timeout is what remains of
`REPEAT_TIME`, so a chain of newcomers cannot pass a key on for ever. Nothing is stored: a key from a
disk never spreads.
"""

from dataclasses import replace
from typing import NamedTuple

from gossip.swim.members import Status
from gossip.wire.messages import UserMessage
from gossip.wire.packet import Secret
from gossip.wire.serf import KeyRequest, Query, QueryFlag
lazy from gossip.serf.keys.changes import KeyChanges, KeyStep
lazy from gossip.serf.state import SerfState

__all__ = ["REPEAT_TIME", "InstallRepeats"]

REPEAT_TIME = 60.0
"""Seconds after an install in which it is repeated."""


class _Install(NamedTuple):
    step: "KeyStep"
    query: Query
    until: float  # in the driver's time, which counts a pause


class InstallRepeats:
    """The installs that one member has applied recently."""

    def __init__(self, serf: SerfState, changes: KeyChanges) -> None:
        self._serf = serf
        self._changes = changes
        self._installs: list[_Install] = []

    def begin(self, step: KeyStep, query: Query, now: float) -> None:
        """Remember the query that has installed a key."""
        seconds = REPEAT_TIME
        if query.flags & QueryFlag.NO_BROADCAST:
            seconds = min(seconds, query.timeout_ns / 1e9)
        self._prune(now)
        if not query.filters:  # an install for some members is not meant for the newcomer
            bare = replace(query, payload=KeyRequest(step.key).encode(), relay_factor=0)
            self._installs = [one for one in self._installs if one.step != step]
            self._installs.append(_Install(step, bare, self._serf.driver_time(now) + seconds))

    def forget(self) -> None:
        """Stop repeating any key, because this member may have missed its removal."""
        self._installs.clear()

    def repeat_to(self, name: str, now: float) -> None:
        """Send the recent installs to a member that has joined."""
        if not self._installs:
            return
        self._prune(now)
        serf = self._serf
        at = serf.driver_time(now)
        record = serf.membership.table.get(name)
        if record is None or record is serf.membership.own or record.status > Status.SUSPECT:
            return
        for _, query, until in self._installs:
            rest = int((until - at) * 1e9)
            copy = replace(query, flags=QueryFlag.NO_BROADCAST.value, timeout_ns=rest)
            packet = Secret(UserMessage(copy.encode()).encode())
            serf.membership.sender.send_packet([packet], record.info.address)

    def _prune(self, now: float) -> None:
        """Keep only spare keys. A member that can join has our primary key already."""
        at = self._serf.driver_time(now)
        spares = self._changes.keys[1:]
        self._installs = [
            one for one in self._installs if one.step.key in spares and one.until > at
        ]
