"""Remembers when this agent's last reported troubles began and ended, and their output. Pure.

    first critical result --> noted --reported--> open --> ended, and kept among the last few
                                |
                                +--good for the delay, or removed--> forgotten

Only a trouble that was reported is kept, so no number of blips pushes an outage out. Its output is
the last critical one before the report. Later ones often show only the repair, such as a restart.

Times are monotonic until a trouble ends, and get their dates then. So a clock that is set meanwhile
does not change a length.

To make room, the check with the most troubles loses its oldest. A start is unknown if the trouble
was beyond `MAX_OPEN` before a restart, if its TTL ran out before the agent's start, or if the clock
was set back while the agent was off. An end is unknown if the file of the reported checks was lost.
"""

from collections import Counter
from dataclasses import dataclass
from typing import NamedTuple
lazy from collections.abc import Iterable

from agent.local.reporting.excerpts import MAX_NAME, excerpt_of
from agent.local.reporting.troubles import Reading
from agent.pools.phrases import shorten
from gossip.wire.report import FailingCheck, PastTrouble, TroubleEnding
lazy from agent.local.checks import Check, Checks
lazy from agent.local.reporting.troubles import Trouble, Troubles

__all__ = ["MAX_TROUBLES", "Moment", "PastTroubles"]

MAX_ENDED = 8
"""Ended troubles that are kept."""
MAX_OPEN = 8
"""Open troubles that are stored and listed."""
MAX_TROUBLES = MAX_ENDED + MAX_OPEN


class Moment(NamedTuple):
    """One instant on both clocks."""

    monotonic: float
    unix: float

    def date_of(self, monotonic: float) -> float:
        """Return the Unix time of another instant."""
        return self.unix - (self.monotonic - monotonic)


@dataclass(slots=True)
class _Notes:
    """What is known of a `trouble` that has not ended. Times are monotonic.

    Attributes:
        record: has its incident ID once it is reported, and a start only from before a restart.
        began_at: None if it began before this start of the agent.
        good_since: None unless the check is good now.
    """

    trouble: Trouble
    record: PastTrouble
    began_at: float | None = None
    good_since: float | None = None

    @property
    def is_kept(self) -> bool:
        """Whether it is reported, and has the names by which a reader's rights are judged."""
        return bool(self.record.check.key and self.record.check.name)

    def read(self, check: Check | None, now: float) -> bool:
        """Take the trouble's present reading. Return whether there is news to store."""
        reading = self.trouble.reading
        if reading is not Reading.GOOD:
            self.good_since = None
        elif self.good_since is None:
            self.good_since = now
        before = self.record.check
        after = before
        is_final = before.key and before.output is not None
        if check is not None and not is_final:
            after = excerpt_of(check)
            if reading is not Reading.CRITICAL:
                after = after._replace(output=before.output)
        self.record = self.record._replace(check=after._replace(key=self.trouble.key))
        return self.is_kept and self.record.check != before

    def dated(self, now: Moment) -> PastTrouble:
        """Return the record with its start."""
        if self.began_at is None:
            return self.record
        return self.record._replace(start=now.date_of(self.began_at))


class PastTroubles:
    """The open and the last ended troubles of one agent.

    Args:
        stored: the `records` of the last start.
        restored: the troubles that go on from the last start.
        is_reporting: the agent has ``report_checks``.
    """

    def __init__(
        self, stored: Iterable[PastTrouble], restored: Troubles, *, is_reporting: bool
    ) -> None:
        self._ended: list[PastTrouble] = []  # in the order of their ends
        self._open: dict[str, _Notes] = {}  # by the check's ID
        unfinished = {}
        for record in stored:
            if record.ending:
                self._keep(record)
            else:
                unfinished[record.check.id, record.check.key] = record
        for check_id, trouble in restored.by_check.items():
            check = FailingCheck(shorten(check_id, MAX_NAME), key=trouble.key)
            record = unfinished.pop((check.id, check.key), PastTrouble(check))
            self._open[check_id] = _Notes(trouble, record._replace(spans_restart=True))
        # With the setting, an older release has run meanwhile, or the file of incident IDs is lost.
        ending = TroubleEnding.UNKNOWN if is_reporting else TroubleEnding.UNWATCHED
        for record in unfinished.values():
            self._keep(record._replace(ending=ending))
        self._has_news = bool(unfinished)

    def records(self, now: Moment) -> tuple[PastTrouble, ...]:
        """Return the ended troubles, oldest first, and then the open ones."""
        lasting = [notes for notes in self._open.values() if notes.is_kept]
        return (*self._ended, *(notes.dated(now) for notes in lasting[:MAX_OPEN]))

    def follow(
        self, troubles: Troubles, checks: Checks, now: Moment, *, is_reporting: bool
    ) -> bool:
        """Look at the troubles after their update. Return whether there is news to store."""
        for check_id, notes in list(self._open.items()):
            check = checks.get(check_id)
            if troubles.by_check.get(check_id) is notes.trouble:
                self._has_news |= notes.read(check, now.monotonic)
                if check is not None or not notes.is_kept:
                    continue  # a reaped one ends as soon as it is reported
            del self._open[check_id]
            if notes.is_kept:
                self._end(notes, _ending_of(check, is_reporting=is_reporting), now)
        for check_id, trouble in troubles.by_check.items():
            check = checks.get(check_id)
            if check and trouble.reading is Reading.CRITICAL and check_id not in self._open:
                self._begin(check, trouble, now.monotonic)
        has_news = self._has_news
        self._has_news = False
        return has_news

    def _begin(self, check: Check, trouble: Trouble, now: float) -> None:
        began_at = None if check.missed_update else now
        notes = _Notes(trouble, PastTrouble(excerpt_of(check)), began_at)
        self._open[check.definition.id] = notes
        self._has_news |= notes.read(check, now)

    def _end(self, notes: _Notes, ending: TroubleEnding, now: Moment) -> None:
        record = notes.dated(now)._replace(ending=ending)
        if ending is TroubleEnding.RECOVERED and notes.good_since is not None:
            record = record._replace(end=now.date_of(notes.good_since))
        elif ending is TroubleEnding.REMOVED:
            record = record._replace(end=now.unix)
        if 0 < record.end < record.start:  # the clock was set back while the agent was off
            record = record._replace(start=0.0)
        self._keep(record)
        self._has_news = True

    def _keep(self, record: PastTrouble) -> None:
        """Add an ended trouble. A check that fails again and again only pushes out its own."""
        self._ended.append(record)
        if len(self._ended) > MAX_ENDED:
            counts = Counter(one.check.id for one in self._ended)
            most = max(counts.values())
            self._ended.remove(next(one for one in self._ended if counts[one.check.id] == most))


def _ending_of(check: Check | None, *, is_reporting: bool) -> TroubleEnding:
    if not is_reporting:
        return TroubleEnding.UNWATCHED
    return TroubleEnding.REMOVED if check is None else TroubleEnding.RECOVERED
