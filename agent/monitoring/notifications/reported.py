"""Tells whether a webhook receiver has heard of each failure in an incident, under whatever ID.

An ID depends on how an agent has grouped the failures, so it cannot show that:

    0:00    c, d, e and f crash     a posts one `open`, and announces a key for each failure
    9:00    c returns               c hears of only three failures, and opens an incident for each
    9:50    c asks for the turn     a answers with the keys, so c *leaves* those incidents to a

c then posts neither their `open` nor their end. An agent that gets no answer posts as usual.

A key has the member's incarnation, which repeats if the pool has forgotten the member. So a key counts
only if it was delivered after the failure began.
"""

import time
from math import inf

from agent.monitoring.incidents.incident import Kind
from agent.monitoring.notifications.election import key_of
lazy from agent.monitoring.incidents.entry import Entry
lazy from agent.monitoring.incidents.incident import Incident
lazy from agent.monitoring.incidents.tracker import Tracker
lazy from agent.monitoring.notifications.election import SenderElection
lazy from agent.monitoring.notifications.outbox import Waiting

__all__ = ["ReportedFailures"]

MAX_FAILURES = 256
"""Members of an incident that gets keys. More would displace the other deliveries."""
TOGETHER = 30.0
"""Seconds between the starts of two failures that another agent may have put into one incident."""


class ReportedFailures:
    """The failures that one receiver knows. They are kept among the election's deliveries."""

    def __init__(self, election: SenderElection, tracker: Tracker) -> None:
        self._election = election
        self._tracker = tracker

    def keys(self, incident: Incident) -> list[bytes]:
        """Return a key for each member that is still down in a `failed` incident."""
        if len(incident.down) > MAX_FAILURES:
            return []
        failures = self._tracker.failed_incarnations(incident).items()
        return [key_of(name, f"failed {incident.pool} {number}") for name, number in failures]

    def has_all(self, message: Waiting) -> bool:
        """Tell whether an `open` names only failures that were reported."""
        began_at = message.started_at - self._tracker.dated_late_by(message.incident)
        times = (self._election.delivered.get(key, -inf) for key in self.keys(message.incident))
        return min(times, default=-inf) > began_at

    def leave(self, incident: Incident) -> None:
        """Remember that the alarms about an incident's members have other IDs."""
        self._election.note(_left_key(incident), time.monotonic())

    def was_left(self, incident: Incident | Entry) -> bool:
        """Tell whether `leave` was called for this use of an incident's ID."""
        started_at = time.monotonic() - (self._tracker.now() - incident.start)
        return self._election.delivered.get(_left_key(incident), -inf) > started_at

    def may_close_others(self, incident: Incident) -> bool:
        """Tell whether an end may close the only alarm about members that are still down.

        A group has the ID that its first member would have alone. If f returns first in the example
        above, its incident about c has the ID of a's alarm. That alarm must outlast d and e.
        """
        if incident.kind is not Kind.FAILED or incident.end is None:
            return False
        entries = self._tracker.ledger.entries.values()
        near = (one for one in entries if abs(one.start - incident.start) <= TOGETHER)
        return any(one.end is None and self.was_left(one) for one in near)


def _left_key(incident: Incident | Entry) -> bytes:
    """Return the key of the time at which this agent left an incident to others. It is never sent."""
    return key_of(incident.id, "own left")
