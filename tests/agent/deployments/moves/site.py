"""Two pools of real agents on one network, and the calm in which they are judged."""

import asyncio
import json
from base64 import b64decode, b64encode
from collections import Counter
from typing import Any
lazy from collections.abc import Mapping, Sequence

from gossip.events import MemberStatus
from tests.agent.deployments.commands import Commands
from tests.agent.deployments.history import EVENT, NEWS_TIME, History
from tests.agent.deployments.moves.rules import (
    judge_pool,
    judge_run,
    last_made,
    not_run,
    untold,
)
from tests.agent.deployments.moves.truth import Disk, Event, Host, View
from tests.agent.deployments.retention import Retention
from tests.agent.deployments.stage import CALM, PATIENCE
lazy from tests.agent.deployments.moves.truth import Pool
lazy from tests.agent.incidents.fleet import Fleet

__all__ = ["Site"]

PLAIN_EVENT = "migrate"
"""Its handler runs every event, not only the latest."""
RUN_TIME = 0.1


class Site:
    """What the steps of a story act on.

    Attributes:
        hosts: the machines that are not retired, by name.
        events: all that were fired, by version.
        is_calm: nothing but deployments has happened since the last calm.
        violations: each begins with the number of its rule.
        covered: how often each situation came about.
    """

    def __init__(self, fleet: Fleet, pools: Sequence[Pool], *, has_one_seed: bool) -> None:
        self.fleet = fleet
        self.pools = {pool.name: pool for pool in pools}
        self.hosts: dict[str, Host] = {}
        self.events: dict[str, Event] = {}
        self.history = History()
        self.commands = Commands(fleet, self.history, Retention())
        self.is_calm = False
        self.violations: list[str] = []
        self.covered: Counter[str] = Counter()
        self._has_one_seed = has_one_seed
        fleet.settings["node_id"] = ""  # the data directory has it
        fleet.settings["event_handlers"] = f"latest:{EVENT}=true", f"user:{PLAIN_EVENT}=true"

    def hosts_of(self, pool: Pool) -> list[Host]:
        """Return the machines of a pool, the oldest first."""
        return [host for host in self.hosts.values() if host.pool is pool]

    def add(self, name: str, pool: Pool) -> Host:
        """Set up a machine with an empty disk, without starting it."""
        node_name = self.hosts[name].node_name if name in self.hosts else name
        self.hosts[name] = Host(name, node_name, pool, pool.key, Disk())
        self.fleet.disks.wipe(name)
        self.is_calm = False
        return self.hosts[name]

    def new_event(self, version: str, origin: Host, *, is_deployment: bool) -> Event:
        """Record an event that is about to be fired, and who is owed it."""
        pool = origin.pool
        event = Event(version, pool.name, self.fleet.now, is_deployment)
        self.events[version] = event
        pool.events.add(event)
        # A stranger's deployment may count as older than the pool's. D8 and D9 judge that.
        if origin.disk.has_joined or not is_deployment:
            for host in self.hosts_of(pool):
                if host.disk.has_joined:
                    host.disk.owed.append(event)
        return event

    def write_off(self, leaving: Host) -> None:
        """Record that a disk leaves its pool. Nobody can report the events that only it knew."""
        disks = [host.disk for host in self.hosts_of(leaving.pool) if host is not leaving]
        unknown = set(leaving.disk.runs).difference(*(disk.runs for disk in disks))
        for disk in disks:
            disk.owed = [event for event in disk.owed if event not in unknown]
        leaving.disk.has_joined = False

    async def fire(self, host: Host, version: str, *, is_deployment: bool = False) -> None:
        """Fire an event without waiting for its receipts."""
        self.new_event(version, host, is_deployment=is_deployment)
        name = EVENT if is_deployment else PLAIN_EVENT
        await self.request(host, "PUT", f"/v1/event/fire/{name}", version.encode())

    def replace_key(self, host: Host) -> None:
        """Configure the key of a machine's pool, and delete the keyring that would override it."""
        host.key = host.pool.key
        (self.fleet.disks.folder(host.name) / "serf/local.keyring").unlink(missing_ok=True)

    async def start(self, host: Host) -> None:
        """Start an agent unless it runs. Its seeds are the present machines of its pool."""
        fleet = self.fleet
        if host.name in fleet.running:
            return
        seeds = [one.name for one in self.hosts_of(host.pool)]
        if self._has_one_seed:
            seeds = [] if seeds[0] == host.name else seeds[:1]
        if not host.key and seeds and host.seeds and host.seeds.isdisjoint(seeds):
            host.disk.note_move()  # without a key, nothing else would show one
        host.seeds = frozenset(seeds) or host.seeds
        host.disk.started_in = host.pool
        fleet.own_settings[host.name] = {
            "node_name": host.node_name,
            "datacenter": host.pool.datacenter,
            "encrypt": b64encode(host.key).decode(),
            "retry_join": tuple(fleet.loop.machine_called(one).ip for one in seeds),
        }
        await fleet.start(host.name)

    async def stop(self, host: Host, *, power: bool = False) -> None:
        """Stop an agent if it runs: cleanly, or by cutting the `power`."""
        self.is_calm = False
        if host.name in self.fleet.running:
            await self.note_stored(host)
            await (self.fleet.kill(host.name, power=True) if power else self.fleet.stop(host.name))

    async def note_stored(self, host: Host) -> None:
        """Record which retained event a running agent has, and give it the time to store it."""
        host.disk.retained = last_made([host.disk.retained, await self.retained(host)])
        await asyncio.sleep(5 * RUN_TIME)

    async def handle(self, *_: object, stdin: bytes, env: Mapping[str, str], **__: object) -> int:
        """Stand in for the program of every handler."""
        host = self.hosts[self.fleet.loop.here().name]
        event = self.events[stdin.decode().strip()]
        self.fleet.note(f"  {host.name} runs {event}")
        self.violations += judge_run(host, event)
        host.disk.runs.append(event)
        if missed := int(env["GOSSIP_EVENTS_MISSED"]):
            self.fleet.note(f"  {host.name} is told that it has missed {missed}")
            host.disk.told_at[event.is_deployment] = self.fleet.now
        await asyncio.sleep(RUN_TIME)
        return 0

    async def request(self, host: Host, method: str, target: str, body: bytes = b"") -> Any:
        """Return the JSON data of a response that must be a success."""
        status, answer = await self.fleet.request(host.name, method, target, body)
        if status != 200:
            self.violations.append(f"D10 {method} {target} at {host.name}: {status} {answer!r}")
            return None
        return json.loads(answer or "null")

    async def retained(self, host: Host) -> Event | None:
        """Return the retained event that an agent lists."""
        listing = await self.request(host, "GET", "/v1/event/retained")
        return last_made(self._listed(listing["Events"]))

    async def view(self, host: Host) -> View:
        """Ask an agent what ``gossip events -retained`` and ``gossip receipts`` ask."""
        listing = await self.request(host, "GET", "/v1/event/retained")
        receipts = await self.commands.receipts(host.name, "")
        for name, member in receipts["Members"].items():
            if not member.get("Right", True):
                facts = name, member["State"], member.get("Problem", "")
                self.fleet.note(f"    receipts at {host.name}: {' '.join(facts)}")
        return View(
            host,
            retained=last_made(self._listed(listing["Events"])),
            aside=self._listed(listing.get("Aside", ())),
            objection="" if receipts["Complete"] else receipts["Reason"],
        )

    def _listed(self, entries: Any) -> list[Event]:
        return [self.events[b64decode(one["Payload"]).decode()] for one in entries]

    async def calm(self) -> None:
        """Start all machines, mend the network, wait for each pool to be whole, and judge."""
        fleet = self.fleet
        fleet.loop.network.mend("partition")
        for host in self.hosts.values():
            await self.start(host)
        for pool in self.pools.values():
            await self._join_strays(pool)
        deadline = fleet.now + PATIENCE
        while problem := self._wrong_members():
            if fleet.now > deadline:
                self.violations.append(problem)
                return
            await asyncio.sleep(1)
        for pool in self.pools.values():
            await self._remove_departed(pool)
        await asyncio.sleep(CALM)
        for pool in self.pools.values():
            await self._judge(pool)
        for host in self.hosts.values():
            host.disk.overdue += not_run(host.disk)
            host.disk.owed.clear()
            host.disk.has_joined = True
        self.is_calm = True

    async def judge_debts(self) -> None:
        """After the last calm, give each handler a run in which it can be told of its losses."""
        self.covered["owed, but not run"] += any(one.disk.overdue for one in self.hosts.values())
        for host in self.hosts.values():
            for is_deployment in sorted({event.is_deployment for event in untold(host.disk)}):
                await self.fire(host, f"last{len(self.events)}", is_deployment=is_deployment)
                await asyncio.sleep(NEWS_TIME)
            if lost := untold(host.disk):
                self.violations.append(f"D11 {host.name} has not run {lost}, and was not told")

    async def _join_strays(self, pool: Pool) -> None:
        """People run ``gossip join`` at a stray member whose seeds they have all taken away."""
        first, *others = self.hosts_of(pool)
        names = {host.name for host in self.hosts_of(pool)}
        for host in others:
            is_joined = self._members(host).get(first.node_name) is MemberStatus.ALIVE
            if host.seeds.isdisjoint(names) and not is_joined:
                address = self.fleet.loop.machines[first.name].ip
                await self.request(host, "PUT", f"/v1/agent/join/{address}")

    def _members(self, host: Host) -> dict[str, MemberStatus]:
        members = self.fleet.monitor(host.name).agent.cluster.members()
        return {one.name: one.status for one in members}

    def _wrong_members(self) -> str:
        """Return a violation unless every agent sees exactly its own pool alive."""
        for host in self.hosts.values():
            members = self._members(host)
            alive = {name for name in members if members[name] is MemberStatus.ALIVE}
            expected = {one.node_name for one in self.hosts_of(host.pool)}
            if alive != expected:
                rule = "D6" if alive - expected else "D10"
                return f"{rule} {host.name} sees {sorted(alive)} instead of {sorted(expected)}"
        return ""

    async def _remove_departed(self, pool: Pool) -> None:
        """People remove the machines that they took away. A former name needs no command."""
        hosts = self.hosts_of(pool)
        for name in sorted(pool.departed - {host.node_name for host in hosts}):
            for host in hosts:  # a member may miss a prune, and no push/pull repeats it
                if host is hosts[0] or name in self._members(host):
                    await self.fleet.force_leave(name, at=host.name, prune=True)
        pool.departed.clear()

    async def _judge(self, pool: Pool) -> None:
        views = [await self.view(host) for host in self.hosts_of(pool)]
        self.violations += judge_pool(pool, views)
        for view in views:
            view.host.disk.retained = view.retained
            view.host.disk.brought = list(view.aside)
            self.covered["set aside"] += bool(view.aside)
            self.covered[f"receipts gives {2 if view.objection else 0}"] += 1
            facts = f"retains {view.retained}, aside {view.aside}, {view.objection or 'status 0'}"
            self.fleet.note(f"  {view.host.name} in {pool.name}: {facts}")
