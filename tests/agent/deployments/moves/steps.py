"""What people do to two pools. A step that changes a machine leaves it stopped."""

import asyncio
import json
import os
from abc import ABC, abstractmethod
from base64 import b64encode
from dataclasses import dataclass

from tests.agent.deployments.history import NEWS_TIME, Flags
from tests.agent.deployments.moves.rules import last_made
lazy from tests.agent.deployments.moves.site import Site
lazy from tests.agent.deployments.moves.truth import Host

__all__ = [
    "Add", "Adopt", "Calm", "ChangeKey", "Copy", "Deploy", "Discard", "Fire", "Isolate", "Move",
    "NewId", "PowerCut", "Rename", "RenameDatacenter", "Retire", "Rotate", "Start", "Step", "Stop",
    "Wipe",
]  # fmt: skip


@dataclass(frozen=True)
class Step(ABC):
    """An impossible step is skipped, so that any part of a story is a story."""

    def is_possible(self, site: Site) -> bool:
        return True

    @abstractmethod
    async def take(self, site: Site) -> None:
        """Do it."""


class Calm(Step):
    """All machines run and meet, and the rules are checked."""

    async def take(self, site: Site) -> None:
        await site.calm()


@dataclass(frozen=True)
class Isolate(Step):
    """Some machines reach only each other, until the next calm or the next step of this kind."""

    side: tuple[str, ...]

    async def take(self, site: Site) -> None:
        site.is_calm = False
        site.fleet.loop.network.partition("partition", [self.side])


@dataclass(frozen=True)
class Add(Step):
    """A pool gets a new machine."""

    name: str
    pool: str

    async def take(self, site: Site) -> None:
        site.add(self.name, site.pools[self.pool])


# One machine


@dataclass(frozen=True)
class _AtHost(Step):
    name: str

    def is_possible(self, site: Site) -> bool:
        return self.name in site.hosts


@dataclass(frozen=True)
class Start(_AtHost):
    """An agent starts, and has `lead` seconds before the next step."""

    lead: float = NEWS_TIME

    async def take(self, site: Site) -> None:
        await site.start(site.hosts[self.name])
        await asyncio.sleep(self.lead)


class Stop(_AtHost):
    """An agent gets SIGTERM."""

    async def take(self, site: Site) -> None:
        await site.stop(site.hosts[self.name])


class PowerCut(_AtHost):
    """A machine loses power."""

    async def take(self, site: Site) -> None:
        await site.stop(site.hosts[self.name], power=True)


class Rename(_AtHost):
    """A machine gets another node name."""

    async def take(self, site: Site) -> None:
        host = site.hosts[self.name]
        await site.stop(host)
        host.node_name += "x"


class NewId(_AtHost):
    """A machine gets another node ID, as from a script that generates one at each start."""

    async def take(self, site: Site) -> None:
        await site.stop(site.hosts[self.name])
        (site.fleet.disks.folder(self.name) / "node-id").unlink(missing_ok=True)


class Wipe(_AtHost):
    """A machine is rebuilt with an empty disk."""

    async def take(self, site: Site) -> None:
        host = site.hosts[self.name]
        await site.stop(host)
        site.write_off(host)
        site.add(self.name, host.pool)


class Retire(_AtHost):
    """A machine is taken away for good. Its pool keeps at least two."""

    def is_possible(self, site: Site) -> bool:
        return self.name in site.hosts and len(site.hosts_of(site.hosts[self.name].pool)) > 2

    async def take(self, site: Site) -> None:
        host = site.hosts[self.name]
        await site.stop(host)
        site.write_off(host)
        host.pool.departed.add(host.node_name)
        del site.hosts[self.name]


class Move(Retire):
    """A machine gets the datacenter, key and seeds of the other pool, and loses its keyring."""

    async def take(self, site: Site) -> None:
        host = site.hosts[self.name]
        await super().take(site)
        host.pool = next(pool for pool in site.pools.values() if pool is not host.pool)
        host.disk.note_move()
        site.hosts[self.name] = host
        site.replace_key(host)


@dataclass(frozen=True)
class Copy(_AtHost):
    """The new machine `to` of a `pool` gets a copy of a disk, with its keyring.

    People delete ``node-id``. In another pool, nothing reminds them, so it may be that it `keeps_id`.
    """

    to: str
    pool: str
    keeps_id: bool = False

    async def take(self, site: Site) -> None:
        source = site.hosts[self.name]
        if self.name in site.fleet.running:
            await site.note_stored(source)
        clone = site.add(self.to, site.pools[self.pool])
        site.fleet.disks.copy(self.name, self.to)
        clone.seeds = source.seeds
        clone.disk.retained = source.disk.retained
        clone.disk.brought = list(source.disk.brought)
        clone.disk.inherited = source.disk.inherited.union(source.disk.runs)
        clone.disk.may_ask = source.disk.may_ask
        if clone.pool is not source.pool:
            clone.disk.note_move()
            if clone.key in source.pool.former_keys:
                site.replace_key(clone)  # a key that is merely outdated overrides no keyring
        home = source.disk.started_in or source.pool
        if clone.pool is source.pool or not self.keeps_id:
            (site.fleet.disks.folder(self.to) / "node-id").unlink(missing_ok=True)
        elif clone.key in {home.key, *home.former_keys}:
            clone.disk.runs += source.disk.runs  # nothing tells it from its renamed, moved original


# Events


@dataclass(frozen=True)
class _Firing(_AtHost):
    version: str

    def is_possible(self, site: Site) -> bool:
        return self.name in site.fleet.running


@dataclass(frozen=True)
class Fire(_Firing):
    """Some events for the plain handler, which also advance the pool's Lamport clock."""

    count: int = 1

    async def take(self, site: Site) -> None:
        host = site.hosts[self.name]
        for number in range(self.count):
            await site.fire(host, f"{self.version}.{number}")


@dataclass(frozen=True)
class Deploy(_Firing):
    """``gossip event -handled`` or ``-batch`` runs to its end."""

    retain: bool = True
    batch: int = 0

    async def take(self, site: Site) -> None:
        host = site.hosts[self.name]
        newest = last_made(one for one in host.pool.events if one.is_retained)
        event = site.new_event(self.version, host, is_deployment=True)
        event.is_concurrent = not site.is_calm and await site.retained(host) not in {None, newest}
        flags = Flags(self.version, retain=self.retain, batch=self.batch)
        await site.commands.deploy(flags, self.name)
        while site.commands.are_running:  # noqa: ASYNC110 - virtual time
            await asyncio.sleep(0.25)
        command = site.history.commands[-1]
        event.has_succeeded = command.status == 0
        event.is_retained = command.is_retained
        if event.is_retained:
            host.disk.retained = event
        if site.is_calm and not event.has_succeeded:
            site.violations.append(f"D10 {event} exits with {command.status} in a calm pool")
        site.covered["success before all have met"] += event.has_succeeded and not site.is_calm
        await asyncio.sleep(NEWS_TIME)


# A whole pool


@dataclass(frozen=True)
class _AtPool(Step):
    pool: str

    def hosts(self, site: Site) -> list[Host]:
        return site.hosts_of(site.pools[self.pool])

    async def stop_for_move(self, site: Site) -> None:
        """Stop all agents. What they have fired no longer counts as the pool's."""
        pool = site.pools[self.pool]
        await asyncio.gather(*map(site.stop, self.hosts(site)))
        for host in self.hosts(site):
            host.disk.note_move()
        pool.events.clear()


class ChangeKey(_AtPool):
    """The procedure for a leaked key: stop all, delete the keyrings, and configure a new key."""

    def is_possible(self, site: Site) -> bool:
        return bool(site.pools[self.pool].key)

    async def take(self, site: Site) -> None:
        await self.stop_for_move(site)
        site.pools[self.pool].renew_key(os.urandom(32))
        for host in self.hosts(site):
            site.replace_key(host)


class RenameDatacenter(_AtPool):
    """All machines stop, and get another datacenter."""

    async def take(self, site: Site) -> None:
        await self.stop_for_move(site)
        site.pools[self.pool].datacenter += self.pool[0]


@dataclass(frozen=True)
class Rotate(_AtPool):
    """A calm pool rotates its key. Its configurations keep the old one, unless it `configures`."""

    configures: bool = False

    def is_possible(self, site: Site) -> bool:
        return site.is_calm and bool(site.pools[self.pool].key)

    async def take(self, site: Site) -> None:
        pool = site.pools[self.pool]
        old = pool.key
        pool.renew_key(os.urandom(32))
        for method, key in (("POST", pool.key), ("PUT", pool.key), ("DELETE", old)):
            body = json.dumps({"Key": b64encode(key).decode()}).encode()
            await site.request(self.hosts(site)[0], method, "/v1/operator/keyring", body)
        if self.configures:
            for host in self.hosts(site):
                host.key = pool.key


class Discard(_AtPool):
    """``gossip events -discard`` at each member of a calm pool that asks for a decision."""

    def is_possible(self, site: Site) -> bool:
        return site.is_calm

    async def take(self, site: Site) -> None:
        for host in self.hosts(site):
            if (await site.view(host)).aside:
                site.covered["discarded"] += 1
                await site.request(host, "PUT", "/v1/event/aside/discard")
            host.disk.brought.clear()
            host.disk.may_ask = False


class Adopt(Discard):
    """``gossip events -adopt`` at one member. That must do for all that list the same events."""

    async def take(self, site: Site) -> None:
        views = [await site.view(host) for host in self.hosts(site)]
        chosen = next((view for view in views if view.aside), None)
        if chosen is None:
            return
        site.covered["adopted"] += 1
        host = chosen.host
        host.pool.events.update(chosen.aside)
        host.disk.retained = last_made([host.disk.retained, *chosen.aside])
        for view in views:
            if view.aside == chosen.aside:
                view.host.disk.may_ask = False
        await site.request(host, "PUT", "/v1/event/aside/adopt")
        await site.calm()
