"""One random partition and its repair in virtual time, with every failure that was announced."""

from dataclasses import dataclass, field
from random import Random

from gossip.events import MemberFailed, MemberStatus
from simulations.world.network import Weather
from simulations.world.world import World


@dataclass
class Outcome:
    """Announced failures of running members: seconds since the repair, observer and member."""

    same_side: list[tuple[float, str, str]] = field(default_factory=list)
    across_after_repair: list[tuple[float, str, str]] = field(default_factory=list)
    settled_after: float = 0.0


class _World(World):
    """Notes the time, the observer and the member of each announced failure."""

    def __init__(self, seed: int) -> None:
        super().__init__(
            seed, weather=Weather(latency=0.0005, jitter=0.002), compress=False, coordinates=False
        )
        self.failures: list[tuple[float, str, str]] = []

    def _told(self, host, events) -> None:
        failed = [event.member.name for event in events if isinstance(event, MemberFailed)]
        self.failures += [(self.now, host.name, name) for name in failed]


def cut_and_repair(seed: int, *, loss: float = 0.0) -> Outcome:
    """Cut up to half of 5 to 50 members off. With every third seed, a member dies meanwhile.

    Raises unless all end up listing the running members as alive and the dead one as failed.
    """
    dice = Random(seed)
    world = _World(seed)
    size = round(5 * 10 ** (dice.random() ** 3))  # small pools are more common, and cheaper
    hosts = [world.add(f"m{index}") for index in range(size)]
    truth = {host.name: MemberStatus.ALIVE for host in hosts}

    def settled() -> bool:
        return all(host.statuses() == truth for host in world.running())

    for host in hosts[1:]:
        world.join(host, hosts[0])
    world.run_until(settled, 60, every=0.5)
    world.network.weather.loss = loss
    away = dice.sample(
        list(truth), dice.choice([1, *dice.choices(range(2, len(hosts) // 2 + 1), k=2)])
    )
    world.network.partition("cut", [away, [name for name in truth if name not in away]])
    repair_at = world.now + dice.uniform(5, dice.choice([25, 70]))
    if seed % 3 == 0:
        world.run_to(dice.uniform(world.now, repair_at))
        victim = dice.choice(hosts)
        world.kill(victim, machine=dice.random() < 0.5)
        truth[victim.name] = MemberStatus.FAILED
    world.run_to(repair_at)
    world.network.mend()
    world.run_until(settled, 300, every=0.5)
    outcome = Outcome(settled_after=world.now - repair_at)
    world.run(5)
    world.run_until(
        lambda: not any(h.node.membership.suspicions for h in world.running()), 120, every=0.5
    )

    for at, observer, member in world.failures:
        if truth[member] is MemberStatus.ALIVE:
            failure = (at - repair_at, observer, member)
            if (observer in away) == (member in away):
                outcome.same_side.append(failure)
            elif at > repair_at:
                outcome.across_after_repair.append(failure)
    return outcome
