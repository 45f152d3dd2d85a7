"""Cuts what a member tells of a check to size, for its report and for its file of past troubles."""

from agent.pools.phrases import shorten
from agent.process.captured import both_ends
from gossip.wire.report import FailingCheck
lazy from agent.local.checks import Check

__all__ = ["MAX_NAME", "MAX_SUBJECT", "excerpt_of"]

MAX_NAME = 256
"""Characters of a name or an ID."""
MAX_SUBJECT = 1024
"""Characters of a service's or an event's name. Rights go by it, so readers omit a longer one."""


def excerpt_of(check: Check) -> FailingCheck:
    """Return the names and the present output of a check."""
    entry = check.entry
    return FailingCheck(
        id=shorten(entry.check_id, MAX_NAME),
        name=shorten(entry.name or entry.check_id, MAX_NAME),
        service=entry.service_name[: MAX_SUBJECT + 1],  # a name that is too long must stay so
        output=both_ends(check.missed_update or check.excerpt or entry.output),
    )
