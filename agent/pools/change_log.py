"""Logs one line per status change, with its evidence and its story.

A node that joins a large pool meets thousands of members at once. Beyond `MAX_JOINS`, their lines
have the level DEBUG, and one line counts them.
"""

import asyncio
import logging

from agent.logs.lines import Value
from gossip.stories import tell
from gossip.swim.evidence import State
lazy from agent.pools.history import History
lazy from gossip.aio import Cluster
lazy from gossip.swim.evidence import Change

__all__ = ["log_changes"]

MAX_JOINS = 256
"""New members that are logged at INFO per `JOINS_INTERVAL`."""
JOINS_INTERVAL = 5.0
"""Seconds from the first new member until the count starts again."""
SLICE = 64
"""Lines per turn of the event loop."""

_TITLES = {
    State.ALIVE: "MemberRefuted",
    State.SUSPECT: "MemberSuspected",
    State.LEAVING: "MemberLeaving",
    State.LEFT: "MemberLeft",
    State.FAILED: "MemberFailed",
    State.FORGOTTEN: "MemberReaped",
}


async def log_changes(cluster: Cluster, history: History, log: logging.Logger) -> None:
    """Date, count and log every change until the cluster closes."""
    seen, own, joins = 0, cluster.config.name, _Joins(log)
    try:
        while (newest := await cluster.changed(seen)) != seen:
            history.date()
            history.count_flaps()
            changes = cluster.changes(seen)
            if lost := newest - seen - len(changes):
                log.warning(
                    "too many member changes to log; the member list is complete left_out=%d", lost
                )
            seen, lines = newest, 0
            for change in changes:
                level = joins.add() if change.before is State.NONE else _level(change, own)
                if log.isEnabledFor(level):
                    member = cluster.member(change.member)
                    fields = _fields(change, member.addr if member else "", wan=history.wan)
                    log.log(level, "%s %s", _title(change), fields)
                    if (lines := lines + 1) % SLICE == 0:
                        await asyncio.sleep(0)
    finally:
        joins.report()


class _Joins:
    """Counts the new members of one `JOINS_INTERVAL`."""

    def __init__(self, log: logging.Logger) -> None:
        self._log = log
        self._count = 0
        self._timer: asyncio.TimerHandle | None = None

    def add(self) -> int:
        """Count a new member, and return the level of its line."""
        if not self._count:
            self._timer = asyncio.get_running_loop().call_later(JOINS_INTERVAL, self.report)
        self._count += 1
        return logging.INFO if self._count <= MAX_JOINS else logging.DEBUG

    def report(self) -> None:
        """End the interval, and log how many members got no line at INFO."""
        if self._timer is not None:
            self._timer.cancel()
        if self._count > MAX_JOINS:
            self._log.info("more members joined members=%d", self._count - MAX_JOINS)
        self._count = 0


def _title(change: Change) -> str:
    if change.is_old_failure:
        return "OldFailure"
    returned = change.before in {State.LEFT, State.FAILED} and change.after is State.ALIVE
    return "MemberJoined" if returned or change.before is State.NONE else _TITLES[change.after]


def _level(change: Change, own: str) -> int:
    """Keep the suspicions of others at DEBUG, or each would cost a line on every member."""
    minor = _title(change) in {"MemberSuspected", "MemberRefuted", "MemberLeaving"}
    ours = own in (change.member, *change.accusers[:1])
    return logging.DEBUG if minor and not ours and not change.mistakes else logging.INFO


def _fields(change: Change, address: str, *, wan: bool) -> str:
    story, probe = tell(change, wan=wan), change.probe
    fields = {
        "member": change.member,
        "address": address,
        "accusers": ",".join(change.accusers),
        "tcp": probe and probe.tcp,
        "relays": probe and len(probe.relays),
        "nacks": probe and len(probe.nacks),
        "seconds": change.before is State.SUSPECT and round(change.lasted, 3),
        "score": change.score,
        "stalled": round(change.stalled, 1),
        "why": story.text,
        "next": story.next,
    }
    return " ".join(f"{key}={Value(value)}" for key, value in fields.items() if value)
