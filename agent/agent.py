"""Agent: a member of the LAN pool, a server also of the WAN pool, and what the HTTP interface asks.

It owns the pools and the buffer of recent user events. Nothing here knows HTTP; `agent.process.run` puts
the two together and lives as long as the process.
"""

from __future__ import annotations

import asyncio
import logging
import random
from contextlib import contextmanager
from ipaddress import ip_address
from typing import TYPE_CHECKING

from agent.acl.resolver import Resolver
from agent.forward.forwarder import Forwarder
from agent.local.anti_entropy.catalogs import ForwardedCatalog
from agent.local.anti_entropy.own_entry import node_entry
from agent.local.anti_entropy.schedule import Syncer
from agent.local.state import LocalState
from agent.logs.lines import Value
from agent.logs.stream import LogStream
from agent.overload import BusyError
from agent.pools.coordinate_table import CoordinateTable
from agent.pools.coordinates import datacenter_coordinates
from agent.pools.events import EventBuffer, UserEvent, new_event
from agent.pools.merge import address_problem, lan_problem
from agent.pools.pool import Pool
from agent.pools.seeds import SeedSettings
from agent.pools.servers import Servers, server_of
from agent.pools.user_events import NEW_LEADER, UserEvents
from agent.pools.wan import WanPool
from gossip.errors import GossipError
from gossip.events import (
    MemberJoined,
    MemberUpdated,
    NameConflictLost,
    QueryReceived,
)
from gossip.events import UserEvent as SerfEvent
from gossip.tasks import Tasks

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from agent.config.reload import Reloader
    from agent.config.schema import AgentConfig
    from agent.leadership.leader import Leader
    from agent.pools.coordinates import DatacenterCoordinates
    from agent.pools.servers import Server
    from agent.store.entries import NodeEntry
    from agent.store.store import Store
    from agent.tls.contexts import Tls
    from agent.watches.watcher import Watches
    from gossip.config import Config
    from gossip.events import Event, Member
    from gossip.subscriptions import Subscription

__all__ = ["Agent"]

log = logging.getLogger(__name__)

MAX_ASKING = 64
"""Queries of clients that wait for replies at the same time; a pool can have 256 open."""


class Agent:
    """One agent. Everything runs on the loop that called `start`.

    Args:
        config: its settings.
        node_id: its UUID, see `agent.config.node_id.ensure_node_id`.
        pool: settings of the LAN pool; None takes those that `config` gives.
        wan_pool: the same for the WAN pool of a server.
        logs: what watchers of the log see; None shows them nothing.

    Attributes:
        lan: the LAN pool.
        wan: the WAN pool; None on clients and where it is turned off.
        cluster: the member of the LAN pool that we are.
        seeds: of the LAN pool.
        logs: the recent lines of the log, and those to come.
        events: the recent user events.
        answering: each tells whether something outside of the pool may answer queries of a name.
        local: the services and checks of this agent.
        leading: our part in leading the datacenter; None on agents that never do.
        store: the catalog that we keep while we lead; likewise.
        coordinate_table: the coordinates that we list while we lead; likewise.
        servers: who can be asked on behalf of a datacenter.
        forwarder: asks them.
        acl: finds the rights of tokens.
        tls: the certificates for connections among agents; None without any.
        sync: tells the catalog of `local`.
        http_port: of the HTTP interface, which sets it when the system chose one.
        reloader: reads the configuration again; set by whoever read it first.
        watches: those of the configuration; set by whoever serves what they ask for.
        hide_secrets: hides those of `config` in the log; set by whoever writes the log.
        finished: the exit code, once there is a reason to end: a leave over HTTP, or joining in vain.
    """

    def __init__(
        self,
        config: AgentConfig,
        node_id: str,
        *,
        pool: Config | None = None,
        wan_pool: Config | None = None,
        logs: LogStream | None = None,
    ) -> None:
        self.config = config
        self.node_id = node_id
        self.events = EventBuffer()
        self.answering: list[Callable[[str], bool]] = []
        self.logs = logs or LogStream()
        self.http_port = config.ports.http
        self.reloader: Reloader | None = None
        self.watches: Watches | None = None
        self.hide_secrets: Callable[[], None] = lambda: None
        self.connections: dict[str, Callable[[], Mapping[str, int]]] = {}  # counts of each listener
        self.finished: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self.leading: Leader | None = None
        if config.leads:
            from agent.leadership.leader import Leader  # noqa: PLC0415 - SQLite is for those who have a catalog

            self.leading = Leader(config, node_id, changed=self._follow_leader)
        self.store: Store | None = self.leading.store if self.leading else None
        self.lan = Pool(
            "lan",
            self._claiming(pool or config.gossip_config(node_id)),
            rule=self._lan_rule,
            node_id=node_id,
            snapshot=config.snapshot_path("local"),
            keyring_file=config.keyring_path("local"),
            seeds=SeedSettings.of(config),
            give_up=self._give_up,
        )
        self.cluster = self.lan.cluster
        self.seeds = self.lan.seeds
        self.coordinate_table = CoordinateTable(self.lan, self.store) if self.store else None
        self.wan: WanPool | None = None
        if config.runs_wan:
            wan_pool = self._claiming(wan_pool or config.wan_gossip_config(node_id))
            self.wan = WanPool(config, wan_pool, self.cluster, give_up=self._give_up)
        self._pools: list[Pool] = [self.lan, *([self.wan] if self.wan else [])]
        self._server_port: int | None = None
        self.local = LocalState(config, config.local_dir)
        self.servers = Servers(
            self.cluster, self.wan.cluster if self.wan else None, config.datacenter
        )
        self.tls: Tls | None = None
        self.forwarder = Forwarder(
            self.servers,
            config.node_name,
            is_server=config.server,
            source="" if ip_address(config.bind_addr).is_unspecified else config.bind_addr,
            tls=lambda: self.tls,
        )
        self.acl = Resolver(
            lambda: self.config, lambda: self.store if self.leads else None, self.forwarder
        )
        catalog = ForwardedCatalog(self.forwarder, lambda: self.config)
        self.sync = Syncer(
            self.local,
            self.leading.catalog_of_node(catalog) if self.leading else catalog,
            node=self._catalog_node,
            members=lambda: len(self.cluster.members()),
            update_interval=config.check_update_interval,
            rng=random.Random(),
        )
        self._syncing: asyncio.Task[None] | None = None
        self._watching_dates: asyncio.Task[None] | None = None
        self._user_events = UserEvents(
            self.cluster, self.events, config.node_name, self.local.services.values()
        )
        self._asking = 0
        self._leaving: asyncio.Task[None] | None = None
        self._tasks = Tasks(log)

    # Life

    async def start(self) -> None:
        """Become a pool of one, or two, and look for those that we belonged to when we ran last.

        Raises:
            OSError: a gossip address cannot be bound.
            ConfigError: an address, a tag, a certificate, a snapshot or the catalog is not usable.
        """
        self.use_certificates(await self.read_certificates(self.config))
        if self.leading is not None:
            await self.leading.open()
        await self.local.start()
        for pool in self._pools:
            await pool.start()
        if self.wan and not self.config.ports.serf_wan:  # only now the port is known
            await self.announce(self.config)
        self._syncing = self._tasks.spawn(self.sync.run())
        # From now on, not from when the task has its first turn: nothing that is fired meanwhile is lost.
        self._tasks.spawn(self._follow_events(self.cluster.subscribe()))
        if self.leading is not None:
            work = self.leading.run(self.cluster, is_isolated=lambda: self.seeds.isolated)
            self._tasks.spawn(work)

    async def read_certificates(self, config: AgentConfig) -> Tls | None:
        """The certificates that a configuration names, if any.

        Raises:
            ConfigError: one of them cannot be used.
        """
        if not config.tls.has_files:
            return None
        from agent.tls.contexts import load_tls  # noqa: PLC0415 - few agents have some

        return await asyncio.to_thread(load_tls, config)

    def use_certificates(self, tls: Tls | None) -> None:
        """Use these for new connections, and log their expiry once a day."""
        if self._watching_dates is not None:
            self._watching_dates.cancel()
        self.tls = tls
        self._watching_dates = None if tls is None else self._tasks.spawn(tls.watch())

    async def join_configured(self) -> None:
        """Join what the configuration names; see `Pool.join_configured`.

        Raises:
            JoinError: none of the addresses to join at start answers.
        """
        for pool in self._pools:
            await pool.join_configured()

    async def reload(self) -> list[str]:
        """Read the configuration again; see `Reloader.reload`.

        Raises:
            GossipError: it has mistakes, and nothing was changed; or there is none to read.
        """
        if self.reloader is None:
            raise GossipError("there is no configuration to read again")
        return await self.reloader.reload()

    @property
    def leaving(self) -> bool:
        """Whether `leave` has been called."""
        return self._leaving is not None

    async def leave(self) -> None:
        """Leave gracefully, then finish with exit code 0. Goes on when the caller is cancelled.

        The WAN pool comes first, so that nobody there sends us requests when the LAN does without us.
        """
        if self._leaving is None:
            self._leaving = self._tasks.spawn(self._leave())
        await asyncio.shield(self._leaving)

    async def _leave(self) -> None:
        if self._syncing is not None:
            self._syncing.cancel()  # or we might be in the catalog again after the leader removed us
        if self.leading is not None:
            await self.leading.resign()
        for pool in reversed(self._pools):
            await pool.leave()
        self._finish(0)

    async def stop(self) -> None:
        """End everything at once; without `leave` before, the others see a failure. Idempotent."""
        await self._tasks.cancel()
        await self.local.stop()
        await self.acl.close()
        await self.forwarder.close()
        for pool in reversed(self._pools):
            await pool.stop()
        if self.leading is not None:
            await self.leading.close()

    def _give_up(self) -> None:
        self._finish(1)

    def _finish(self, code: int) -> None:
        if not self.finished.done():
            self.finished.set_result(code)

    # Members

    def _lan_rule(self, member: Member) -> str | None:
        config = self.config
        return address_problem(member, config.serf_lan_allowed_cidrs) or lan_problem(
            member, config.datacenter, strict=config.strict_merge
        )

    async def announce(self, config: AgentConfig) -> None:
        """Tell the pools the tags of a configuration, with the ports that are open.

        Raises:
            ConfigError: they do not fit; nothing was told, as the LAN pool is first and gets the most.
        """
        for pool in self._pools:
            wan_port = max(self.wan_port, 0) if pool is self.lan else 0
            tags = config.member_tags(
                self.node_id, wan_port=wan_port, server_port=self._server_port
            )
            await pool.cluster.set_tags(tags | (self.leading.tags if self.leading else {}))

    @property
    def wan_port(self) -> int:
        """Of our WAN pool; -1 without one."""
        return self.wan.cluster.local_address[1] if self.wan else -1

    async def join(self, address: str, *, wan: bool = False) -> int:
        """Join the pool of a node; returns how many of its addresses answered.

        Raises:
            JoinError: none did.
            GossipError: we have no WAN pool to join with.
        """
        pool = self._wan_pool("join WAN cluster") if wan else self.lan
        return await pool.cluster.join([address])

    async def force_leave(self, name: str, *, prune: bool = False, wan: bool = False) -> bool:
        """Declare that a failed member left, or forget it; False if nobody has that name.

        Args:
            name: in the LAN pool; a server leaves the WAN pool too.
            prune: forget it.
            wan: act on the WAN pool only, where the name is ``<node>.<datacenter>``.

        Raises:
            GossipError: the news could not be told in time, or we have no WAN pool.
        """
        if wan:
            pool = self._wan_pool("force-leave a node from the WAN cluster")
            found = await pool.force_leave(name, prune=prune)
        else:
            found = await self.lan.force_leave(name, prune=prune)
            if self.wan:
                full_name = self.wan.full_name(name)
                found |= await self.wan.force_leave(full_name, prune=prune)
        if self.leading and self.leading.give_up(name):
            found = True
        if not found:
            log.warning("force-leave of an unknown node name=%s", Value(name))
        return found

    def _wan_pool(self, purpose: str) -> WanPool:
        if not self.config.server:
            raise GossipError(f"Must be a server to {purpose}")
        if self.wan is None:
            raise GossipError("WAN Federation is disabled")
        return self.wan

    # Keys and queries

    @property
    def encrypted(self) -> bool:
        """Whether the LAN pool has a key, configured or from its keyring file."""
        return bool(self.cluster.node.keyring)

    @contextmanager
    def asking(self) -> Iterator[None]:
        """Take one of the places for queries of clients, so that those for keys always have one.

        Raises:
            BusyError: there is none.
        """
        if self._asking >= MAX_ASKING:
            raise BusyError("too many queries wait for replies")
        self._asking += 1
        try:
            yield
        finally:
            self._asking -= 1

    def may_answer(self, name: str) -> bool:
        """Whether this node has somebody who may answer queries of that name."""
        return self.cluster.handles_query(name) or any(one(name) for one in self.answering)

    def datacenters(self) -> list[str]:
        """The datacenters that we know: our own first, then those of the WAN pool by name."""
        own = self.config.datacenter
        others = self.wan.datacenters() - {own} if self.wan else set()
        return [own, *sorted(others)]

    # Servers, as far as gossip tells

    @property
    def leads(self) -> bool:
        """Whether this agent leads its datacenter now: it alone answers for the catalog then."""
        return self.leading is not None and self.leading.leads

    def _claiming(self, pool: Config) -> Config:
        """The settings of a pool that knows from the first packet whether we lead."""
        return pool.replace(tags={**pool.tags, **self.leading.tags}) if self.leading else pool

    async def _follow_leader(self) -> None:
        """Have the pools know whether we lead, and the leader our services and checks."""
        self.sync.compare_soon()
        await self.announce(self.config)

    def leader(self) -> str:
        """``ip:port`` of the server that leads our datacenter, ourselves or another; empty if none does."""
        return self.servers.leader(ourselves=self.leads)

    def peers(self) -> list[str]:
        """``ip:port`` of the leader and of the other servers; empty without a leader."""
        return self.servers.peers(ourselves=self.leads)

    async def announce_server_port(self, port: int) -> None:
        """Tell the pools on which port this server takes what is forwarded to it.

        Raises:
            ConfigError: the tags are too long with it.
        """
        self._server_port = port
        await self.announce(self.config)

    def _catalog_node(self) -> NodeEntry:
        wan = self.wan.cluster.local_address[0] if self.wan else ""
        return node_entry(self.config, self.node_id, self.cluster.local_address[0], wan)

    def datacenter_coordinates(self) -> list[DatacenterCoordinates]:
        """The coordinates of the servers of each datacenter that is known."""
        wan = self.wan.cluster if self.wan else None
        return datacenter_coordinates(self.cluster, self.config.datacenter, wan)

    # User events

    async def fire_serf(
        self, name: str, payload: bytes = b"", *, coalesce: bool = True
    ) -> UserEvent:
        """Fire a plain Serf event; see `UserEvents.fire_serf`.

        Raises:
            GossipError: nothing was sent.
        """
        return await self._user_events.fire_serf(name, payload, coalesce=coalesce)

    def read_event(self, received: SerfEvent) -> UserEvent | None:
        """What a user event of the pool says; None if it is not meant for us. See `UserEvents.read`.

        Raises:
            GossipError: it cannot be read.
        """
        return self._user_events.read(received)

    async def fire(
        self,
        name: str,
        payload: bytes = b"",
        *,
        node: str = "",
        service: str = "",
        tag: str = "",
    ) -> UserEvent:
        """Fire a user event in our datacenter; the result has no Lamport time yet.

        Args:
            name: without any prefix.
            payload: opaque bytes.
            node: filter on node names.
            service: filter on services.
            tag: filter on the tags of the same services.

        Raises:
            GossipError: nothing was sent; see `UserEvents.fire`.
        """
        event = new_event(name, payload, node=node, service=service, tag=tag)
        await self._user_events.fire(event)
        return event

    def _follow_server(self, server: Server | None) -> None:
        """A server appeared, or changed what it tells."""
        if server is None:
            return
        self.sync.compare_soon()
        if self.config.server and not server.ours:
            log.warning(
                "this server has no Raft and must not be among Consul servers: leave server off name=%s",
                Value(server.name),
            )

    async def _follow_events(self, events: Subscription[Event]) -> None:
        announced = self.cluster.local_address
        async for event in events:
            match event:
                case SerfEvent():
                    self._user_events.receive(event)
                    if event.name == NEW_LEADER:
                        self.sync.compare_soon()
                case QueryReceived():
                    pass  # whoever registered a handler for it answers
                case NameConflictLost():
                    log.error("another node has our name, shutting down name=%s", event.name)
                    self._finish(1)
                case _:
                    self.lan.log_change(event)
                    if isinstance(event, MemberJoined | MemberUpdated):
                        self._follow_server(server_of(event.member))
                    if self.cluster.local_address != announced:
                        announced = self.cluster.local_address
                        self.sync.compare_soon()
