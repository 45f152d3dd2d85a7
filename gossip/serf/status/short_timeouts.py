"""How long a failed member stays listed, and how long its failure is remembered.

Both follow the reconnect timeout. A timeout of minutes is meant for machines that die unannounced.
So with `Config.remember_absences`, it shortens neither an announced absence nor the memory of who
has failed or left. The functions here apply only to such a timeout.
"""

import re

from gossip.serf.tags import BACK_TAG, HOLD_TAG, tags_of

__all__ = ["KEPT_TIMEOUTS", "LONG_ABSENCE", "listed_for", "remembered_for"]

LONG_ABSENCE = 8 * 3600.0
"""Consul's shortest reconnect timeout, in seconds. From here on, the timeout alone decides."""
REPORT_TIME = 120.0
"""Seconds that a member stays listed after its announced absence, so that it is reported as late."""
KEPT_TIMEOUTS = 2
"""Failures and leaves are remembered for this many reconnect timeouts."""

_SECONDS = re.compile(r"(\d{1,7})\.", re.ASCII)
"""The beginning of both tags that announce an absence."""


def listed_for(meta: bytes, reconnect_timeout: float) -> float:
    """Return the seconds after its failure until a member with these encoded tags is forgotten."""
    tags = tags_of(meta)
    seconds = reconnect_timeout
    for name in (BACK_TAG, HOLD_TAG):
        if announced := _SECONDS.match(tags.get(name, "")):
            seconds = max(seconds, int(announced[1]) + REPORT_TIME)
    return min(seconds, LONG_ABSENCE)


def remembered_for(reconnect_timeout: float, tombstone_timeout: float) -> float:
    """Return the seconds for which a failure or a leave stays in the failure table.

    A member that was down meanwhile needs the entry, or it would wait for a forgotten peer. The
    entry of a leave also holds the promise to return.
    """
    return KEPT_TIMEOUTS * max(reconnect_timeout, min(tombstone_timeout, LONG_ABSENCE))
