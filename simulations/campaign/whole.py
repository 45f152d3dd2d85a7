"""L12: once the faults have ended, a pool becomes whole through its seeds.

Whole means that no part of the pool is cut off from the rest. L8 checks that every view follows.
"""

from gossip.events import MemberStatus
from gossip.serf.state import Lifecycle
lazy from simulations.world.host import Host
lazy from simulations.world.watch import Watch

__all__ = ["BecomesWhole"]

LONE_WITHIN = 10.0
"""Seconds until a lone member has found another."""
GROUPS_WITHIN = 90.0
"""Seconds until all groups have met."""
LOOK_EVERY = 0.5
_PRESENT = (MemberStatus.ALIVE, MemberStatus.LEAVING)
"""A running member can be listed as leaving for a while; see `gossip.serf.status.rules.answered`."""


class BecomesWhole:
    """Follows one pool from now until it is whole, and then notes the seconds in `times`."""

    def __init__(self, watch: Watch, pool: str, times: dict[str, float]) -> None:
        self._watch = watch
        self._world = watch.world
        self._pool = pool
        self._times = times
        self._began = self._world.now
        self._lone_since: dict[Host, float] = {}
        self._check_whole()

    def _check_whole(self) -> None:
        now = self._world.now
        hosts = [
            host
            for host in self._world.running()
            if host.pool == self._pool and host.node.state.lifecycle is Lifecycle.ALIVE
        ]
        if not (apart := _cut_off(hosts)):
            self._times["L12"] = now - self._began
            return
        self._lone_since = {
            host: self._lone_since.get(host, now)
            for host in hosts
            if sum(host.node.members.counts[status] for status in _PRESENT) <= 1
            and not _is_refused(host, hosts)
            and not _have_all_moved(host, hosts)
        }
        if late := [h.name for h, since in self._lone_since.items() if now - since > LONE_WITHIN]:
            self._watch.violated("L12", f"{late[0]} is alone after {LONE_WITHIN:g} s", late[0])
        elif now - self._began > GROUPS_WITHIN:
            text = f"{apart[0]} is cut off from {hosts[0].name} after {GROUPS_WITHIN:g} s"
            self._watch.violated("L12", text, apart[0], hosts[0].name)
        else:
            self._world.at(now + LOOK_EVERY, self._check_whole)


def _cut_off(hosts: list[Host]) -> list[str]:
    """Return the nodes that no chain of mutually alive members links to the first one."""
    linked, apart = hosts[:1], hosts[1:]
    for host in linked:  # the list grows during the loop
        linked += [other for other in apart if _sees(host, other) and _sees(other, host)]
        apart = [other for other in apart if other not in linked]
    return [host.name for host in apart]


def _sees(host: Host, other: Host) -> bool:
    member = host.node.members.get(other.name)
    return member is not None and member.status in _PRESENT and member.info.address == other.address


def _is_refused(host: Host, hosts: list[Host]) -> bool:
    """Whether a node has moved, and its name is still held at the old address."""
    return any(
        (member := other.node.members.get(host.name)) is not None
        and member.status is MemberStatus.ALIVE
        and member.info.address != host.address
        for other in hosts
    )


def _have_all_moved(host: Host, hosts: list[Host]) -> bool:
    """Whether every peer has a new address, while either side still holds the name at the old one."""
    return all(
        _holds_old_address(host, other) or _holds_old_address(other, host)
        for other in hosts
        if other is not host
    )


def _holds_old_address(host: Host, moved: Host) -> bool:
    member = host.node.members.get(moved.name)
    if member is None or member.status not in (MemberStatus.ALIVE, MemberStatus.FAILED):
        return False
    return member.info.address != moved.address
