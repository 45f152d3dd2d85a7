"""Simulated pools whose members store their events, and what their logs hold."""

from typing import Any

from gossip.events import EventsMissed, UserEvent
from simulations.campaign.seeds import is_newcomer
from simulations.world.disk import Disk
from tests.support.pools import Host, Pool

__all__ = ["EventPool", "missed", "numbers", "payloads"]


class EventPool(Pool):
    """Members with disks, which join as `gossip.Cluster` does."""

    def members(self, count: int, *, plain: int = 0) -> list[Host]:
        """Start a pool whose last `plain` members lack the protocol, and let it calm down."""
        hosts = [self.add(f"node-{n}", disk=Disk(), plain=n >= count - plain) for n in range(count)]
        for host in hosts[1:]:
            self.join(host, hosts[0])
        self.run(4)
        return hosts

    def join(self, host: Host, *others: Host, **options: Any) -> list[Any]:
        return super().join(host, *others, **({"ignore_old": is_newcomer(host)} | options))

    def bring_back(self, host: Host, through: Host, **options: Any) -> Host:
        """Restart a member with its disk, and have it join."""
        new = self.restart(host, with_memory=True, **options)
        self.join(new, through)
        return new

    def newcomer(self, name: str, through: Host, **options: Any) -> Host:
        host = self.add(name, disk=Disk())
        self.join(host, through, **options)
        return host

    def pass_days(self, days: int) -> None:
        """Let gossip end, and age the running members. A stopped one returns with a stale clock."""
        self.run(3)
        for _ in range(days):
            for host in self.running():
                self.jump(host, 24 * 3600.0)
            self.run(1)

    def burst(self, host: Host, count: int, *, first: int = 0, padding: int = 0) -> None:
        """Fire numbered events as fast as the member allows. Their name is the sender's."""
        for number in range(first, first + count):
            while pause := host.node.event_pause(self.time_of(host)):
                self.run(pause)
            self.fire(host, host.name, (b"%d" % number).ljust(padding))

    def isolate(self, *hosts: Host) -> None:
        self.network.partition("cut", [[host.name for host in hosts]])

    def heal(self) -> None:
        self.network.mend()

    def wait_for(self, count: int, *hosts: Host, within: float = 5.0) -> float:
        """Run until these members have delivered this many events."""
        return self.run_until(
            lambda: all(len(host.told(UserEvent)) >= count for host in hosts), within, every=0.1
        )

    def total(self, counter: str) -> int:
        return sum(host.node.stats[counter] for host in self.running())


def payloads(host: Host) -> list[bytes]:
    return [event.payload for event in host.told(UserEvent)]


def numbers(host: Host, sender: Host) -> list[int]:
    """The numbers of a sender's bursts, as this process delivered them."""
    return [int(event.payload) for event in host.told(UserEvent) if event.name == sender.name]


def missed(host: Host) -> list[tuple[str, int, int]]:
    return [(notice.origin, notice.first, notice.last) for notice in host.told(EventsMissed)]
