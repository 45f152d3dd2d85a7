"""Notices that many members have fallen silent at once. It accuses nobody, and sends nothing.

A node looks shortly after a suspicion has begun, because a member whose packets were only lost has
refuted by then. Two signs count:

* Our own probe has failed, and two of its relays were silent too. If most members are dead, this is
  all that we can learn, since gossip no longer works.
* A tenth of the pool, and at least three members, are suspect or have lately been declared dead. If
  only a third is dead, few probes show the first sign, but all members hear of the suspicions.

So two dead members are no outage, except in a pool of under ten. `gossip.serf.survivors` acts on the signs.
"""

from functools import partial
from math import inf
lazy from collections.abc import Callable

from gossip.swim.members import Status
lazy from gossip.swim.delegate import Delegate
lazy from gossip.swim.local import LocalState

__all__ = ["OutageWatch"]

REFUTATION_TIME = 0.5
"""Probe timeouts within which a live suspect has nearly always refuted."""
PAUSE = 10
"""Probe intervals between two reports."""
LONELY_PAUSE = 30
"""The same while nobody has answered since. The announcements of a stalled network would pile up."""
SHARE = 10
"""Gossip needs no help while under 1/SHARE of its targets are silent."""


class OutageWatch:
    """Reports the signs of an outage that one node sees to `Delegate.notify_outage`."""

    def __init__(self, local: LocalState, delegate: Delegate) -> None:
        self._local = local
        self._delegate = delegate
        self._reported_at = -inf
        self._pause = PAUSE

    @property
    def _quiet_until(self) -> float:
        return self._reported_at + self._pause * self._local.config.probe_interval

    def note_contact(self) -> None:
        """Note that a member has answered in time, so that this node is not cut off."""
        self._pause = PAUSE

    @property
    def _patience(self) -> float:
        """The seconds that a suspect gets to refute, before its silence counts."""
        return REFUTATION_TIME * self._local.config.probe_timeout

    def note_suspicion(self, now: float) -> None:
        """Note that a member has become suspect."""
        self._local.timers.call_at(now + self._patience, self._count_silent)

    def note_failed_probe(
        self, silent_relays: Callable[[], int], due_at: float, now: float
    ) -> None:
        """Note a failed probe, whose nacks are due at `due_at`. `silent_relays` counts the missing ones."""
        at = max(now + self._patience, due_at)
        self._local.timers.call_at(at, partial(self._count_relays, silent_relays))

    def _count_relays(self, silent_relays: Callable[[], int], now: float) -> None:
        relays = silent_relays()
        if relays and 1 + relays >= _fewest_silent(len(self._local.table)):
            self._report(now)

    def _count_silent(self, now: float) -> None:
        table, config = self._local.table, self._local.config
        if now < self._quiet_until or not _is_outage(len(table) - table.alive, table.alive):
            return  # this spares a large pool the search below
        suspected_by = now - self._patience / 2  # others began their suspicions a moment after ours
        dead_since = now - config.gossip_to_the_dead_time
        silent = sum(
            (record.status is Status.SUSPECT and record.changed_at <= suspected_by)
            or (record.status is Status.DEAD and record.changed_at >= dead_since)
            for record in table
        )
        if _is_outage(silent, table.alive):
            self._report(now)

    def _report(self, now: float) -> None:
        if now >= self._quiet_until:
            self._reported_at, self._pause = now, LONELY_PAUSE
            self._delegate.notify_outage(now)


def _fewest_silent(members: int) -> int:
    """Return how many members must be silent at least.

    Below ten members, a broadcast has only four copies. They reach all of five members, but from six
    on, one wasted copy matters.
    """
    if members <= 5:
        return 2
    return 1 if members < 10 else 3


def _is_outage(silent: int, alive: int) -> bool:
    members = silent + alive
    return silent >= max(_fewest_silent(members), members // SHARE)
