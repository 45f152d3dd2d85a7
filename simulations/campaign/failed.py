"""L15 and L16: our members list the same members as failed, and a removed one stays removed.

Agreement alone would also hold if everybody forgot a failure, or if everybody took one back. So one
more member is killed, and followed through a restart, a join, and a force-leave during an absence.
"""

from functools import partial
from math import inf
lazy from collections.abc import Callable
lazy from random import Random

from gossip.events import MemberFailed, MemberStatus, OldFailure
from simulations.campaign.checkers.departure import Departure
from simulations.plans.plan import Step
lazy from simulations.campaign.bounds import Bounds
lazy from simulations.campaign.faults import Faults
lazy from simulations.world.host import Host
lazy from simulations.world.watch import Watch

type Reach = Callable[[str, float, Callable[[], bool], str], bool]

__all__ = ["FailedMembers"]

NEWCOMER = "after-the-failure"
WRITE_TIME = 2.0
"""Seconds by which a change is in the snapshot, also after a full disk."""


class FailedMembers:
    """The checks of one calm pool. `reach` waits for a condition, or reports a violation."""

    def __init__(
        self, watch: Watch, faults: Faults, bounds: Bounds, reach: Reach, rng: Random
    ) -> None:
        self._watch = watch
        self._world = faults.world
        self._faults = faults
        self._bounds = bounds
        self._reach = reach
        self._rng = rng
        self._kept_until = inf
        """No node may reap the followed member before this time."""

    def agree(self) -> None:
        """Check that the failures of the chaos phase are the same everywhere."""

        def same() -> bool:
            return len({_failed(host) for host in self._ours()}) <= 1

        self._reach("L15", self._bounds.converge, same, "members list different members as failed")

    def follow(self) -> None:
        """Follow one failure, if there are enough members, and until it may be reaped."""
        if len(hosts := self._ours()) < 3 or self._bounds.reap < 6 * self._bounds.converge:
            return
        victim, restarted, away = (host.name for host in self._rng.sample(hosts, 3))
        departure = Departure(victim, hosts)
        self._kept_until = self._world.now + hosts[0].node.config.reconnect_timeout
        self._world.kill(self._world.hosts[victim])
        is_shown = partial(departure.is_shown, MemberStatus.FAILED)
        if not self._reach(
            "L1", self._bounds.converge, is_shown, f"not all list {victim} as failed"
        ):
            return
        if not self._may_be_reaped() and self._restart_and_join(victim, restarted):
            self._remove(victim, away)

    def _may_be_reaped(self) -> bool:
        return self._world.now > self._kept_until

    def _restart_and_join(self, victim: str, name: str) -> bool:
        world, host = self._world, self._world.hosts[name]
        world.run(WRITE_TIME)
        if is_graceful := self._rng.random() < 0.5:
            world.leave(host)
            world.run_until(lambda: not host.running, self._bounds.spread, every=0.1)
        self._faults.do(Step(at=0, do="restart", nodes=name, with_memory=True))
        self._faults.do(Step(at=0, do="join", nodes=NEWCOMER))
        world.covered[
            "left_and_returned_after_failure" if is_graceful else "killed_after_failure"
        ] += 1
        world.covered["joined_after_failure"] += 1
        if not self._is_listed(victim):
            return False
        for late in (world.hosts[name], world.hosts[NEWCOMER]):
            if any(event.member.name == victim for event in late.told(MemberFailed)):
                self._watch.violated("L15", f"{late.name} reports {victim} again", late.name)
        return not self._watch.violations

    def _remove(self, victim: str, name: str) -> None:
        world, prune = self._world, self._rng.random() < 0.5
        world.run(WRITE_TIME)
        world.kill(world.hosts[name])
        others = self._ours()
        world.force_leave(self._rng.choice(others), victim, prune=prune)
        world.covered["pruned_during_absence" if prune else "forced_during_absence"] += 1

        def removed() -> bool:
            return not any(victim in _failed(host) for host in self._ours())

        limit = self._bounds.converge
        if not self._reach("L16", limit, removed, f"{victim} was removed and is still failed"):
            return
        seen = {host: len(host.told(OldFailure)) for host in others}
        self._faults.do(Step(at=0, do="restart", nodes=name, with_memory=True))
        if self._reach("L16", limit, removed, f"{name} has brought {victim} back"):
            world.run(self._bounds.spread / 2)
        for host, count in seen.items():
            if any(event.member.name == victim for event in host.told(OldFailure)[count:]):
                self._watch.violated("L16", f"{victim} is back at {host.name}", host.name)

    def _is_listed(self, name: str) -> bool:
        """Wait until all list a member as failed. False after a violation, or if it is too late."""

        def is_decided() -> bool:
            return self._may_be_reaped() or all(name in _failed(host) for host in self._ours())

        text = f"not all list {name} as failed"
        reached = self._reach("L15", self._bounds.converge, is_decided, text)
        return reached and not self._may_be_reaped()

    def _ours(self) -> list[Host]:
        running = (host for host in self._world.running() if host.pool == self._faults.pool)
        return [host for host in running if not host.plain]


def _failed(host: Host) -> frozenset[str]:
    return frozenset(host.node.members.names(MemberStatus.FAILED))
