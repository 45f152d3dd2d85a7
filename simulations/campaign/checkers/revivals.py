# ruff: noqa: D102 - `Checker` defines and documents the hooks
"""The checker for members that old news brings back (S24)."""

from collections import defaultdict
from math import inf

from gossip.events import MemberStatus
from simulations.world.watch import Checker
lazy from gossip.serf.status.members import SerfMember
lazy from simulations.world.host import Host
lazy from simulations.world.watch import Transition, Watch

__all__ = ["NoRevival"]

GOSSIP_TIME = 15.0
"""Seconds for which the gossip of a member that checks nothing is excused."""
_ENDED = {MemberStatus.FAILED, MemberStatus.LEFT}
_PRESENT = {MemberStatus.ALIVE, MemberStatus.LEAVING}


class NoRevival(Checker):
    """S24: nobody lists a member as alive again, unless a process of it ran after that end.

    A process counts until it is killed or says its farewell. The manual's exceptions are excused:

    * The observer acts like Serf, merges its first state, or has had the time to forget the end.
    * Such a member, or one that never knew of the end, has just listed it, and passes that on. After
      its first state, a restarted member that knew of the end does not.
    * The process's last news can still be under way, because no record of it has been reaped yet.
    """

    invariant = "S24"
    honest = True

    def __init__(self, watch: Watch) -> None:
        super().__init__(watch)
        self._ran_until: dict[str, float] = {}
        self._ends: dict[Host, dict[str, float]] = defaultdict(dict)  # as each observer saw them
        self._excused_until: dict[str, float] = defaultdict(lambda: -inf)

    def started(self, host: Host) -> None:
        self._ran_until[host.name] = inf

    def stopped(self, host: Host) -> None:
        self._ends.pop(host, None)
        self._note_end(host)

    def changed(self, change: Transition) -> None:
        host = change.observer
        if change.subject == host.name and host.node.membership.leaving:
            self._note_end(host)

    def _note_end(self, host: Host) -> None:
        if self.world.hosts.get(host.name) is host:
            self._ran_until[host.name] = min(self._ran_until[host.name], self.world.now)

    def status_changed(
        self, host: Host, member: SerfMember, before: MemberStatus, after: MemberStatus
    ) -> None:
        name, now = member.info.name, self.world.now
        if after in _ENDED:
            self._ends[host].setdefault(name, now)
        if after not in _PRESENT or before in _PRESENT:
            return
        ended_at, ran_until = self._ends[host].pop(name, None), self._ran_until.get(name, inf)
        if ran_until == inf:
            return
        if ended_at is None or ended_at <= ran_until or self._checks_nothing(host, ran_until):
            self._excused_until[name] = now + GOSSIP_TIME
        elif host.node.membership.state_exchange.has_met and now > self._excused_until[name]:
            text = f"{host.name} revives {name}, which ended {now - ran_until:.1f} s ago"
            self.violated(text, host.name, name)

    def _checks_nothing(self, host: Host, ran_until: float) -> bool:
        config = host.node.config
        kept_for = min(config.reconnect_timeout, config.tombstone_timeout)
        is_checked = config.gossip_to_the_dead_time < self.world.now - ran_until <= kept_for
        return host.plain or not is_checked
