"""The condition that a member is shown as failed or left everywhere (L1, L5 and L9).

With a short ``reconnect_timeout`` or ``tombstone_timeout``, some nodes reap a member before others
have heard of its end. A node that has reaped it in time therefore counts as showing its last status.
One that has dropped it early, or has never listed it, does not.
"""

from functools import partial
lazy from collections.abc import Iterable

from gossip.events import MemberStatus
from simulations.world.hooks import call_before, named
lazy from gossip.serf.status.members import SerfMember
lazy from simulations.world.host import Host

__all__ = ["Departure"]


class Departure:
    """Follows one member at the other nodes. Create it before the member dies or leaves."""

    def __init__(self, name: str, hosts: Iterable[Host]) -> None:
        self._name = name
        self._observers = [host for host in hosts if host.name != name]
        self._expired_as: dict[Host, MemberStatus] = {}
        for host in self._observers:
            call_before(named(host.node.members).erase, partial(self._note_reap, host))

    def listing(self) -> list[Host]:
        """Return the nodes that still list the member."""
        return [host for host in self._observers if self._name in host.statuses()]

    def is_shown(self, status: MemberStatus) -> bool:
        """Whether every node lists the member with this status, or did until its timeout."""
        return all(self._last_status(host) is status for host in self._observers)

    def is_forced_out(self) -> bool:
        """Like `is_shown` for left, but the failure may expire before the force-leave arrives."""
        return all(
            self._last_status(host) is MemberStatus.LEFT or self._has_expired(host)
            for host in self._observers
        )

    def _last_status(self, host: Host) -> MemberStatus | None:
        return host.statuses().get(self._name, self._expired_as.get(host))

    def _has_expired(self, host: Host) -> bool:
        return host in self._expired_as and self._name not in host.statuses()

    def _note_reap(self, host: Host, member: SerfMember, now: float) -> None:
        if member.info.name != self._name:
            return
        config = host.node.config
        timeout = {
            MemberStatus.FAILED: config.reconnect_timeout,
            MemberStatus.LEFT: config.tombstone_timeout,
        }.get(member.status)
        if timeout is not None and now - member.gone_at >= timeout:
            self._expired_as[host] = member.status
        else:
            self._expired_as.pop(host, None)
