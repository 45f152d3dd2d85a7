"""Delays the events and failure entries of a state until its returning members are listed.

`gossip.swim.detection.return_check` lists such a member only when it has answered a ping. Without
this wait, a handler would find the sender of its event still failed, and the entry of an old leave
would remove a member that has restarted since.

Here A merges D's state at a heal. It lists B and C as alive, and carries an event of C:

    A sees              A waits for   A delivers
    D's state           B, C          nothing
    C's ack             B             nothing
    B's ack, or 0.5 s   nobody        C's event

A state waits for one probe timeout at most, so a dead member in it costs no more. States keep their
order. Gossip and pulls do not wait, so an event can still overtake its sender.
"""

from collections import deque
from dataclasses import dataclass
lazy from collections.abc import Callable

lazy from gossip.swim.evidence import Way
lazy from gossip.swim.local import LocalState
lazy from gossip.wire.address import Address

__all__ = ["WaitingStates"]

MAX_WAITING = 16
"""Most states that wait at once. A further one ends the wait of the oldest (``state_waits_cut``)."""


@dataclass(slots=True)
class _Wait:
    """The last step of a state's merge, and the members whose checks it still waits for."""

    finish: Callable[[float], None]
    names: set[str]
    origin: "tuple[Way, Address | None]"
    began_at: float


class WaitingStates:
    """The states that one node has merged except for their last step, oldest first."""

    def __init__(self, local: LocalState) -> None:
        self._local = local
        self._timeout = local.config.probe_timeout
        self._waits: deque[_Wait] = deque()

    def has_any(self, since: float) -> bool:
        """Whether a state waits that was merged since this time."""
        return bool(self._waits) and self._waits[-1].began_at >= since

    def add(self, names: set[str], finish: Callable[[float], None], now: float) -> None:
        """Call `finish` when the checks of these members have ended. A closing node does not wait."""
        if self._local.is_closing or not (names or self._waits):
            finish(now)
            return
        if len(self._waits) == MAX_WAITING:
            self._local.stats["state_waits_cut"] += 1
            self._finish_oldest(now)
        self._waits.append(_Wait(finish, names, self._local.journal.origin, now))
        self._local.timers.call_at(now + self._timeout, self._finish_due)
        self._finish_due(now)

    def note_end(self, name: str, now: float) -> None:
        """Note that a member's check has ended, and that it is listed if it has answered."""
        for wait in self._waits:
            wait.names.discard(name)
        if self._waits and not self._waits[0].names:
            # By a timer, because the caller may be in the middle of a change to that member.
            self._local.timers.call_at(now, self._finish_due)

    def finish_all(self, now: float) -> None:
        """End all waits, because the node closes and their events would be lost."""
        while self._waits:
            self._finish_oldest(now)

    def _finish_due(self, now: float) -> None:
        while self._waits:
            oldest = self._waits[0]
            if oldest.names and now < oldest.began_at + self._timeout:
                return
            self._finish_oldest(now)

    def _finish_oldest(self, now: float) -> None:
        wait, journal = self._waits.popleft(), self._local.journal
        present = journal.origin
        journal.learning(*wait.origin)
        wait.finish(now)
        journal.learning(*present)
