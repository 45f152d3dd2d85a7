"""Plays a story with whole library members in virtual time, and tells the witness what happens."""

import asyncio
import logging
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Any
from unittest.mock import patch
lazy from collections import Counter
lazy from collections.abc import Coroutine

from gossip import Cluster, Config, JoinError
from simulations.campaign.stories.disks import Disk, DiskWorker
from simulations.campaign.stories.witness import Witness
from simulations.plans.shrink import Shortening
from simulations.virtual import VirtualLoop, VirtualMachine
from simulations.world.hooks import call_before, named, replaced
lazy from gossip.consul_events import FiredEvent
lazy from gossip.events import UserEvent
lazy from gossip.system.worker import Worker
lazy from simulations.campaign.stories.story import Act, Story

__all__ = ["Outcome", "play", "shortest"]

EVENT = "deploy"
LARGE = 900
"""Bytes of an event that gossip does not carry."""
SEARCH_TIME = 40.0
"""Seconds for the healed pool to find its members by itself, before they are introduced."""
CATCH_UP = 75.0
"""Seconds from then until the verdict: two push/pulls, and the pulls that they cause."""
LOOK_EVERY = 2.5
"""Seconds between two looks at the members' lists. An undone leave shows for much longer."""


@dataclass
class Outcome:
    """What became of a story. `log` has each act, confirmation and run with its time."""

    violations: list[str]
    covered: Counter[str]
    log: list[str]


def play(story: Story, seed: int) -> Outcome:
    """Play a story. Meanwhile the whole process logs nothing, and syncs no file."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory(prefix="gossip-story-")))
        loop = VirtualLoop(seed)
        stack.callback(loop.close)
        stack.callback(logging.disable, logging.root.manager.disable)
        logging.disable()
        site = _Site(loop, story, folder)
        plain_worker = VirtualMachine.worker

        def worker(machine: VirtualMachine, name: str) -> Worker:
            disk = site.disks.get(machine.name)
            return DiskWorker(loop, disk) if disk else plain_worker(machine, name)

        def wall(machine: VirtualMachine) -> float:
            return loop.wall() + site.clock_error(machine.name)

        stack.enter_context(replaced(named(VirtualMachine).worker, worker))
        stack.enter_context(replaced(named(VirtualMachine).wall, wall))
        stack.enter_context(patch("os.fsync", site.fsync))
        stack.enter_context(patch("gossip.system.files.FULL_SYNC", None))
        loop.run_until_complete(site.play())
    return Outcome(site.witness.violations, site.witness.covered, site.log)


def shortest(story: Story, seed: int, rule: str) -> Story:
    """Return the story with as few acts as still break a rule."""
    search = Shortening(story.acts)
    for acts in search:
        found = play(replace(story, acts=acts), seed).violations
        if any(one.split()[0] == rule for one in found):
            search.report(same_failure=True)
    return replace(story, acts=tuple(search.items))


def _is_alone(statuses: dict[str, str]) -> bool:
    return list(statuses.values()).count("alive") <= 1


class _Site:
    """The machines of one story."""

    def __init__(self, loop: VirtualLoop, story: Story, folder: Path) -> None:
        self.witness = Witness(loop.time, story.sync_time)
        self.log: list[str] = []
        self.disks = {
            name: Disk(loop, folder / name, story.sync_time) for name in sorted(story.with_files)
        }
        self._loop = loop
        self._story = story
        self._rng = Random(f"power cuts {loop.seed}")
        self._wrong_clock = story.wrong_clock
        self._running: dict[str, Cluster] = {}
        self._off: set[str] = set()  # these machines neither answer nor refuse
        loop.network.cut(
            "power", lambda one, other: not self._off.isdisjoint((one.name, other.name))
        )
        loop.set_exception_handler(self._crashed)

    def clock_error(self, name: str) -> float:
        wrong, error = self._wrong_clock
        return error if name == wrong else 0.0

    def fsync(self, descriptor: int) -> None:
        if disk := self.disks.get(self._loop.here().name):
            disk.fsync(descriptor)

    async def play(self) -> None:
        try:
            for act in self._story.acts:
                self._note(str(act))
                await self._do(act)
                await self._wait(act.then)
            await self._reunite()
            self.witness.close(list(self._running))
        finally:
            self._running.clear()
            await asyncio.gather(*(machine.kill() for machine in self._loop.machines.values()))

    async def _reunite(self) -> None:
        """Heal the site, start all that have files, and have each member meet the first."""
        self._note("all faults end")
        self._loop.network.mend("cut")
        for name in self.disks:
            if name in self._loop.machines and name not in self._running:
                await self._start(name)
        await self._wait(SEARCH_TIME)
        for name in list(self._running)[1:]:
            await self._join(next(iter(self._running)), name)
        await self._wait(CATCH_UP)

    async def _do(self, act: Act) -> None:
        names = [name for name in act.who.split() if name in self._running]
        match act.do:
            case "start" if not names:
                await self._start(act.who)
            case "cut":
                self._loop.network.partition("cut", [act.who.split()])
            case "mend":
                self._loop.network.mend("cut")
            case "join" if names and act.whom in self._running and act.whom != act.who:
                await self._join(act.who, act.whom)
            case "fire" | "fire_large" if names:
                self._on(act.who, self._fire(act.who, large=act.do == "fire_large"))
            case "kill" | "power_cut":
                await asyncio.gather(*(self._kill(n, power=act.do == "power_cut") for n in names))
            case "leave":
                await asyncio.gather(*(self._on(name, self._leave(name)) for name in names))
            case "set_clock" if names:  # while the machine is off, that can lose an event
                self._wrong_clock = "", 0.0
                self.witness.covered["clocks_set"] += 1
            case "force_leave" | "prune" if names:
                self._force_leave(act.who, act.whom.split(), prune=act.do == "prune")

    async def _start(self, name: str) -> None:
        files: dict[str, Any] = {}
        if disk := self.disks.get(name):
            files = {"snapshot": disk.folder / "snapshot", "event_log": disk.folder / "events"}
        member = Cluster(Config.lan(name, record_size=0), **files)

        async def run(event: FiredEvent) -> None:
            if self._running.get(name) is member:  # and not being killed
                self._note(f"  {name} runs {int(event.payload)}")
                self.witness.ran(name, int(event.payload))

        async def missed(count: int) -> None:
            if self._running.get(name) is member:
                self._note(f"  {name} has missed {count}")
                self.witness.missed(name, count)

        def hear(event: UserEvent, *_rest: object) -> None:
            self.witness.hears_gossip(name, int(event.payload))

        member.on_event(EVENT, run, on_missed=missed)
        self._off.discard(name)
        self._running[name] = member
        self.witness.started(name, self.clock_error(name), has_files=bool(files))
        await self._on(name, member.start())
        call_before(named(member.node.user_events).receive, hear)

    async def _join(self, name: str, other: str) -> None:
        statuses = self._statuses(name)
        is_stranger = other not in statuses and any(
            status != "left" for one, status in statuses.items() if one != name
        )
        self.witness.dials(name, other, is_stranger=is_stranger)
        with suppress(JoinError):
            await self._on(name, self._running[name].join([self._running[other].local_address]))
        self._look()

    async def _fire(self, name: str, *, large: bool) -> None:
        member, alone = self._running[name], _is_alone(self._statuses(name))
        number = self.witness.fired(name, self.clock_error(name), large=large, alone=alone)
        self._note(f"  {name} fires {number}")
        payload = str(number).ljust(LARGE * large).encode()
        await member.fire(EVENT, payload, coalesce=False, large=large)
        if self._running.get(name) is member:
            self._note(f"  {name} confirms {number}")
            self.witness.confirmed(number)

    async def _kill(self, name: str, *, power: bool) -> None:
        del self._running[name]
        disk, left = self.disks.get(name), {}
        if power:
            self._off.add(name)
            self.witness.lost_power(name)
        if disk:
            left = disk.after_power_cut(self._rng) if power else disk.written()
            self.witness.covered["unsynced_data_dropped"] += left != disk.written()
            saved = dict(left if power else disk.saved)
        await self._loop.machines[name].kill()
        if disk:
            await asyncio.sleep(disk.sync_time)  # the clean-up's last sync ends
            disk.restore(left)
            disk.saved = saved

    async def _leave(self, name: str) -> None:
        await self._running[name].leave()
        await self._running[name].close()
        del self._running[name]

    def _force_leave(self, name: str, others: list[str], *, prune: bool) -> None:
        async def remove(other: str) -> None:
            with suppress(TimeoutError):  # nobody may be left to tell
                await self._running[name].force_leave(other, prune=prune)

        statuses = self._statuses(name)
        dead = [other for other in others if other in statuses and other not in self._running]
        self.witness.covered["forced_after_outage"] += len(dead) > len(self._running)
        for other in dead:
            self.witness.forced(name, other)
            self._on(name, remove(other))

    async def _wait(self, seconds: float) -> None:
        while seconds > 0:
            await asyncio.sleep(min(seconds, LOOK_EVERY))
            seconds -= LOOK_EVERY
            self._look()

    def _look(self) -> None:
        for name, member in self._running.items():
            if member.node.stats["states_merged"]:
                self.witness.has_contact(name)
        for name in self._running:
            self.witness.lists(name, self._statuses(name))

    def _statuses(self, name: str) -> dict[str, str]:
        return {one.name: one.status.name.lower() for one in self._running[name].members()}

    def _on[T](self, name: str, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        with self._loop.on_machine(self._loop.machine_called(name)):
            return self._loop.create_task(work)

    def _crashed(self, _loop: object, context: dict[str, Any]) -> None:
        self.witness.violated("S20", f"{context['message']}: {context.get('exception')!r}")

    def _note(self, text: str) -> None:
        self.log.append(f"{self._loop.time():.3f} {text}")
