"""Simulated event handlers, which run for a while and then succeed or fail."""

from random import Random

from gossip.wire.receipt import Receipt, ReceiptState
lazy from gossip.events import UserEvent
lazy from simulations.world.world import World

__all__ = ["HANDLED_EVENT", "Handlers", "stderr_of"]

HANDLED_EVENT = "deploy"
"""The name of the events that have a handler."""
DURATIONS = (0.0, 0.3, 3.0)
EXITS = (0, 0, 0, 0, 0, 3)


def stderr_of(event: UserEvent) -> str:
    """Return what a handler writes when it fails for this event."""
    return f"cannot deploy\nevent {event.ltime}"


class Handlers:
    """The handlers of one process. Their outcomes end with it."""

    def __init__(self, world: World, seed: str) -> None:
        self._world = world
        self._rng = Random(f"handlers {seed}")
        self._runs: dict[tuple[int, bytes], tuple[float, int]] = {}

    def start(self, event: UserEvent) -> None:
        """Run the handler of a delivered event, if it has one."""
        if event.name == HANDLED_EVENT:
            ends_at = self._world.now + self._rng.choice(DURATIONS)
            self._runs.setdefault((event.ltime, event.payload), (ends_at, self._rng.choice(EXITS)))

    def exit_of(self, event: UserEvent) -> int | None:
        """Return the exit status of an event's handler, or None unless it has ended."""
        run = self._runs.get((event.ltime, event.payload))
        return run[1] if run and run[0] <= self._world.now else None

    def judge(self, event: UserEvent, handled: bool) -> Receipt:  # noqa: FBT001 - see below
        """Serve as `EventLog.judges`."""
        if not handled or event.name != HANDLED_EVENT:
            return Receipt(ReceiptState.RECEIVED)
        if (event.ltime, event.payload) not in self._runs:  # an earlier process got the event
            return Receipt(ReceiptState.FAILED)
        if (status := self.exit_of(event)) is None:
            return Receipt(ReceiptState.RUNNING)
        if status:
            return Receipt(ReceiptState.FAILED, status, stderr_of(event))
        return Receipt(ReceiptState.HANDLED, status)
