"""A simulated disk that stores a node's snapshot and event log, and can fill up or be corrupted."""

lazy from random import Random

from gossip.driver.history import JoinHistory
from gossip.driver.snapshot_file import FLUSH_INTERVAL, RETRY_INTERVAL
from gossip.serf.event_log.stored import StoredLog
from gossip.serf.snapshot import Snapshot
lazy from gossip.serf.event_log.log import EventLog
lazy from gossip.serf.node import Node
lazy from simulations.world.world import World

__all__ = ["EPOCH", "Disk", "damaged"]

EPOCH = 1_800_000_000.0
"""The Unix time at virtual time 0."""


class Disk:
    """Keeps a node's files as `gossip.driver` does; it outlives the process.

    Attributes:
        data: the snapshot.
        events: the event log. Its writes take no time.
        full: nothing can be written.
        sound: no byte of the snapshot was ever damaged, and no write failed.
        events_sound: the event log has all that its last process logged.
        history: that of the process that has the file open.
    """

    def __init__(self) -> None:
        self.data = b""
        self.events = bytearray()
        self._stored: StoredLog | None = None
        self._events_whole = True
        self.full = False
        self.sound = self.events_sound = True
        self.history = JoinHistory()
        self._snapshot: Snapshot | None = None
        self._whole = True
        self._image_size = 0
        self._booked = False

    def open(self) -> Snapshot:
        """Load the snapshot left by the previous process."""
        self._snapshot = Snapshot.replay(self.data)
        self.history = JoinHistory()
        self.history.read(self.data, self._snapshot)
        self._whole = True
        self._booked = False
        return self._snapshot

    def open_events(self, log: EventLog | None, now: float, wall: float) -> None:
        """Fill a new log from the file left by the previous process. None leaves the file alone."""
        if log is None:
            self._stored, self.events_sound = None, False
            return
        self._stored = StoredLog(log)
        if self.events:
            self._stored.load(bytes(self.events), now, wall)
        self._events_whole = self._stored.damaged or not self.events
        if self._snapshot is not None:
            self._snapshot.has_log = not self.full
            if self._stored.damaged:
                self._snapshot.logged_clock = 0

    def write_events(self, node: Node, wall: float) -> None:
        """Write the changes of the event log."""
        stored, now = self._stored, node.local_time
        if stored is None:
            return
        if self._snapshot is not None:
            self._snapshot.has_log = not self.full
        if self.full:
            self._events_whole |= stored.unsaved
            self.events_sound &= not stored.unsaved
        elif self._events_whole or stored.must_be_rewritten(
            len(self.events), node.config.event_retention, now
        ):
            self._events_whole, self.events_sound = False, True
            self.events = bytearray(b"".join(stored.image(now, wall)))
        elif stored.unsaved:
            self.events += b"".join(stored.take(now, wall))

    def schedule_write(self, world: World, skew: float | None = None) -> None:
        """Schedule a write if the snapshot has unsaved changes. `skew` is that of the host."""
        snapshot = self._snapshot
        if snapshot is not None and skew is not None:
            snapshot.set_epoch(EPOCH - skew)
        self._whole |= self.history.unsaved
        if snapshot is not None and not self._booked and (self._whole or snapshot.unsaved):
            self._booked = True
            world.at(world.now + FLUSH_INTERVAL, self._write, world, snapshot)

    def rewrite(self, snapshot: Snapshot) -> None:
        """Write the whole snapshot now."""
        self._whole = False
        self.data = self.history.image(snapshot)
        self._image_size = len(self.data)

    def close(self, *, clean: bool, rng: Random) -> None:
        """Close the snapshot. Unless `clean`, the last write may be torn."""
        snapshot, self._snapshot = self._snapshot, None
        if snapshot is None or self.full:
            return
        if clean:
            snapshot.close()
            self.data = self.history.image(snapshot)
        elif snapshot.unsaved and not self._whole:
            lines = snapshot.take()
            self.data += lines[: rng.randrange(len(lines) + 1)]

    def damage(self, rng: Random) -> None:
        """Corrupt or truncate the files."""
        self.sound = self.events_sound = False
        self.data = damaged(self.data, rng)
        self.events = bytearray(damaged(bytes(self.events), rng))

    def _write(self, world: World, snapshot: Snapshot) -> None:
        if snapshot is not self._snapshot:
            return  # the process has ended
        self._booked = False
        if self.full:
            self.sound = False
            self._whole = True
            world.covered["disk_writes_failed"] += 1
            self._booked = True
            world.at(world.now + RETRY_INTERVAL, self._write, world, snapshot)
            return
        if self._whole or snapshot.must_be_rewritten(len(self.data), self._image_size):
            self.rewrite(snapshot)
        else:
            self.data += snapshot.take()
        self.schedule_write(world)


def damaged(data: bytes, rng: Random) -> bytes:
    """Return `data` truncated or with a few bytes corrupted."""
    if not data:
        return data
    if rng.random() < 0.5:
        return data[: rng.randrange(len(data))]
    broken = bytearray(data)
    for _ in range(1 + rng.randrange(4)):
        broken[rng.randrange(len(broken))] = rng.randrange(256)
    return bytes(broken)
