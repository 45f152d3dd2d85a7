"""Plays one history on the real core, with disks and seeds, and has `Truth` judge the outcome."""

from collections import Counter
from typing import NamedTuple

from gossip.events import EventsMissed, UserEvent
from simulations.campaign.seeds import SeedName
from simulations.world.disk import Disk
from simulations.world.world import World
from tests.gossip.histories.truth import FOUNDERS, LATE_NEWCOMERS, STARTS, Excuse, Truth

QUICK, SLOW = 2, 50
"""Seconds between steps, from the moment when those that can reach each other have met."""
LATENESS = 3
"""Seconds after the start of two newcomers at which their network reaches the pool."""
CALM = 50
"""Seconds from the last step to the first verdict. Each member exchanges its state, and stops waiting
for former peers, either of which could spoil a right list."""
PATIENCE = 300
"""Most seconds for members to meet, and for a wrong outcome to become right."""


class Setting(NamedTuple):
    pace: int = QUICK
    has_past: bool = False
    """Each founder has fired before the first step."""
    seed: int = 1


def play(history, setting):
    """Play steps such as ``["leave a", "force b a"]``. Return the violations and the excuses."""
    return Pool(setting).finish(history)


class Pool:
    def __init__(self, setting):
        self.pace = setting.pace
        self.truth = Truth(is_slow=setting.pace == SLOW)
        self.world = World(setting.seed, coordinates=False)  # they only cost time here
        # The processes that have used each member's present disk.
        self.lives = {name: [self.world.add(name, disk=Disk())] for name in FOUNDERS}
        self.fired = {}  # the series and number of each event, by its fact
        self.seeds = SeedName(self.world, "")
        self.seeds.change([host.address for host in self.world.running()])
        for host in self.world.running():
            self.seeds.retry_join(host)
        self.world.run(5)
        if setting.has_past:
            self.fire()

    def do(self, verb, name=None, target=None):
        if verb == "late":
            self.start_with_late_network()
        else:
            self.act(verb, name, target)
        if verb in STARTS:
            self.seeds.retry_join(self.world.hosts[name])
        self.truth.do(verb, name, target)
        self.wait_while(self.has_strangers)
        self.world.run(self.pace - QUICK)
        self.fire()

    def act(self, verb, name, target):
        world = self.world
        host = world.hosts.get(name)
        match verb:
            case "leave":
                world.leave(host)
                world.run_until(lambda: not host.running, PATIENCE)
            case "crash":
                world.kill(host)
            case "restart" | "return":
                self.lives[name].append(world.restart(host, with_memory=True))
            case "wipe":
                self.lives[name] = [world.restart(host)]
            case "new":
                self.lives[name] = [world.add(name, disk=Disk())]
            case "force" | "prune":
                world.force_leave(host, target, prune=verb == "prune")
            case "cut":
                world.network.partition("cut", [[name]])
            case "pause":
                world.pause(host, 1e6)
            case "heal":
                world.network.mend()
                world.resume(world.hosts[self.truth.apart])
            case _:
                raise ValueError(f"{verb!r} is no step")

    def start_with_late_network(self):
        world = self.world
        world.network.partition("late", [list(LATE_NEWCOMERS)])
        self.lives |= {name: [world.add(name, disk=Disk())] for name in LATE_NEWCOMERS}
        self.seeds.change([host.address for host in world.hosts.values()])
        for name in LATE_NEWCOMERS:
            self.seeds.retry_join(world.hosts[name])
        world.run(LATENESS)
        world.network.mend("late")

    def finish(self, steps):
        """Play the remaining steps, heal, and return the violations and the excuses."""
        for step in steps:
            self.do(*step.split())
        if self.truth.apart:
            self.do("heal")
        self.world.run(CALM - self.pace)
        self.wait_while(self.violations)
        return self.violations(), {one for one in self.verdicts() if isinstance(one, Excuse)}

    def fire(self):
        """Every member that can fires after every step, so that events need no steps of their own."""
        for name in sorted(self.truth.running - {self.truth.paused}):
            host = self.world.hosts[name]
            fact = self.truth.fire(name)
            self.world.fire(host, "note", repr(fact).encode(), coalesce=False)
            self.fired[fact] = host.node.user_events.ordering.last_fired
        self.world.run(QUICK)

    def wait_while(self, condition):
        deadline = self.world.now + PATIENCE
        while condition() and self.world.now < deadline:
            self.world.run(1)

    def listed(self, observer, member):
        status = self.world.hosts[observer].statuses().get(member)
        return status.name.lower() if status else "unlisted"

    def has_strangers(self):
        pairs = ((name, other) for name in self.truth.running for other in self.truth.side(name))
        return any(self.listed(name, other) != "alive" for name, other in pairs)

    def violations(self):
        return [verdict for verdict in self.verdicts() if isinstance(verdict, str)]

    def verdicts(self):
        observers = sorted(self.truth.running)
        for member in self.lives:
            statuses = [self.listed(observer, member) for observer in observers]
            for observer, status in zip(observers, statuses, strict=True):
                yield self.truth.judge_status(observer, member, status)
            if 0 < statuses.count("failed") < len(statuses):  # no excuse covers that
                yield f"only some list {member} as failed"
        for observer in observers:
            yield from self.verdicts_on_events(observer)

    def verdicts_on_events(self, name):
        events = [event for host in self.lives[name] for event in host.told(UserEvent)]
        notices = [notice for host in self.lives[name] for notice in host.told(EventsMissed)]
        deliveries = Counter(event.payload.decode() for event in events)
        reported = {(one.run, seq) for one in notices for seq in range(one.first, one.last + 1)}
        for fact, number in self.fired.items():
            count = deliveries[repr(fact)]
            yield self.truth.judge_event(name, fact, count, is_reported=number in reported)
        heads = Counter()
        for event in events:
            if event.seq is None or event.seq <= heads[event.run]:
                yield f"{name} got {event.payload.decode()} out of order, or without its number"
            heads[event.run] = event.seq
