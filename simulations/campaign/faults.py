"""Run the actions of a `simulations.campaign.plan` in a simulated world."""

from __future__ import annotations

from typing import TYPE_CHECKING

from gossip.errors import ConfigError, GossipError, LimitError
from gossip.wire.keyring import Keyring
from gossip.wire.messages import Dead, Ping
from simulations.campaign.plan import PlanError, select
from simulations.campaign.poison import Poisoner
from simulations.campaign.seeds import SeedName, is_newcomer
from simulations.campaign.strangers import reuse_address
from simulations.world.disk import Disk
from simulations.world.network import Weather

if TYPE_CHECKING:
    from collections.abc import Callable
    from random import Random

    from gossip.swim.members import NodeInfo
    from simulations.campaign.plan import Plan, Step
    from simulations.world.host import Host
    from simulations.world.world import World

__all__ = ["FIRST_KEY", "Faults", "refuse_commands", "stranger_packet"]

FIRST_KEY = b"the first key of"
ROTATION_PAUSE = 5.0
"""Seconds between the install, use and remove phases of a key rotation."""
POISON_PER_SECOND = 10.0


def refuse_commands(plan: Plan) -> None:
    """Raise PlanError if the plan needs real processes."""
    if plan.has_commands:
        raise PlanError(
            "this plan has programs or commands, which cannot run in virtual time: "
            "use `gossip simulate cluster --plan FILE`"
        )


class Faults:
    """Runs a plan on the nodes of one pool. `rng` resolves selectors such as ``random:N``."""

    def __init__(self, world: World, plan: Plan, rng: Random, *, pool: str = "") -> None:
        refuse_commands(plan)
        self.world = world
        self.plan = plan
        self.pool = pool
        self.seed_name = SeedName(world, pool)
        self._rng = rng
        self._plain = set(plan.names[plan.nodes - plan.plain :])
        self._with_handlers = set(plan.names[::2])
        self._key = FIRST_KEY
        self._keys = 0
        self._cuts = 0
        self._heals = 0
        self._steps: dict[str, Callable[[Step], None]] = {
            name.removeprefix("_do_"): getattr(self, name)
            for name in dir(self)
            if name.startswith("_do_")
        }

    # Nodes

    def start_node(self, name: str) -> Host:
        """Start a node of the plan's pool."""
        host = self.world.add(
            name, pool=self.pool, keyring=self._keyring(), disk=Disk(),
            plain=name in self._plain, **self.plan.settings,
        )  # fmt: skip
        self._start_handlers(host)
        return host

    def _start_handlers(self, host: Host) -> None:
        if host.name in self._with_handlers:
            self.world.run_handlers(host)

    def begin(self) -> None:
        """Start and join the plan's nodes, and schedule its steps."""
        self.start_nodes()
        self.book_steps()

    def start_nodes(self) -> None:
        """Start the plan's nodes and have them join."""
        hosts = [self.start_node(name) for name in self.plan.names]
        for host in hosts:
            self.stay_joined(host)

    def book_steps(self) -> None:
        """Schedule the plan's steps relative to now."""
        for number, step in enumerate(self.plan.steps):
            if step.do == "expect":
                self.world.at(self.world.now + step.at, self.expect, number, step)
            else:
                self.world.at(self.world.now + step.at, self.do, step, number)

    def expect(self, number: int, step: Step) -> None:
        """Let subclasses check the expectation with this index. It never changes the history."""

    def stay_joined(self, host: Host) -> None:
        """Have a node join through the pool's seed name, and stay joined while it runs."""
        self.seed_name.retry_join(host)

    def do(self, step: Step, number: int = 0) -> None:
        """Carry out one step now. `number` is its index in the plan."""
        self._number = number
        self.world.covered[f"did_{step.do}"] += 1
        self.world.note("plan", step.nodes, step.to, text=step.do)
        self._steps[step.do](step)

    def heal(self) -> None:
        """End all network and machine faults. Killed nodes are not restarted."""
        world = self.world
        self._heals += 1
        self.seed_name.change(None)
        world.network.mend()
        world.network.weather = Weather()
        for host in world.hosts.values():
            if host.disk is not None:
                host.disk.full = False
            host.loss_in = host.loss_out = host.delay = host.slowness = 0.0
            world.resume(host)

    def _running(self) -> list[Host]:
        return [host for host in self.world.running() if host.pool == self.pool]

    def _chosen(self, selector: str) -> list[Host]:
        hosts = [host for host in self.world.hosts.values() if host.pool == self.pool]
        running = [host.name for host in hosts if host.running]
        dead = [host.name for host in hosts if not host.running]
        return [self.world.hosts[name] for name in select(selector, running, dead, self._rng)]

    def _chosen_running(self, selector: str) -> list[Host]:
        return [host for host in self._chosen(selector) if host.running]

    def _keyring(self) -> Keyring | None:
        return Keyring([self._key]) if self.plan.encrypted else None

    def _later(self, seconds: float, action: Callable[..., object], *args: object) -> None:
        """Schedule the end of a fault. A `heal` in the meantime cancels it."""
        heals = self._heals

        def end() -> None:
            if self._heals == heals:
                action(*args)

        if seconds:
            self.world.at(self.world.now + seconds, end)

    # Processes

    def _do_join(self, step: Step) -> None:
        known = {host.name for host in self._chosen("all")}
        for name in step.names():
            if name not in known:
                self.stay_joined(self.start_node(name))
            elif peers := self._chosen_running(step.to or "random:1"):
                host = self.world.hosts[name]
                self.world.join(host, *peers, ignore_old=is_newcomer(host))

    def _do_leave(self, step: Step) -> None:
        for host in self._chosen_running(step.nodes):
            self.world.leave(host)

    def _do_force_leave(self, step: Step) -> None:
        for host in self._chosen_running(step.nodes):
            for target in self._chosen(step.to):
                self.world.force_leave(host, target.name, prune=step.prune)

    def _do_kill(self, step: Step) -> None:
        for host in self._chosen_running(step.nodes):
            self.world.kill(host, machine=step.machine)

    def _do_restart(self, step: Step) -> None:
        for host in self._chosen(step.nodes):
            ip = self.world.new_address() if step.new_address else None
            new = self.world.restart(
                host, ip=ip, with_memory=step.with_memory, keyring=self._keyring(),
                plain=host.plain, **self.plan.settings,
            )  # fmt: skip
            self._start_handlers(new)
            remembered = step.with_memory and any(new.resumed or ())
            self.world.covered["restarts_with_memory" if remembered else "restarts_without"] += 1
            self.stay_joined(new)

    def _do_reuse_address(self, step: Step) -> None:
        for host in self._chosen(step.nodes):
            keyrings = self._keyring(), self._keyring()
            reuse_address(self.world, host, keyrings, **self.plan.settings)

    def _do_pause(self, step: Step) -> None:
        for host in self._chosen_running(step.nodes):
            self.world.pause(host, step.seconds)

    def _do_slow(self, step: Step) -> None:
        for host in self._chosen_running(step.nodes):
            host.slowness = step.delay
            self._later(step.seconds, setattr, host, "slowness", 0.0)

    def _do_jump(self, step: Step) -> None:
        for host in self._chosen_running(step.nodes):
            self.world.jump(host, step.seconds)

    def _do_disk_full(self, step: Step) -> None:
        for host in self._chosen(step.nodes):
            if (disk := host.disk) is not None:
                disk.full = True
                self._later(step.seconds, setattr, disk, "full", False)  # noqa: FBT003

    def _do_disk_damage(self, step: Step) -> None:
        for host in self._chosen(step.nodes):
            if host.disk is not None:
                host.disk.damage(self._rng)
                self.world.covered["disks_damaged"] += 1

    # Application actions

    def _do_ask(self, step: Step) -> None:
        for host in self._chosen_running(step.nodes):
            self.world.ask(host, step.name, step.payload.encode(), request_ack=True)

    def _do_fire(self, step: Step) -> None:
        for host in self._chosen_running(step.nodes):
            for _ in range(step.count):
                try:
                    self.world.fire(host, step.name, step.payload.encode())
                except LimitError:
                    self.world.covered["events_refused"] += 1

    def _do_deliver(self, step: Step) -> None:
        payload, world = step.payload.encode().ljust(step.size, b"."), self.world
        for host in self._chosen_running(step.nodes):
            for _ in range(step.count):
                try:
                    world.deliver(
                        host, step.name, payload, step.within, handled=step.handled, large=True
                    )
                except GossipError:
                    world.covered["events_refused"] += 1

    def _do_tags(self, step: Step) -> None:
        for host in self._chosen_running(step.nodes):
            try:
                self.world.set_tags(host, step.tags)
            except ConfigError:
                self.world.covered["tags_refused"] += 1

    # The network

    def _do_loss(self, step: Step) -> None:
        if not step.nodes:
            self._weather("loss", step.rate, step.seconds)
            return
        for host in self._chosen_running(step.nodes):
            host.loss_in = step.rate
            self._later(step.seconds, setattr, host, "loss_in", 0.0)

    def _do_duplicate(self, step: Step) -> None:
        self._weather("duplicate", step.rate, step.seconds)

    def _do_reorder(self, step: Step) -> None:
        self.world.network.weather.reorder_delay = step.delay or 0.05
        self._weather("reorder", step.rate, step.seconds)

    def _do_delay(self, step: Step) -> None:
        self._weather("latency", step.delay, step.seconds)
        self._weather("jitter", step.jitter, step.seconds)

    def _weather(self, what: str, value: float, seconds: float) -> None:
        weather = self.world.network.weather
        setattr(weather, what, value)
        self._later(seconds, setattr, weather, what, getattr(Weather(), what))

    def _do_cut(self, step: Step) -> None:
        sources = frozenset(host.name for host in self._chosen(step.nodes))
        targets = frozenset(host.name for host in self._chosen(step.to))
        key = self._next_cut()
        self.world.network.cut(
            key, lambda a, b: a.name in sources and b.name in targets, udp_only=step.udp_only
        )
        self._later(step.seconds, self.world.network.mend, key)

    def _do_partition(self, step: Step) -> None:
        groups = [{host.name for host in self._chosen(step.nodes)}]
        if step.to:
            groups.append({host.name for host in self._chosen(step.to)} - groups[0])
        key = self._next_cut()
        self.world.network.partition(key, groups)
        self._later(step.seconds, self.world.network.mend, key)

    def _do_seed_name(self, step: Step) -> None:
        chosen = [host.address for host in self._chosen(step.nodes)] if step.nodes else []
        dead = [(f"198.18.{n // 250 % 250}.{n % 250 + 1}", 7946) for n in range(step.count)]
        self.seed_name.change([*chosen, *dead])
        self._later(step.seconds, self.seed_name.change, None)

    def _do_heal(self, _step: Step) -> None:
        self.heal()

    def _next_cut(self) -> str:
        self._cuts += 1
        return f"{self.pool}/{self._cuts}"

    # Keys and attacks

    def _do_rotate_key(self, _step: Step) -> None:
        """Install a key everywhere, use it, remove the old one, as an operator does."""
        old = self._key
        self._keys += 1
        new = b"key %012d" % self._keys
        for host in self._running():
            self._ring(host).install(new)
        self.world.at(self.world.now + ROTATION_PAUSE, self._use_key, old, new)

    def _use_key(self, old: bytes, new: bytes) -> None:
        self._key = new
        for host in self._running():
            ring = self._ring(host)
            ring.install(new)  # for nodes started since the install phase
            ring.install(old)
            ring.use(new)
        self.world.at(self.world.now + ROTATION_PAUSE, self._remove_key, old)

    def _remove_key(self, old: bytes) -> None:
        for host in self._running():
            ring = self._ring(host)
            if ring.primary != old:
                ring.remove(old)
        self.world.covered["keys_rotated"] += 1

    def keys(self) -> list[bytes]:
        """Every key that the pool has had."""
        if not self.plan.encrypted:
            return []
        return [FIRST_KEY, *(b"key %012d" % n for n in range(1, self._keys + 1))]

    @staticmethod
    def _ring(host: Host) -> Keyring:
        assert host.node.keyring is not None  # noqa: S101 - the plan is encrypted
        return host.node.keyring

    def _do_plaintext(self, step: Step) -> None:
        """Inject unencrypted pings and dead messages from a non-member."""
        for host in self._chosen_running(step.nodes):
            own: NodeInfo = host.node.membership.own.info
            others = [h for h in self._running() if h is not host] or [host]
            for _ in range(step.count):
                victim = self._rng.choice(others)
                self.world.covered["plaintext_injected"] += 1
                self.world.inject(host, stranger_packet(victim.name, own.name, self._rng))
                if not host.running:
                    break

    def _do_poison(self, step: Step) -> None:
        for host in self._chosen_running(step.nodes):
            rate = POISON_PER_SECOND * (step.rate or 1.0)
            until = self.world.now + (step.seconds or self.plan.seconds)
            Poisoner(self.world, host, self._rng, rate, until).start()


def stranger_packet(victim: str, reader: str, rng: Random) -> bytes:
    """Return an unencrypted packet for `reader`: a ping, or a dead message about `victim`."""
    message: Dead | Ping = Dead(1 + rng.randrange(5), victim, reader)
    if rng.random() < 0.5:
        message = Ping(rng.getrandbits(32), reader)
    return message.encode()
