"""What the parts of one node share. It refers to none of them, like `gossip.swim.local` below it.

A part takes it as ``serf``, and names the other parts that it needs in its constructor.
"""

from enum import Enum
from functools import partial
lazy from collections.abc import Callable

from gossip.serf.coalesce import Coalescer
from gossip.serf.lamport import LamportClock
from gossip.serf.repair import PATIENCE, PATIENCE_TICKS
from gossip.serf.status.members import MemberRegistry
from gossip.serf.tags import is_our_kind
from gossip.serf.user_events.ring import EventRing
from gossip.swim.members import Status
from gossip.wire.messages import MessageType
from gossip.wire.packet import Secret
lazy from gossip.events import Emitted
lazy from gossip.serf.event_log.log import EventLog
lazy from gossip.serf.snapshot import Snapshot
lazy from gossip.swim.broadcast import TransmitQueue
lazy from gossip.swim.detection.stall_clock import LocalClock
lazy from gossip.swim.membership import Membership
lazy from gossip.wire.address import Address
lazy from gossip.wire.keyring import Keyring

__all__ = ["Lifecycle", "SerfState"]

USER = bytes((MessageType.USER,))


class Lifecycle(Enum):
    """The lifecycle state of a node."""

    ALIVE = "alive"
    LEAVING = "leaving"
    LEFT = "left"
    LOST_NAME = "lost-name"
    """The vote about our name was lost: the driver stops at once, without a farewell."""


class SerfState:
    """The members, clocks and logs of one node. The keyword arguments are those of `Node`.

    Attributes:
        lifecycle: the only attribute that is ever replaced.
        notify: passes an event to the application, after the snapshot and the coalescer.
        emitted: the events that the driver has not taken yet, oldest first.
    """

    def __init__(
        self,
        membership: Membership,
        local_clock: LocalClock,
        event_log: EventLog,
        *,
        keyring: Keyring | None,
        snapshot: Snapshot | None,
        worker: bool,
    ) -> None:
        config = membership.config
        self.config = config
        self.membership = membership
        self.stats = membership.stats
        self.journal = membership.journal
        self.event_log = event_log
        self.keyring = keyring
        self.worker = worker
        self.lifecycle = Lifecycle.ALIVE
        self.member_clock = LamportClock(config.max_ltime_jump)
        self.event_clock = LamportClock(config.max_ltime_jump)
        self.query_clock = LamportClock(config.max_ltime_jump)
        self.ring = EventRing(config.event_buffer)
        self._local_clock = local_clock
        self.emitted: list[Emitted] = []
        emit: Callable[[Emitted, float], None] = self._emit
        if config.coalesce_period:
            emit = Coalescer(
                config.coalesce_period,
                config.quiescent_period,
                membership.timers,
                self.emitted.append,
            ).offer
        if snapshot is not None:
            emit = partial(self._record_and_emit, snapshot, emit)
        self.notify = emit
        self.members = MemberRegistry(config, emit, membership)

    def is_staying(self) -> bool:
        """Return False once this node has begun to leave, or has lost its name."""
        return self.lifecycle is Lifecycle.ALIVE

    def patience(self) -> float:
        """Return the seconds to wait for gossip before requesting missing state."""
        return PATIENCE if self.only_our_kind() else PATIENCE_TICKS * self.config.gossip_interval

    @property
    def local_time(self) -> float:
        """The local time of the last input."""
        return self._local_clock.now

    def driver_time(self, local: float) -> float:
        """The driver's time at a point of local time, if nothing stalls until then.

        It suits only deadlines. For a point before the last stall, the result is too late.
        """
        return self._local_clock.driver_time(local)

    def only_our_kind(self) -> bool:
        """Whether all live members run this library. Serf agents forward only on gossip ticks."""
        return all(
            is_our_kind(record.info.meta)
            for record in self.membership.table
            if record.status <= Status.SUSPECT
        )

    def witness(self, clock: LamportClock, seen: int, *, is_trusted: bool = False) -> bool:
        """Advance a clock past a time. Return False if it is too far ahead; see `gossip.serf.lamport`."""
        if clock.trust(seen) if is_trusted else clock.witness(seen):
            return True
        self.stats["ltimes_refused"] += 1
        self.membership.sender.notice(
            f"Lamport time {seen} is more than {self.config.max_ltime_jump} ahead of {clock.time}"
        )
        return False

    def broadcast(
        self,
        queue: TransmitQueue,
        message: bytes,
        source: Address | None,
        now: float,
        on_sent: Callable[[float], None] | None = None,
        *,
        secret: bool = False,
    ) -> None:
        """Queue a Serf message for broadcast.

        Args:
            queue: the transmit queue for this kind of message.
            message: its bytes, with the Serf type byte.
            source: the sender, which needs no copy; None for our own message.
            now: local time.
            on_sent: called when all its copies are sent.
            secret: send it only in encrypted packets.
        """
        packet = Secret(USER + message) if secret else USER + message
        if not self.membership.sender.broadcast_fits(packet):
            self.stats["broadcasts_too_large"] += 1  # push/pull carries what gossip cannot
            return
        queue.push(packet, now, source=source, on_finished=on_sent)
        least = self.config.min_queue_depth
        most = max(least, 2 * len(self.members)) if least else self.config.max_queue_depth
        if len(queue) > most:
            self.stats["broadcasts_dropped"] += queue.prune(most, now)
        self.membership.dissemination.wake(now)

    def _emit(self, event: Emitted, _now: float) -> None:
        self.emitted.append(event)

    def _record_and_emit(
        self,
        snapshot: Snapshot,
        emit: Callable[[Emitted, float], None],
        event: Emitted,
        now: float,
    ) -> None:
        """Record an event in the snapshot before coalescing or delivery."""
        if not snapshot.record(event):
            self.stats["snapshot_members_refused"] += 1
        emit(event, now)
