"""What a member keeps about user events across restarts: entries, heads and its floor."""

from enum import Enum, auto
from hashlib import blake2b
from math import inf
lazy from collections.abc import Callable

from gossip.events import EventsMissed, UserEvent
from gossip.serf.event_log.ages import AgeClock
from gossip.serf.event_log.entries import Entries
from gossip.serf.event_log.series_heads import SeriesHeads
from gossip.wire.receipt import Receipt, ReceiptState
from gossip.wire.user_event import RUN_SIZE
lazy from gossip.config import Config
lazy from gossip.wire.receipt import Subject

__all__ = ["EventLog", "Visibility"]


class Visibility(Enum):
    """Whether this member's readers and handlers get an event."""

    SHOWN = auto()
    HIDDEN = auto()
    UNKNOWN = auto()
    """The filter has failed, for example for lack of memory. The event may be meant for other
    members, so it is hidden. It may also be meant for this one, so it is reported as missed."""


class EventLog:
    """The log of one member.

    Args:
        config: the pool's settings.
        nonce: must differ for each start of a process.
        screens: decides the visibility of an event that is about to be delivered.
        withholds: whether a delivered event is withheld.
        judges: returns the receipt for a delivered event. Its second argument says whether the
            outcome of handlers is wanted.

    Attributes:
        floor: a newcomer skips the events with earlier Lamport times. None until it meets a member.
            The log only stores this and `settled`; `gossip.serf.event_log.past` decides both.
        settled: True once a newcomer knows the first event that it should get from each sender.
            The floor then no longer applies.
        highest: the highest Lamport time ever logged.
        whole_from: the log has each event from this Lamport time on that this member has delivered
            or skipped. After a restart, any other event from that time on is therefore new.
        level_at: the Unix time of the last push/pull that left no absence to ask about, also in an
            earlier start. Infinite before the first. `gossip.serf.event_log.absence` decides it.
        joined_at: the Unix time of this member's entry into a pool, or 0. `Past` decides it too.
        reserved: the bytes of held events. They count against the log's size.
    """

    def __init__(
        self,
        config: Config,
        nonce: bytes,
        *,
        screens: Callable[[UserEvent], Visibility] | None = None,
        withholds: Callable[[UserEvent], bool] | None = None,
        judges: Callable[[UserEvent, bool], Receipt] | None = None,
    ) -> None:
        self._config = config
        self._seed = blake2b(nonce + config.name.encode("utf-8", "surrogateescape")).digest()
        self._ids = 0
        self.entries = Entries(self.new_id().hex())
        self.heads = SeriesHeads()
        self.ages = AgeClock()
        self.floor: int | None = None
        self.settled = False
        self.highest = self.whole_from = 0
        self.level_at = inf
        self.joined_at = 0.0
        self.reserved = 0
        self.screens = screens
        self.withholds = withholds
        self.judges = judges

    def new_id(self) -> bytes:
        """Return an ID that no other process has, for a series or a start."""
        self._ids += 1
        return blake2b(self._seed + self._ids.to_bytes(8), digest_size=RUN_SIZE).digest()

    def add(self, event: UserEvent, now: float, *, hidden: bool = False) -> EventsMissed | None:
        """Append an event, and give it a cursor unless it is hidden.

        Returns:
            The notice that follows the event if its visibility is unknown.
        """
        entries = self.entries
        if hidden:
            visibility = Visibility.HIDDEN
        else:
            visibility = Visibility.SHOWN if self.screens is None else self.screens(event)
        if visibility is Visibility.SHOWN:
            event.cursor = entries.cursor(entries.end + 1)
        entries.append(event, now)
        self.highest = max(self.highest, event.ltime)
        self.trim(now)
        if visibility is not Visibility.UNKNOWN:
            return None
        seq = event.seq or 1  # an event of Serf or Consul has no number, and counts as one
        return self.add_notice(event.origin or "", event.run or b"", seq, seq, now)

    def add_notice(
        self, origin: str, series: bytes, first: int, last: int, now: float
    ) -> EventsMissed:
        """Append and return the notice that these events were given up."""
        notice = EventsMissed(
            origin, series, first, last, cursor=self.entries.cursor(self.entries.end + 1)
        )
        self.entries.append(notice, now)
        self.trim(now)
        return notice

    def note_unlogged(self, ltime: int) -> None:
        """Note that an event with this Lamport time has expired or was skipped; see `whole_from`."""
        self.whole_from = max(self.whole_from, ltime + 1)

    def receipt(self, subject: Subject) -> Receipt:
        """Return what became of an event here."""
        ident, seq, handled = subject
        series = self.heads.get(ident)
        if series is None or seq > series.head:
            return Receipt(ReceiptState.PENDING)
        found = (one for one in self.entries.events() if one.seq == seq and one.run == ident)
        if (event := next(found, None)) is None:
            is_expired = seq <= series.expired
            return Receipt(ReceiptState.FAILED if is_expired else ReceiptState.MISSED)
        if self.withholds is not None and self.withholds(event):
            return Receipt(ReceiptState.PENDING)
        if self.entries.is_reported_missed(event):
            return Receipt(ReceiptState.MISSED)
        if self.judges is not None:
            return self.judges(event, handled)
        is_filtered = event.cursor is None and self.screens is not None
        return Receipt(ReceiptState.FILTERED if is_filtered else ReceiptState.RECEIVED)

    def trim(self, now: float) -> None:
        """Apply the retention and the bounds."""
        config = self._config
        room = config.event_log_size - self.reserved
        for entry in self.entries.trim(now - config.event_retention, room):
            if type(entry) is UserEvent:
                self.note_unlogged(entry.ltime)
                if entry.run is not None:
                    self.heads.expire(entry.run, entry.seq or 0)
        self.heads.trim(now)
