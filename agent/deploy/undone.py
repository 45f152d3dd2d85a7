"""Notices that a successful deployment was replaced by one made before it. It does no I/O.

Handlers go by Lamport times, which say nothing about two events whose senders could not reach each
other. Only the time of day can show that the wrong one has won. Clocks may be wrong, so the age of an
event is read on the clock of its own sender, and the finding never changes what runs.

A clock that jumps by minutes raises no false alarm if this agent has seen both senders alive
throughout. Events within a second of each other have no order. A member remembers the replaced run
among its last 4,096 events.
"""

lazy from collections.abc import Callable, Mapping

lazy from gossip.wire.report import Report, Run

__all__ = ["undone_run"]

SIMULTANEOUS = 1.0
"""Seconds within which two events have no order. The clocks are not all read at the same moment."""
UNNOTICED = 30.0
"""Seconds that a partition may last without any member being suspected."""


def undone_run(
    report: Report, reports: Mapping[str, Report], alive_for: Callable[[str], float]
) -> Run | None:
    """Return the successful run in a member's `report` that an earlier event has replaced.

    `alive_for` returns the seconds for which this agent has seen a member alive without a break.
    """
    last = report.last
    previous = report.previous
    if last is None or previous is None or last.rank[1] == previous.rank[1]:
        return None
    if not (last.fired_at and previous.fired_at):  # Serf's events and old records have no time
        return None

    def age_of(run: Run) -> float:
        return reports.get(run.origin, report).now - run.fired_at

    previous_age = max(age_of(previous), report.now - previous.at)  # it was made before it ran
    lead = age_of(last) - previous_age
    were_connected = min(alive_for(last.origin), alive_for(previous.origin)) > previous_age
    if were_connected and lead > UNNOTICED:
        return None  # the Lamport times are right, and a clock has been set since
    return previous if lead > SIMULTANEOUS else None
