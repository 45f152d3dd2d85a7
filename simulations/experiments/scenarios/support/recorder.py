"""Record timestamped application events and suspicions."""

from typing import NamedTuple

from gossip.events import MemberFailed, MemberLeft, UserEvent
from gossip.swim.members import Status
from simulations.world.chains import NOTHING, Depths
from simulations.world.watch import Watch
lazy from gossip.events import Event
lazy from gossip.wire.address import Address
lazy from simulations.world.host import Host
lazy from simulations.world.watch import Transition

__all__ = ["Recorder", "Suspected", "Told"]


class Told(NamedTuple):
    """An event delivered to a node's application."""

    at: float
    observer: str
    kind: type[MemberFailed | MemberLeft | UserEvent]
    subject: str
    """The member, or the event's name."""
    payload: bytes = b""


class Suspected(NamedTuple):
    """A node began to suspect a member."""

    at: float
    observer: str
    subject: str


class Recorder(Watch):
    """Records events of the given `kinds` without checking invariants.

    `suspicions` also records suspicions, which adds overhead to every message handler.
    """

    def __init__(
        self, *kinds: type[MemberFailed | MemberLeft | UserEvent], suspicions: bool = False
    ) -> None:
        super().__init__(())
        self.told_events: list[Told] = []
        self.suspected: list[Suspected] = []
        self.stream_bytes = 0
        self._kinds = kinds
        self._suspicions = suspicions

    def started(self, host: Host) -> None:
        """Stop the host from keeping its own copy of events."""
        host.keep_events = False
        if self._suspicions:
            super().started(host)

    def told(self, host: Host, event: Event) -> None:
        """Record the event if it is of a selected kind."""
        if not isinstance(event, self._kinds):
            return
        now, observer = self.world.now, host.name
        match event:
            case UserEvent():
                self.told_events.append(Told(now, observer, UserEvent, event.name, event.payload))
            case MemberFailed() | MemberLeft():
                self.told_events.append(Told(now, observer, type(event), event.member.name))

    def changed(self, change: Transition) -> None:
        """A view changed."""
        before, after = change.before, change.after
        was = before is not None and before.status is Status.SUSPECT
        if after is not None and after.status is Status.SUSPECT and not was:
            self.suspected.append(Suspected(self.world.now, change.observer.name, change.subject))

    def packet_sent(self, host: Host, data: bytes, address: Address) -> Depths:  # noqa: ARG002
        """Skip tracking chains, which decodes every packet and serves only a checker."""
        return NOTHING

    def stream_sent(self, host: Host, data: bytes) -> None:  # noqa: ARG002
        """A node wrote to a stream."""
        self.stream_bytes += len(data)

    def crashed(self, host: Host, text: str) -> None:
        """Abort the experiment when the core raises an exception."""
        raise AssertionError(f"{host.name} crashed:\n{text}")

    def forget(self) -> None:
        """Clear the recorded events and suspicions."""
        self.told_events.clear()
        self.suspected.clear()
