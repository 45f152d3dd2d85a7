"""Notices that this member was away, and decides whom it asks for the series of that time.

A series leaves the digest 72 hours after its last event, so no digest shows it to a member that
returns later. That member must ask. Here B fires event 1 at hour 1, while A is off:

    A sees                        A asks   why
    a push/pull at hour 0         nobody
    a push/pull at hour 96        B, C     it was away for 96 hours
    B's answer, and none from C   nobody   A delivers the event, or reports it as missed
    the next push/pull            C        C may know a series that B lacks
    C's answer, and a push/pull   nobody   all have answered

One answer is not enough, because that member may be new, or may have been away too. Only a push/pull
causes new questions, so members that cannot answer cause no polling.

The Unix time measures the absence, because it also counts a downtime and a suspension. A clock that
stood still shows the absence once it is set. Members that are cut off together still exchange states,
and notice nothing; `gossip.serf.event_log.old_series` serves them.
"""

from math import inf

from gossip.serf.event_log.holes import ANSWERS
from gossip.serf.event_log.series_heads import ADVERTISED_FOR
lazy from gossip.serf.event_log.log import EventLog
lazy from gossip.wire.pull import RunState

__all__ = ["Absence", "series_since"]

MIN_ABSENCE = 3600.0
"""Seconds without a push/pull that count as an absence. That is far below `ADVERTISED_FOR`, because
many newer series can push one out of the digest early."""
ASK_FOR = 3600.0
"""Seconds after a return for which further members are asked, once one has answered."""
MAX_ANSWERS = 16
"""Answers after which no further member is asked."""
MARGIN = 3600.0
"""Seconds before the last push/pull from which series are wanted. Its pulls may not have ended."""


class Absence:
    """One node's last absence, for as long as it asks about it.

    Attributes:
        since: the local time at which the absence began, or None if there is none to ask about.
        wants_pull: whether a pull is due for this reason alone.
    """

    def __init__(self, log: EventLog) -> None:
        self.since: float | None = None
        self.wants_pull = False
        self._log = log
        self._state_date = log.level_at  # of the last push/pull
        self._returned_at = inf
        self._answered: set[str] = set()
        self._asked: set[str] = set()  # since the last push/pull

    def note_state(self, date: float, now: float) -> None:
        """Note a push/pull with another member, at the Unix time `date`."""
        if date - self._state_date > MIN_ABSENCE:
            # `level_at` is older than the last push/pull if nobody answered after an earlier absence.
            self.since = now - (date - self._log.level_at)
            self._returned_at = now
            self._answered.clear()
        elif self.since is None:
            self._log.level_at = date
        elif self._has_asked_enough(now):
            self.since = None
        self._state_date = date
        self._asked.clear()
        self.wants_pull = self.since is not None

    def _has_asked_enough(self, now: float) -> bool:
        if len(self._answered) >= MAX_ANSWERS:
            return True
        return bool(self._answered) and now - self._returned_at >= ASK_FOR

    def may_ask(self, member: str) -> bool:
        """Whether a member has neither answered, nor been asked since the last push/pull."""
        return member not in self._answered and member not in self._asked

    def note_question(self, member: str) -> None:
        """Note a pull that the absence has caused. One push/pull causes at most `ANSWERS`."""
        self._asked.add(member)
        self.wants_pull = len(self._asked) < ANSWERS

    def note_answer(self, member: str, asked_at: float) -> None:
        """Note the whole answer of a settled member. A newcomer may not know the old series yet."""
        if asked_at >= self._returned_at and len(self._answered) < MAX_ANSWERS:
            self._answered.add(member)

    def note_no_holes(self) -> None:
        """Note that each known event is delivered or reported. Until then, a restart must ask again."""
        if self._answered:
            self._log.level_at = self._state_date


def series_since(states: list[RunState], since: float, now: float) -> list[RunState]:
    """Return an answer's series that are still advertised, or had an event since a local time.

    We may have had an earlier series and forgotten its head. Its events would repeat, or count as missed.
    """
    max_age = max(now - since + MARGIN, ADVERTISED_FOR)
    return [state for state in states if state.age / 1000 <= max_age]
