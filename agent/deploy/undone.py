"""Notices that a deployment has lost to one that was made before it. It does no I/O.

After a partition, the members on one side replace the later deployment, and those on the other side skip it.

Handlers go by Lamport times, which say nothing about two events whose senders could not reach each
other. Only the time of day can show that the wrong one has won. Clocks may be wrong, so the age of an
event is read on the clock of its own sender, and the finding never changes what runs.

A clock that jumps by minutes raises no false alarm if this agent has seen both senders alive
throughout. Events within a second of each other have no order. A member remembers the replaced run
among its last 4,096 events.
"""

import time
from base64 import b64decode
from contextlib import suppress
lazy from collections.abc import Callable, Mapping

from agent.deploy.quoting import quoted
from gossip.swim.evidence import State
from gossip.wire.receipt import ReceiptState
lazy from gossip.aio import Cluster
lazy from gossip.wire.report import Report, Run

__all__ = ["describe_loss", "seconds_alive", "undone_run"]

SIMULTANEOUS = 1.0
"""Seconds within which two events have no order. The clocks are not all read at the same moment."""
UNNOTICED = 30.0
"""Seconds that a partition may last without any member being suspected."""


def undone_run(
    report: Report, reports: Mapping[str, Report], alive_for: Callable[[str], float]
) -> Run | None:
    """Return the run in a member's `report` that an earlier event has replaced, or kept from running.

    `alive_for` returns the seconds for which this agent has seen a member alive without a break.
    """
    last = report.last
    if last is None or not last.fired_at:  # Serf's events and old records have no time
        return None

    def age_of(run: Run) -> float:
        return reports.get(run.origin, report).now - run.fired_at

    for other in (report.previous, report.overtaken):
        if other is None or not other.fired_at or other.rank[1] == last.rank[1]:
            continue
        if other.payload is not None and (other.payload, other.size) == (last.payload, last.size):
            continue  # both sides have deployed the same version
        other_age = max(age_of(other), report.now - other.at)  # it was made before it arrived
        lead = age_of(last) - other_age
        were_connected = min(alive_for(last.origin), alive_for(other.origin)) > other_age
        if were_connected and lead > UNNOTICED:
            continue  # the Lamport times are right, and a clock has been set since
        if lead > SIMULTANEOUS:
            return other
    return None


def seconds_alive(cluster: Cluster, name: str) -> float:
    """Return the seconds for which this agent has seen a member alive without a break."""
    change = cluster.last_changes().get(name)
    return time.monotonic() - change.at if change and change.after is State.ALIVE else 0.0


def describe_loss(winner: Run, loser: Run) -> str:
    """Name both events, for the result of `undone_run`."""
    verb = "superseded" if loser.state is ReceiptState.SUPERSEDED else "replaced"
    return f"{_named(winner)} has {verb} {_named(loser)}, which was made later"


def _named(run: Run) -> str:
    with suppress(ValueError):  # the payload comes from another member
        if payload := b64decode(run.payload or ""):
            return f"{quoted(payload)} ({run.rank[1]})"
    return run.rank[1]
