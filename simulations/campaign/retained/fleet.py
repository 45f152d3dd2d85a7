"""Real clusters with files and handlers on virtual machines. They tell the model what they do."""

from __future__ import annotations

import asyncio
import shutil
from functools import partial
from itertools import count
from typing import TYPE_CHECKING
from uuid import UUID

from gossip import Cluster, Config, MemberStatus
from gossip.consul_events import EVENT_PREFIX, FiredEvent, encode_event, serf_event
from gossip.wire.retained import EventSelector, RetainedEvent
from simulations.campaign.retained.model import Change, Event, Model
from simulations.virtual.loop import START

if TYPE_CHECKING:
    from pathlib import Path
    from random import Random

    from simulations.campaign.retained.model import Install
    from simulations.virtual import VirtualLoop

__all__ = ["INTERVAL", "MACHINES", "Fleet"]

MACHINES = tuple("abcde")
INTERVAL = 10.0
"""Seconds between push/pulls and between reconnects, and for which the log keeps an event."""
RUN_TIMES = (0.0, 0.0, 0.5, 4.0)
"""Seconds that a handler takes."""


class Fleet:
    """The machines of one run. All have the same seeds, so they are one pool."""

    def __init__(self, loop: VirtualLoop, folder: Path, rng: Random) -> None:
        self.loop = loop
        self.model = Model()
        self.story: list[str] = []
        self.installs: dict[str, Install] = {}
        self.running: dict[str, Cluster] = {}
        self._rng = rng
        self._seeds = [loop.machine_called(name).ip for name in MACHINES]
        self._new_folders = (folder / str(number) for number in count())
        self._folders: dict[str, Path] = {}
        self._joins: dict[str, asyncio.Task[int]] = {}

    def note(self, kind: str, text: str = "") -> None:
        """Count something that happens, and add it to the story."""
        self.model.covered[kind] += 1
        self.story.append(f"{self.loop.time() - START:8.3f}  {kind} {text}")

    def install(self, install: Install) -> None:
        """Give a stopped machine an empty disk."""
        name = install.name
        old = self.installs.get(name)
        self.note("lost disk" if old else "join", f"{name} {install.app} {install.handlers}")
        if old:
            self.model.check_order(old)
            self.model.lose_disk(old)
        self.installs[name] = install
        self._folders[name] = next(self._new_folders)
        self._folders[name].mkdir(mode=0o700)

    async def start(self, name: str) -> None:
        """Start a member from its disk. It joins in the background."""
        self.note("start", name)
        config = Config.lan(
            name,
            tags={"app": self.installs[name].app},
            event_retention=INTERVAL,
            push_pull_interval=INTERVAL,
            reconnect_interval=INTERVAL,
            probe_interval=4.0,  # rare probes and gossip save CPU time
            gossip_interval=0.5,
        )
        folder = self._folders[name]
        with self.loop.on_machine(self.loop.machines[name]):
            cluster = Cluster(config, snapshot=folder / "snapshot", event_log=folder / "log")
            self.running[name] = cluster
            self.register(name)
            await cluster.start()
            self._joins[name] = asyncio.create_task(cluster.retry_join(self._seeds))

    def register(self, name: str) -> None:
        """Give a running member the handlers of its install."""
        install = self.installs[name]
        for event, latest in install.handlers.items():
            self.running[name].on_event(event, partial(self._handle, install), latest=latest)

    async def stop(self, name: str) -> None:
        """Leave and close."""
        self.note("clean stop", name)
        self._joins.pop(name).cancel()
        cluster = self.running.pop(name)
        await cluster.leave()
        await cluster.close()

    async def kill(self, name: str) -> None:
        """End a member abruptly."""
        self.note("kill", name)
        # A simulated kill runs cleanup code. The next start must not see what that writes.
        self._folders[name] = shutil.copytree(self._folders[name], next(self._new_folders))
        await self.loop.machines[name].kill()
        await self.running.pop(name).close()

    async def close(self) -> None:
        """End everything."""
        for name in self.running:
            await self.loop.machines[name].kill()

    def is_whole(self) -> bool:
        """Whether each running member sees all of them alive."""
        views = (one.member(name) for one in self.running.values() for name in self.running)
        return all(view and view.status is MemberStatus.ALIVE for view in views)

    async def fire(self, at: str, name: str, app: str, *, retain: bool) -> None:
        """Fire as the library does or, for the members of an `app`, as the agent does."""
        cluster = self.running[at]
        payload = b"v%d" % (len(self.model.events) + 1)
        if app:
            ident = str(UUID(int=self._rng.getrandbits(128)))
            chosen = "|".join(one.name for one in cluster.members() if one.tags.get("app") == app)
            fired = FiredEvent(ident, name, payload, f"^({chosen})$")
            ltime = await cluster.fire(EVENT_PREFIX + name, encode_event(fired))
        else:
            ltime = await cluster.fire(name, payload, retain=retain)
            ident = serf_event(name, payload, ltime).id
        event = Event(ltime, ident, name, app, payload)
        self.model.events[payload] = event
        self.note("retained event" if retain else "unretained event", f"{event} on {at}")
        if retain:
            self.installs[at].unshared.append(Change(event))
        if retain and app:
            selector = EventSelector(where=(f"app={app}",))
            await cluster.keeper.retain(RetainedEvent(name, payload, ident, ltime, selector))

    async def forget(self, at: str) -> None:
        """Forget one of the events that a member lists."""
        cluster = self.running[at]
        if listed := await cluster.retained():
            chosen = self._rng.choice(listed)
            # Unlike the cluster, its keeper says which event it was. A newer one may have come.
            if forgotten := await cluster.keeper.forget(chosen.name, chosen.selector):
                event = self.model.events[forgotten.payload]
                self.note("forget", f"{event} on {at}")
                self.installs[at].unshared.append(Change(event, forgets=True))

    async def _handle(self, install: Install, fired: FiredEvent) -> None:
        self.note("run", f"{fired.payload.decode()} on {install.name}")
        install.ran.append(fired.payload)
        event = self.model.events.get(fired.payload)
        if event and event.app and not fired.node_filter:  # the ordinary copy names its members
            self.model.note_catch_up(install, fired.payload)
        await asyncio.sleep(self._rng.choice(RUN_TIMES))
