"""The first line of the snapshot, which stores whether the node has been in a pool.

`gossip.serf.event_log.past` decides that, and what follows from it. The line is a comment, which
Serf skips:

    #image: LINES new           the node has never met another member
    #image: LINES member        it has; it misses the events after the snapshot's event clock
    #image: LINES member TIME   it misses those after TIME. It fired the later ones while alone

LINES counts the lines that were written atomically with this one. A file with fewer was cut off.

This module does no I/O.
"""

import re

from gossip.serf.snapshot import checksummed, is_torn_line
lazy from gossip.serf.node import Node
lazy from gossip.serf.snapshot import Snapshot

__all__ = ["JoinHistory"]

_HEADER = re.compile(rb"#image: ([0-9]{1,9}) (new|member)(?: ([0-9]{1,19}))?\n")
_ALIVE = re.compile(rb"^(?:alive|#failed): (.+) [^ \n]+$", re.MULTILINE)
_OUR_END = re.compile(rb"\n#crc32: [0-9a-f]{8}\n(#opened\n)?\Z")


class JoinHistory:
    """The header of one snapshot. Call `resume` once, then `note_contact` after the node's inputs.

    Attributes:
        damaged: the snapshot file was damaged. Its header is not trusted.
        unsaved: the header has changed, so the file must be rewritten with `image`.
    """

    def __init__(self) -> None:
        self._says_member = False
        self._may_be_member = False  # the file shows a pool, but cannot be trusted or dated
        self.damaged = False
        self.unsaved = False
        self._snapshot: Snapshot | None = None
        self._alone_since: int | None = None  # the event time at the last contact with the pool
        self._was_alone = False  # the previous start ended without that contact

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
            is_member = self._may_be_member = header[2] == b"member" and not reset
        else:
            # Serf and earlier releases record delivered events only. Without one, the events that
            # the member missed cannot be told from those before its first join.
            self._may_be_member = len(set(_ALIVE.findall(data))) > 1
            is_member = self._may_be_member and snapshot.event_clock > 0
        self._says_member = is_member and not self.damaged
        if self._says_member:
            self._alone_since = snapshot.event_clock
            if header and header[3] and _OUR_END.search(data):
                self._alone_since, self._was_alone = int(header[3]), True

    def resume(self, node: Node) -> None:
        """Tell a node that has had no input what the header says."""
        if self._alone_since is not None and self._snapshot is not None:
            # After a kill, the event log has later events than the snapshot.
            had = max(self._snapshot.event_clock, node.ring.min_time - 1)
            self._alone_since = min(self._alone_since, had) if self._was_alone else had
            has_fired_alone = self._alone_since < had
            node.past.resume(self._alone_since + 1, has_fired_alone=has_fired_alone)
        elif not self._may_be_member:
            node.past.confirm_new()

    def note_contact(self, node: Node) -> None:
        """Note the node's contact with other members, and the events that it skipped."""
        if not self._says_member and not node.past.is_new:
            self._says_member = self.unsaved = True
        if self._alone_since is not None:
            has_met = len(node.membership.table) > 1  # the member list also has old failures
            if has_met or node.past.has_received:
                self._alone_since, self.unsaved = None, True
        snapshot, skipped = self._snapshot, node.ring.min_time - 1
        if snapshot is not None and snapshot.event_clock < skipped:
            snapshot.event_clock = skipped

    def image(self, snapshot: Snapshot) -> bytes:
        """Return a complete file: the header and `Snapshot.image`."""
        self.unsaved = False
        body = snapshot.image()
        word = b"member" if self._says_member else b"new"
        header = b"#image: %d %s" % (body.count(b"\n") + 2, word)
        if self._alone_since is not None:
            header += b" %d" % self._alone_since
        return checksummed([header]) + body
