# ruff: noqa: D102 - `Checker` documents the hooks
"""Checkers for Lamport clocks (S8 and S9)."""

from collections import defaultdict, deque

from gossip.driver.snapshot_file import FLUSH_INTERVAL
from gossip.events import UserEvent
from gossip.serf.lamport import HIGHEST_TRUSTED
from gossip.serf.snapshot import CLOCK_GAP
from simulations.world.watch import Checker
lazy from gossip.events import Event
lazy from simulations.world.host import Host
lazy from simulations.world.watch import Watch

__all__ = ["LTimes"]

type Times = tuple[int, ...]
"""The member, event and query times."""


class LTimes(Checker):
    """S8 and S9: Lamport clocks never decrease, and never jump further than allowed."""

    invariant = "S8"

    def __init__(self, watch: Watch) -> None:
        super().__init__(watch)
        self._previous: dict[Host, Times] = {}
        self._ended: dict[str, Times] = {}
        self._delivered: dict[Host, int] = defaultdict(int)
        self._unwritten: dict[Host, deque[tuple[float, Times]]] = defaultdict(deque)

    def started(self, host: Host) -> None:
        node = host.node
        clocks = (node.member_clock, node.event_clock, node.query_clock)
        times = tuple(clock.upcoming for clock in clocks)
        kept: tuple[int, ...] = host.resumed or (0, 0, 0)
        if host.disk is not None and host.disk.sound:
            # The restart gap covers unwritten increments, unless the clock was never written.
            ended = self._ended.get(host.name, kept)
            kept = tuple(e if k else 0 for k, e in zip(kept, ended, strict=True))
        if any(now < then <= HIGHEST_TRUSTED for now, then in zip(times, kept, strict=True)):
            self.violated(f"{host.name} restarts at {times}, having been at {kept}", host.name)
        self._previous[host] = self._times(host)

    def stopped(self, host: Host) -> None:
        ended = self._to_be_kept(host)
        self._forget_written(host)
        if unwritten := self._unwritten.pop(host):
            # An unwritten jump may be lost in the crash and exceed the restart gap.
            ended = tuple(
                now if now - then <= CLOCK_GAP else then
                for now, then in zip(ended, unwritten[0][1], strict=True)
            )
        self._ended[host.name] = ended
        self._previous.pop(host, None)
        self._delivered.pop(host, None)

    def told(self, host: Host, event: Event) -> None:
        if isinstance(event, UserEvent) and event.ltime > self._delivered[host]:
            self._moves(host)
            self._delivered[host] = event.ltime

    def drained(self, host: Host) -> None:
        times, previous = self._times(host), self._previous.get(host)
        if previous is None or times == previous:
            return
        self._moves(host)
        self._previous[host] = times
        for now, then in zip(times, previous, strict=True):
            if now < then:
                self.violated(f"a clock of {host.name} went from {then} to {now}", host.name)

    def witnessed(self, host: Host, before: int, after: int) -> None:
        jump = host.node.config.max_ltime_jump
        if after - before > jump + 1 or after >= 2**63 + 1:
            text = f"one message took a clock of {host.name} from {before} to {after}"
            self.watch.violated("S9", text, host.name)

    def _moves(self, host: Host) -> None:
        """Record the clock values just before they change."""
        self._unwritten[host].append((self.watch.world.now, self._to_be_kept(host)))
        self._forget_written(host)

    def _forget_written(self, host: Host) -> None:
        unwritten = self._unwritten[host]
        while unwritten and unwritten[0][0] < self.watch.world.now - FLUSH_INTERVAL:
            unwritten.popleft()

    def _to_be_kept(self, host: Host) -> Times:
        """Return the times to persist. Undelivered events must stay acceptable after a restart."""
        member_time, _, query_time = self._previous.get(host, (0, 0, 0))
        return member_time, self._delivered[host], query_time

    @staticmethod
    def _times(host: Host) -> Times:
        node = host.node
        return node.member_clock.time, node.event_clock.time, node.query_clock.time
