"""What a member keeps about user events across restarts: entries, heads and its floor."""

from __future__ import annotations

from hashlib import blake2b
from typing import TYPE_CHECKING

from gossip.events import EventsMissed
from gossip.serf.event_log.entries import Entries
from gossip.serf.event_log.runs import Runs
from gossip.wire.receipt import Receipt, ReceiptState
from gossip.wire.user_event import RUN_SIZE

if TYPE_CHECKING:
    from collections.abc import Callable

    from gossip.config import Config
    from gossip.events import UserEvent
    from gossip.wire.receipt import Subject

__all__ = ["EventLog"]


class EventLog:
    """The log of one member. `nonce` must differ for each start of a process.

    Attributes:
        floor: a newcomer skips the events with earlier Lamport times. None until it meets a member.
        settled: it has learned where its runs begin, so the floor no longer applies.
        highest: the highest Lamport time ever logged.
        reserved: bytes of events that wait for earlier ones. They count against the size.
        hides: decides whether readers should not see an event.
        withholds: tells whether readers cannot see an event yet, because it is being written.
        judges: gives the receipt for a logged event. Its second argument says whether the outcome
            of handlers is wanted.
    """

    def __init__(self, config: Config, nonce: bytes) -> None:
        self._config = config
        self._seed = blake2b(nonce + config.name.encode("utf-8", "surrogateescape")).digest()
        self._ids = 0
        self.entries = Entries(self.new_id().hex())
        self.runs = Runs()
        self.floor: int | None = None
        self.settled = False
        self.highest = 0
        self.reserved = 0
        self.hides: Callable[[UserEvent], bool] | None = None
        self.withholds: Callable[[UserEvent], bool] | None = None
        self.judges: Callable[[UserEvent, bool], Receipt] | None = None

    def new_id(self) -> bytes:
        """Return bytes that no other process has, for a run."""
        self._ids += 1
        return blake2b(self._seed + self._ids.to_bytes(8), digest_size=RUN_SIZE).digest()

    def add(self, event: UserEvent, now: float, *, hidden: bool = False) -> None:
        """Append an event, and give it a cursor unless it is hidden."""
        entries = self.entries
        if not hidden and not (self.hides is not None and self.hides(event)):
            event.cursor = entries.cursor(entries.end + 1)
        entries.append(event, now)
        self.highest = max(self.highest, event.ltime)
        self.trim(now)

    def add_notice(
        self, origin: str, run: bytes, first: int, last: int, now: float
    ) -> EventsMissed:
        """Append and return the notice that these events were given up."""
        notice = EventsMissed(
            origin, run, first, last, cursor=self.entries.cursor(self.entries.end + 1)
        )
        self.entries.append(notice, now)
        self.trim(now)
        return notice

    def receipt(self, subject: Subject) -> Receipt:
        """Return what became of an event here."""
        ident, seq, handled = subject
        run = self.runs.get(ident)
        if run is None or seq > run.head:
            return Receipt(ReceiptState.PENDING)
        found = (one for one in self.entries.events() if one.seq == seq and one.run == ident)
        if (event := next(found, None)) is None:
            is_forgotten = seq <= run.expired
            return Receipt(ReceiptState.FAILED if is_forgotten else ReceiptState.MISSED)
        if self.withholds is not None and self.withholds(event):
            return Receipt(ReceiptState.PENDING)
        if self.judges is not None:
            return self.judges(event, handled)
        is_filtered = event.cursor is None and self.hides is not None
        return Receipt(ReceiptState.FILTERED if is_filtered else ReceiptState.RECEIVED)

    def trim(self, now: float) -> None:
        """Apply the retention and the bounds."""
        config = self._config
        room = config.event_log_size - self.reserved
        for entry in self.entries.trim(now - config.event_retention, room):
            if stamp := getattr(entry, "stamp", None):
                self.runs.expire(stamp[0], stamp[1])
        self.runs.trim(now)
