"""Run a plan in virtual time and produce a `Record` comparable to that of a real run."""

from __future__ import annotations

import json
import random
from itertools import count
from math import inf
from typing import TYPE_CHECKING, Any

from gossip.errors import LimitError
from gossip.events import EventsMissed, UserEvent
from simulations.campaign.faults import Faults
from simulations.cluster.experiment import JOIN_WITHIN, SETTLE_WITHIN
from simulations.cluster.results.cases import has_failed
from simulations.cluster.results.record import Record
from simulations.cluster.virtual_claims import VirtualClaims
from simulations.local.agent import ALIVE
from simulations.world.network import Weather
from simulations.world.world import NotReachedError, World

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from simulations.plans.plan import Plan, Step
    from simulations.world.host import Host

__all__ = ["run_virtual"]

_COUNTERS = {
    "loss": "packets_lost", "cut": "packets_cut", "partition": "packets_cut",
    "delay": "packets_delayed", "duplicate": "packets_duplicated", "reorder": "packets_reordered",
}  # fmt: skip
"""What the world counts under each network fault. Overlapping faults share a counter."""


def run_virtual(
    plan: Plan,
    seed: int,
    *,
    one_way: float | None = None,
    on_progress: Callable[[str], None] = lambda _step: None,
    fail_fast: bool = False,
) -> Record:
    """Run a plan in virtual time.

    `one_way` is the latency between processes in seconds, excluding the plan's delays. None uses
    the simulator's LAN default. `on_progress` receives a message every virtual second.
    `fail_fast` stops the run within a virtual second of its first failure.

    Raises:
        PlanError: the plan has commands.
        NotReachedError: the nodes did not form a cluster.
    """
    weather = Weather()
    card = 0.0
    if one_way is not None:
        weather.latency = min(one_way, weather.latency)
        card = (one_way - weather.latency) / 2
    world = _RecordedWorld(seed, weather, card)
    faults = _RecordedFaults(world, plan, random.Random(f"choices {seed}"))
    faults.start_nodes()
    world.run_until(world.views_are_right, JOIN_WITHIN, every=0.05)
    world.begin()
    faults.book_steps()
    end = world.now + plan.seconds

    def must_stop() -> bool:
        return fail_fast and has_failed(world.record)

    while world.now < end and not must_stop():
        on_progress(f"measuring second {world.second:.0f} of {plan.seconds:.0f}")
        world.run_to(min(world.now + 1.0, end))
    world.run_until(lambda: world.claims.decided() or must_stop(), inf)
    if must_stop():
        world.record.stopped, world.record.length = True, world.second
        world.record.end_faults(world.second)
        return world.record
    faults.heal()
    world.record.end_faults(plan.seconds)
    try:
        world.run_until(world.all_is_well, SETTLE_WITHIN, every=0.05)
    except NotReachedError as error:
        world.record.problems.append(f"views are not right, or events missing: {error}")
    world.record.length = world.second
    return world.record


class _RecordedWorld(World):
    """A world that fills a `Record`. Every packet is delayed by `card` seconds at each end."""

    claims: VirtualClaims
    """Exists from `begin` on."""

    def __init__(self, seed: int, weather: Weather, card: float) -> None:
        self._card = card
        self.record = Record("simulator")
        self._begun: float | None = None
        self._views: dict[str, dict[str, int]] = {}
        self._events: dict[bytes, str] = {}
        """The keys of the fired events, by payload."""
        self._keys = count(1)
        super().__init__(seed, weather=weather)

    @property
    def second(self) -> float:
        """Seconds since the beginning."""
        return self.now - (self._begun or 0.0)

    def begin(self) -> None:
        """Start recording."""
        self._begun = self.now
        self.record.begin(host.name for host in self.running())
        self._views = {host.name: _view(host) for host in self.running()}
        self.claims = VirtualClaims(self, self.record, random.Random(f"claims {self.seed}"))

    def views_are_right(self) -> bool:
        """Whether every node sees exactly the running ones alive."""
        hosts = [host for host in self.running() if not host.pool]
        names = {host.name for host in hosts}
        views = (self._views.get(host.name) or _view(host) for host in hosts)
        return all(
            {about for about, status in view.items() if status == ALIVE} - self.record.guests
            == names
            for view in views
        )

    def all_is_well(self) -> bool:
        """Whether views are right and every event is everywhere."""
        return self.views_are_right() and not self.record.undelivered()

    def add(self, name: str, **options: Any) -> Host:
        """See `World`."""
        if self._begun is not None and not options.get("pool"):
            self._views[name] = {}
            self.record.began(name, self.second)
        host = super().add(name, **options)
        host.delay = self._card
        return host

    def kill(self, host: Host, *, machine: bool = False) -> None:
        """See `World`."""
        if host.running:
            self._ended(host, "kill")
        super().kill(host, machine=machine)
        if self._begun is not None:
            self.claims.try_open(host.name)

    def leave(self, host: Host) -> None:
        """See `World`."""
        self._ended(host, "leave")
        super().leave(host)

    def restart(self, host: Host, **options: Any) -> Host:
        """See `World`."""
        if host.running:
            self._ended(host, "restart")
        return super().restart(host, **options)

    def pause(self, host: Host, seconds: float) -> None:
        """See `World`."""
        self.record.paused(host.name, self.second, self.second + seconds)
        super().pause(host, seconds)

    def fire(self, host: Host, name: str, payload: bytes = b"", **options: Any) -> int:
        """Fire an event with a unique ID, as an agent does."""
        key = f"{next(self._keys):036}"
        wrapped = json.dumps({"ID": key, "Name": name, "Payload": payload.decode(), "Version": 1})
        self._events[wrapped.encode()] = key
        self.record.fired(key, name, host.name, self.second)
        try:
            return super().fire(host, name, wrapped.encode(), **options)
        except LimitError:
            del self.record.events[key]
            raise

    def _ended(self, host: Host, how: str) -> None:
        lives = self.record.lives.get(host.name)
        if lives and lives[-1].ended is None:
            self.record.ended(host.name, self.second, how)

    def _told(self, host: Host, events: Iterable[Any]) -> None:
        events = list(events)
        super()._told(host, events)
        if self._begun is None or host.pool:  # another pool has taken over an address
            return
        changed = False
        for event in events:
            if isinstance(event, UserEvent):
                if key := self._events.get(event.payload):  # a poisoned member invents others
                    self.record.arrived(key, host.name, self.second)
            elif not isinstance(event, EventsMissed):
                changed = True
        if changed:
            self._record_view(host)
        self.claims.try_open(host.name)

    def _record_view(self, host: Host) -> None:
        view, seen = self._views[host.name], _view(host)
        self.record.guests |= seen.keys() - self.record.lives.keys()
        for about in sorted(seen.keys() | view.keys()):
            if view.get(about, 0) != seen.get(about, 0):
                self.record.saw(host.name, about, seen.get(about, 0), self.second)
        self._views[host.name] = seen


def _view(host: Host) -> dict[str, int]:
    return {name: int(status) for name, status in host.statuses().items()}


class _RecordedFaults(Faults):
    """Records which nodes each step selected."""

    world: _RecordedWorld

    def do(self, step: Step, number: int = 0) -> None:
        """See `Faults`."""
        self._whom: list[str] = []
        at = self.world.second
        super().do(step, number)
        whom = step.names() if step.do == "join" else self._whom  # omit the join targets
        self.world.record.did(at, at + step.lasting, step.do, whom, number)
        if step.seconds and (counter := _COUNTERS.get(step.do)):
            before = self.world.covered[counter]
            self.world.at(self.world.now + step.seconds, self._note_idle, number, counter, before)

    def _note_idle(self, number: int, counter: str, before: int) -> None:
        if self.world.covered[counter] == before:
            self.world.record.idle.add(number)

    def expect(self, number: int, step: Step) -> None:
        """See `Faults`."""
        self.world.claims.expect(number, step)

    def failed(self, number: int, why: str) -> None:
        """See `Faults`."""
        if not self.plan.allow_no_effect:
            self.world.record.step_failed(number, self.plan.steps[number], why)

    def _chosen(self, selector: str, *, only_running: bool = False) -> list[Host]:
        hosts = super()._chosen(selector, only_running=only_running)
        self._whom += [host.name for host in hosts]
        return hosts
