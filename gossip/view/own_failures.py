"""Finds out that other members have declared this one failed, once per failure.

There are three signs:

* A dead message, by gossip or as a reminder. It counts even if it is outdated: after a stall, the
  node first reads and refutes the suspicion that led to it.
* A push/pull that lists this node as dead.
* A push/pull that omits this node, while Serf's part of it has the name. memberlist drops a dead
  member after `Config.gossip_to_the_dead_time`, and Serf keeps it as failed.

The first two name an incarnation, which tells a repeated sign from a new failure. The third does
not, so it is judged by time. Signs up to the first state exchange are about an earlier start.

This module does no I/O. It is outside the core, whose fields are part of every flight record.
"""

from contextlib import suppress
from math import inf
lazy from collections.abc import Callable

from gossip.errors import WireError
from gossip.events import DeclaredFailed
from gossip.swim.members import Status
from gossip.wire.messages import Dead
from gossip.wire.serf import StateSync, decode_serf
lazy from gossip.serf.node import Node
lazy from gossip.wire.messages import PushPull

__all__ = ["OwnFailures"]


class OwnFailures:
    """Observes the inputs of one node. Call `take` after each turn of its driver."""

    def __init__(self, node: Node, clock: Callable[[], float]) -> None:
        self._node = node
        self._clock = clock
        self._joined = False
        self._by: str | None = None  # who declared the failure that is not yet reported
        self._first_new = 0  # failures of lower incarnations are reported, or of an earlier start
        self._earlier_run = False  # this turn had a sign with an incarnation that we never used
        self._awaits_exchange = False  # the pool may not know yet that we are back
        self._back_at = -inf  # the first exchange after the start or the last failure
        self._dropped_at = -inf  # the last exchange that omitted us
        node.membership.transitions.observe = self._observe  # type: ignore[method-assign]

    def take(self) -> DeclaredFailed | None:
        """Return the failure that the last inputs revealed, if it is a new one."""
        if self._joined and self._by is None and not self._earlier_run:
            return None
        node, by, joined = self._node, self._by, self._joined
        self._by, self._earlier_run = None, False
        self._first_new = node.membership.own.incarnation  # the node has refuted by now
        if not joined:
            self._joined, self._back_at = node.has_joined, self._clock()
        if by is None or not joined or node.membership.leaving:
            return None
        return DeclaredFailed(by, node.journal.stalled_before(self._clock()))

    def _observe(self, message: Dead | PushPull) -> None:
        if not isinstance(message, Dead):
            self._read_state(message)
        elif message.node == self._node.config.name != message.sender:
            self._awaits_exchange |= self._note_dead(message.incarnation, message.sender)

    def _note_dead(self, incarnation: int, by: str) -> bool:
        """Note that an incarnation was declared dead. Return whether that is news."""
        if incarnation > self._node.membership.own.incarnation:
            self._earlier_run = True
        elif incarnation >= self._first_new:
            self._by = self._by or by
            return True
        return False

    def _read_state(self, state: PushPull) -> None:
        own, now = self._node.membership.own.info, self._clock()
        # No peer can have dropped us for a failure that is more recent than this.
        recently = now - self._node.config.gossip_to_the_dead_time
        if self._awaits_exchange:
            self._awaits_exchange, self._back_at = False, now
        listed = next((node for node in state.nodes if node.name == own.name), None)
        if listed is None:
            if _serf_lists(state, own.name):
                self._dropped_at = now
                if self._back_at <= recently:
                    self._by, self._back_at = self._by or "", now
        elif (
            listed.state == Status.DEAD
            and own.lives_at(listed.addr, listed.port or own.port)
            # Members drop a record at different times, and a return without one refutes nothing.
            and (self._dropped_at <= recently or listed.incarnation > self._first_new)
            and self._note_dead(listed.incarnation, "")
        ):
            self._back_at = now


def _serf_lists(state: PushPull, name: str) -> bool:
    """Whether Serf's part of a push/pull has this member."""
    with suppress(WireError):  # the merge counts it
        serf = decode_serf(state.user_state)
        return isinstance(serf, StateSync) and name in serf.status_ltimes
    return False
