"""Tells a returning member from a newcomer. Only a newcomer skips the events from before a join.

A member has *history* once it has exchanged states with another member. The history outlives the
process in the first line of the snapshot, a comment that Serf skips:

    #image: LINES new           the node has never met another member
    #image: LINES member        it has; it misses the events after the snapshot's event clock
    #image: LINES member TIME   it misses those after TIME. It fired the later ones while alone

LINES counts the lines that were written atomically with this one. A file with fewer was cut off.

This module does no I/O. It is outside the core, whose fields are part of every flight record.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from gossip.serf.snapshot import checksummed, is_torn_line

if TYPE_CHECKING:
    from gossip.serf.node import Node
    from gossip.serf.snapshot import Snapshot

__all__ = ["JoinHistory"]

_HEADER = re.compile(rb"#image: ([0-9]{1,9}) (new|member)(?: ([0-9]{1,19}))?\n")
_ALIVE = re.compile(rb"^(?:alive|#failed): (.+) [^ \n]+$", re.MULTILINE)
_OUR_END = re.compile(rb"\n#crc32: [0-9a-f]{8}\n(#opened\n)?\Z")


class JoinHistory:
    """Whether a node has been in a pool. Call `resume` once, then `note_contact` after its inputs.

    Attributes:
        known: the node has history, so its joins deliver the events that it missed.
        returned: it had history when this process started.
        damaged: the snapshot file was damaged. Its history is not trusted.
        unsaved: the header has changed, so the file must be rewritten with `image`.
    """

    def __init__(self) -> None:
        self.known = self.returned = False
        self.damaged = False
        self.unsaved = False
        self._snapshot: Snapshot | None = None
        self._alone_since: int | None = None  # the event time at the last contact with the pool

    def read(self, data: bytes, snapshot: Snapshot) -> None:
        """Load the previous start's history from a file and the snapshot replayed from it."""
        self._snapshot = snapshot
        header = _HEADER.match(data)
        lines, tail = data.count(b"\n"), data.rpartition(b"\n")[2]
        # A kill tears only an appended line. Without its last checksum, an image is still whole.
        cut_off = lines < int(header[1]) - 1 if header else bool(tail) and not lines
        self.damaged = cut_off or snapshot.skipped > 0 or not is_torn_line(tail)
        if header:
            # Serf may have used the file since, and its leave resets the event clock.
            reset = not snapshot.event_clock and b"\nevent-clock: " in data
            self.known = header[2] == b"member" and not reset
        else:
            # Serf and earlier releases record delivered events only. Without one, the events that
            # the member missed cannot be told from those before its first join.
            self.known = snapshot.event_clock > 0 and len(set(_ALIVE.findall(data))) > 1
        self.known = self.returned = self.known and not self.damaged
        if self.known:
            self._alone_since = snapshot.event_clock
            if header and header[3] and _OUR_END.search(data):
                self._alone_since = min(int(header[3]), snapshot.event_clock)

    def resume(self, node: Node) -> None:
        """Let a new node accept the pool's events since its last contact.

        These include the times that it used while it was alone.
        """
        if self._alone_since is not None and self._snapshot is not None:
            node.user_events.resume_from(self._alone_since + 1)
            if self._alone_since < self._snapshot.event_clock:
                node.ring.min_time = min(node.ring.min_time, self._alone_since + 1)

    def note_contact(self, node: Node) -> None:
        """Note the node's contact with other members, and the events that it skipped."""
        stats = node.stats
        if not self.known and stats["states_merged"]:
            self.known = self.unsaved = True
        if self._alone_since is not None:
            has_met = len(node.membership.table) > 1  # the member list also has old failures
            if has_met or stats["events_received"]:
                self._alone_since, self.unsaved = None, True
        snapshot, skipped = self._snapshot, node.ring.min_time - 1
        if snapshot is not None and snapshot.event_clock < skipped:
            snapshot.event_clock = skipped

    def image(self, snapshot: Snapshot) -> bytes:
        """Return a complete file: the header and `Snapshot.image`."""
        self.unsaved = False
        body = snapshot.image()
        header = b"#image: %d %s" % (body.count(b"\n") + 2, b"member" if self.known else b"new")
        if self._alone_since is not None:
            header += b" %d" % self._alone_since
        return checksummed([header]) + body
