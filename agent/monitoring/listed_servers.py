"""Says what became of this datacenter's servers while none leads, and what to do about it.

The overview, the history and the notifications share these words, and the commands print the
overview's. They never advise a new server: it would begin with an empty catalog, and its writes
would be lost when the real one returns.
"""

import time
from datetime import UTC, datetime
from enum import Enum
from typing import NamedTuple
lazy from collections.abc import Callable, Iterable, Sequence

from agent.model.tags import is_elected
from agent.pools.phrases import MAX_NAMES, some_names
from agent.pools.servers import server_of
from gossip.events import MemberStatus
from gossip.serf.tags import UNHEARD, promise_in
lazy from agent.pools.pool import Pool
lazy from agent.pools.servers import Servers
lazy from gossip.events import Member

__all__ = [
    "ListedServer",
    "Standing",
    "due_at_of",
    "leaderless_texts",
    "listed_servers",
    "redacted",
]

NEAR = 12 * 3600.0
"""Seconds from now within which a time of day needs no date."""
_STILL_WORKS = "Gossip and events still work. The checks of other nodes are unknown."
_NONE_LISTED = (
    "Start the former server with its data directory: a new one would have an empty catalog. "
    "If the pool is to stay without a server, restart this agent."
)
_HIDDEN_IS_DOWN = "A server that this token may not read is down: start it, or wait for its return."


class Standing(Enum):
    """What became of a server, and the step for it. Those that need an operator come first."""

    FAILED = ("has failed", "start it")
    LATE = ("was expected back by {due}", "start it")
    EXPECTED = ("is expected back by {due}", "wait for it")
    LEFT = ("has left", "start it again")
    RUNNING = ("runs", "read its log")


class ListedServer(NamedTuple):
    """One server. Its `name` is empty for a reader who may not see it."""

    name: str
    standing: Standing
    due: str = ""
    is_in_maintenance: bool = False
    uses_etcd: bool = False
    reason: str = ""
    """That of its maintenance, if it is known."""

    @property
    def situation(self) -> str:
        """For example, "east-1 is expected back by 15:32 UTC"."""
        predicate: str = self.standing.value[0]
        return f"{self.name} {predicate.format(due=self.due)}"


def listed_servers(lan: Pool, servers: Servers) -> tuple[ListedServer, ...]:
    """Return the servers of our datacenter in any status, in the order of `Standing`."""
    # A server that left before this agent started is no member, but may be expected.
    departed = (one.member for one in lan.cluster.internals.departures())
    awaited = (one for one in departed if server_of(one) and _is_announced(lan, one.name))
    found = (_listed(lan, member) for member in (*servers.without_former_names(), *awaited))
    return tuple(sorted(found, key=lambda one: (list(Standing).index(one.standing), one.name)))


def due_at_of(lan: Pool, name: str) -> float:
    """Return when a server is due: as its stop announced and the member list shows, or its hold."""
    expected = lan.absences.expected().get(name)
    if expected and expected.key != UNHEARD and not lan.absences.is_retired(name):
        return expected.due_at
    return lan.absences.announced_until(name)


def redacted(
    servers: Iterable[ListedServer], shows: Callable[[str], bool]
) -> tuple[ListedServer, ...]:
    """Remove the names that a reader may not see."""
    return tuple(one if shows(one.name) else one._replace(name="") for one in servers)


def leaderless_texts(
    datacenter: str, servers: Sequence[ListedServer], *, is_cut_off: bool = False
) -> tuple[str, str, str]:
    """Return the headline, the reason and the next step for a missing leader.

    The step stands alone. An agent that `is_cut_off` cannot know whether the others have a leader.
    """
    running = [one for one in servers if one.standing is Standing.RUNNING]
    absent = [one for one in servers if one.standing is not Standing.RUNNING]
    if is_cut_off:
        return (
            f"This agent reaches no leader of {datacenter}",
            "It is cut off, so catalog and keys are down here. The rest of the pool may have them.",
            f"Check the network from this agent to {_named(absent or running)}.",
        )
    cause = "Servers are alive, but none of them leads." if running else "No server is alive."
    if held := [one for one in absent if one.is_in_maintenance and one.name]:
        cause += f" {_maintenance_of(held)}."
    steps = _steps_for_absent(absent)
    if running:
        steps += _steps_for_running(running, absent)
    elif not absent:
        steps.append(_NONE_LISTED)
    elif all(one.standing is Standing.LEFT for one in absent):
        steps.append(
            "If the pool is to stay without a server, remove it with `gossip force-leave -prune`, "
            "and restart this agent."
        )
    headline = f"{datacenter} has no leader: catalog and keys are down"
    return headline, f"{cause} {_STILL_WORKS}", " ".join(steps)


def _maintenance_of(held: list[ListedServer]) -> str:
    text = f"{_named(held)} {'are' if held[1:] else 'is'} in maintenance mode"
    reasons = dict.fromkeys(one.reason.rstrip(".") for one in held[:MAX_NAMES] if one.reason)
    return f"{text}: {'; '.join(reasons)}" if reasons else text


def _steps_for_absent(absent: list[ListedServer]) -> list[str]:
    named = [one for one in absent if one.name]
    if absent and not named:
        return [_HIDDEN_IS_DOWN]
    return [f"The server {one.situation}: {one.standing.value[1]}." for one in named[:MAX_NAMES]]


def _steps_for_running(running: list[ListedServer], absent: list[ListedServer]) -> list[str]:
    steps = [f"Read the log of {_named(running)}."]
    if any(one.uses_etcd for one in running):
        steps.append("A server leads only while it reaches etcd.")
    elif not absent:  # otherwise the absent one may have the catalog
        steps.append(
            "Without etcd, the server that has the catalog must run with -bootstrap. "
            "Consul's servers need a majority."
        )
    elif any(one.standing in {Standing.FAILED, Standing.LATE} for one in absent):
        steps.append("If the last leader is gone for good, force-leave it.")
    return steps


def _named(servers: list[ListedServer]) -> str:
    return some_names([one.name for one in servers if one.name]) or "each server"


def _is_announced(lan: Pool, name: str) -> bool:
    absences = lan.absences
    return name in absences.expected() or absences.announced_until(name) > time.monotonic()


def _listed(lan: Pool, member: Member) -> ListedServer:
    name, now = member.name, time.monotonic()
    if member.status is MemberStatus.ALIVE:
        return ListedServer(name, Standing.RUNNING, uses_etcd=is_elected(member))
    is_held = lan.absences.held_until(name) > now
    if (due_at := due_at_of(lan, name)) > now:
        return ListedServer(name, Standing.EXPECTED, _clock_time(due_at - now), is_held)
    if member.status is MemberStatus.LEAVING and (promise := promise_in(member.tags)):
        return ListedServer(name, Standing.EXPECTED, _clock_time(promise[0]))
    if (expected := lan.absences.expected().get(name)) and expected.key != UNHEARD:
        return ListedServer(name, Standing.LATE, _clock_time(expected.due_at - now), is_held)
    has_failed = member.status is MemberStatus.FAILED
    return ListedServer(name, Standing.FAILED if has_failed else Standing.LEFT)


def _clock_time(from_now: float) -> str:
    moment = datetime.fromtimestamp(round(time.time() + from_now), UTC)
    return f"{moment:%H:%M} UTC" if abs(from_now) < NEAR else f"{moment:%Y-%m-%d %H:%M} UTC"
