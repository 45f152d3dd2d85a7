"""Decides when a check has been critical for long enough, and when it has recovered. Pure.

    critical result --> COUNTING --critical for the delay in all--> REPORTED, under an incident ID
                           |                                           |
                           +------ good for the whole delay -----------+--> forgotten

Critical time adds up across shorter good spells. So a crash loop counts, and a blip does not.

A check that is removed is forgotten at once. But one that was reaped after lasting for the delay
stays until its incident has opened. Otherwise the failure itself would remove its report.

After a failure that is still below ``failures_before_critical``, the time counts as neither
critical nor good.

A failed deployment is followed like a check, but without any delay: its result changes only with
another run. See `agent.local.reporting.deployments`.
"""

from dataclasses import dataclass, field
from enum import Enum, auto
from math import inf
lazy from collections.abc import Mapping

from agent.model.fail_tag import KeyState

__all__ = ["Reading", "Trouble", "Troubles"]

TIME_TO_OPEN = 60.0
"""Seconds from taking an incident ID by which the incident has opened, and has named its checks."""


class Reading(Enum):
    """What is known of a check now."""

    NO_RESULT = auto()  # it starts as critical, and its first run may be an interval away
    CRITICAL = auto()
    EXCUSED = auto()  # critical during maintenance
    GOOD = auto()  # passing, or only a warning
    UNSURE = auto()  # its last run failed, but too few have to make it critical
    REAPED = auto()  # its service was deregistered for being critical
    FAILED = auto()  # a deployment; it counts as critical for longer than any delay
    REPAIRED = auto()  # a deployment; it counts as good for longer than any delay


@dataclass(slots=True)
class Trouble:
    """One check that has been critical, and has not recovered. Lengths are seconds.

    Attributes:
        key: that of its incident, once it is reported.
        is_restored: it was reported before this start, and has not lasted for the delay since.
    """

    key: str = ""
    is_restored: bool = False
    reading: Reading = Reading.NO_RESULT
    critical_for: float = 0.0
    good_for: float = 0.0
    reported_for: float = 0.0

    def advance(self, seconds: float) -> None:
        """Count the time that has passed with the last reading."""
        if self.reading is Reading.CRITICAL:
            self.critical_for += seconds
        elif self.reading is Reading.GOOD:
            self.good_for += seconds
        if self.key:
            self.reported_for += seconds

    def awaits_incident(self, delay: float) -> bool:
        """Return True if this failure deserves an incident that may not have opened yet.

        Without an incident ID, that is so once the check has been critical for `delay` seconds.
        With one, it is so for `TIME_TO_OPEN`, unless the ID was restored from before this start.
        `Troubles.update` keeps a reaped check for that long, so that its failure is still reported.
        """
        if not self.key:
            return self.critical_for >= delay
        return not self.is_restored and self.reported_for < TIME_TO_OPEN

    def read(self, reading: Reading) -> None:
        """Take the present reading."""
        self.reading = reading
        if reading in {Reading.CRITICAL, Reading.EXCUSED, Reading.FAILED}:
            self.good_for = 0.0
        if reading is Reading.FAILED:
            self.critical_for = inf
        if reading is Reading.REPAIRED:
            self.good_for = inf
        if reading is Reading.EXCUSED:  # its result may lag behind the end of the maintenance
            self.critical_for = 0.0


@dataclass(slots=True)
class Troubles:
    """The troubles of one agent.

    Attributes:
        by_check: by the check's ID.
        incomplete: the incident IDs that have lost a check, so that they cannot recover as a whole.
    """

    by_check: dict[str, Trouble] = field(default_factory=dict)
    incomplete: set[str] = field(default_factory=set)

    def keys(self) -> dict[str, KeyState]:
        """Return the incident IDs of the reported checks, oldest first."""
        reported = [one for one in self.by_check.values() if one.key]
        keys = dict.fromkeys(sorted(one.key for one in reported), KeyState.RESTORED)
        return keys | {one.key: KeyState.FAILING for one in reported if not one.is_restored}

    def update(self, readings: Mapping[str, Reading], elapsed: float, delay: float) -> list[str]:
        """Take the readings of all checks, and return the incident IDs that have recovered."""
        before = self.keys()
        for check_id, trouble in list(self.by_check.items()):
            trouble.advance(elapsed)
            is_reaped = readings.get(check_id) is Reading.REAPED
            if check_id not in readings or (is_reaped and not trouble.awaits_incident(delay)):
                self.incomplete.add(trouble.key)
                del self.by_check[check_id]
            elif trouble.good_for >= delay:
                del self.by_check[check_id]
            elif trouble.critical_for >= delay:
                trouble.is_restored = False
        for check_id, reading in readings.items():
            if reading in {Reading.CRITICAL, Reading.FAILED} or check_id in self.by_check:
                self.by_check.setdefault(check_id, Trouble()).read(reading)
        remaining = self.keys()
        recovered = [key for key in before if key not in remaining and key not in self.incomplete]
        self.incomplete &= remaining.keys()
        return recovered

    def unreported(self, delay: float) -> list[Trouble]:
        """Return the troubles that have lasted for the delay, and have no incident ID yet."""
        return [one for one in self.by_check.values() if not one.key and one.critical_for >= delay]

    def replace_key(self, old: str, new: str) -> None:
        """Move the checks of one incident ID to another."""
        for trouble in self.by_check.values():
            if trouble.key == old:
                trouble.key = new
        if old in self.incomplete:
            self.incomplete.remove(old)
            self.incomplete.add(new)

    def time_to_change(self, delay: float) -> float:
        """Return the seconds until the next tracked check reaches `delay`, if no reading changes.

        A critical check reaches it when its critical time adds up to `delay`, and has then lasted
        long enough to be reported. A good check reaches it when it has been good for `delay`, and
        has then recovered. The result is infinite if no check is counting towards either. The
        reporter sleeps no longer than this, because no change of a check's status would wake it at
        that moment.
        """
        seconds = inf
        for trouble in self.by_check.values():
            if trouble.reading is Reading.GOOD:
                seconds = min(seconds, delay - trouble.good_for)
            elif trouble.reading is Reading.CRITICAL and trouble.critical_for < delay:
                seconds = min(seconds, delay - trouble.critical_for)
        return seconds
