"""Reconciliation: the leader mirrors gossip membership into the catalog.

    alive          node and address, `consul` service of a server, serfHealth passing
    failed         serfHealth critical; services and other checks are unchanged
    left, reaped   the node is removed with its services and checks

Member events are applied as they arrive. A pass over all members repairs any differences at
startup, after lost events, and every `RECONCILE_INTERVAL`.

A node unknown to gossip is removed only after two consecutive passes, and never while the leader is
isolated, because a restarted leader finds its pool gradually. Unknown nodes without a serfHealth
check were registered externally and are never touched.

If two members' names differ only in case, the catalog keeps one and ignores the other.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from typing import TYPE_CHECKING

from agent.catalog.definitions import CONSUL_SERVICE
from agent.logs.lines import Value
from agent.pools.servers import server_of
from agent.pools.user_events import NEW_LEADER
from agent.store.entries import (
    SERF_CHECK,
    CheckEntry,
    Deregistration,
    NameTakenError,
    NodeEntry,
    Registration,
    ServiceEntry,
    Status,
    are_two_nodes,
    folded,
)
from gossip.errors import GossipError
from gossip.events import (
    MemberFailed,
    MemberJoined,
    MemberLeft,
    MemberReaped,
    MemberStatus,
    MemberUpdated,
)

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterable

    from agent.store.catalog import Catalog
    from agent.store.entries import CatalogWrite
    from agent.store.store import Store
    from gossip.aio import Cluster
    from gossip.events import Member

__all__ = ["RECONCILE_INTERVAL", "Reconciler", "wanted"]

log = logging.getLogger(__name__)

RECONCILE_INTERVAL = 60.0
"""Seconds between passes over all members."""
TOGETHER = 256
"""Members per batch of a full pass. The writes of a batch share one disk sync."""

MAX_REFUSED = 256
"""Limit on the name conflicts that are remembered so as to log each only once."""

ALIVE = "Agent alive and reachable"
FAILED = "Agent not live or unreachable"


def wanted(member: Member, catalog: Catalog, datacenter: str) -> CatalogWrite | None:
    """Return the write that brings a member's catalog entry in line with gossip, if any."""
    if member.tags.get("role") not in {"consul", "node"} or member.tags.get("dc") != datacenter:
        return None
    match member.status:
        case MemberStatus.ALIVE:
            return _alive(member, catalog)
        case MemberStatus.FAILED:
            return _failed(member, catalog)
        case MemberStatus.LEFT:
            return _gone(member, catalog)
        case _:
            return None


def _alive(member: Member, catalog: Catalog) -> CatalogWrite | None:
    known = catalog.node(member.name)
    service = _consul_service(member)
    node = NodeEntry(node=member.name, address=member.addr, id=member.tags.get("id", ""))
    if known is not None:
        stored = known.services.get(CONSUL_SERVICE)
        is_right = (
            _is_of(known.node, member)
            and (known.node.id or not node.id)
            and known.node.address == member.addr
            and (
                service is None
                or (
                    stored is not None
                    and stored.meta == service.meta
                    and stored.port == service.port
                )
            )
        )
        if is_right and _has_status(catalog, member.name, Status.PASSING):
            return None
    check = _serf_check(member.name, Status.PASSING, ALIVE)
    # Keep the details that the node's own agent writes, possibly concurrently.
    return Registration(
        node=node, service=service, checks=(check,), keep_details=True, owns_name=True
    )


def _failed(member: Member, catalog: Catalog) -> CatalogWrite | None:
    known = catalog.node(member.name)
    if known is None or not _is_of(known.node, member):
        return None
    if _has_status(catalog, member.name, Status.CRITICAL):
        return None
    check = _serf_check(member.name, Status.CRITICAL, FAILED)
    return Registration(node=known.node, checks=(check,), keep_node=True)


def _gone(member: Member, catalog: Catalog) -> CatalogWrite | None:
    known = catalog.node(member.name)
    if known is None or not _is_of(known.node, member):
        return None
    return Deregistration(node=member.name, node_id=member.tags.get("id", ""))


def _is_of(node: NodeEntry, member: Member) -> bool:
    """Whether a catalog node is this member, rather than another with the same folded name.

    A renamed node keeps its ID, so the exact spelling is compared too.
    """
    node_id = member.tags.get("id", "")
    if not node_id or not node.id:
        return True
    return not are_two_nodes(node.id, node_id) and node.node == member.name


def _serf_check(node: str, status: Status, output: str) -> CheckEntry:
    return CheckEntry(
        node=node, check_id=SERF_CHECK, name="Serf Health Status", status=status, output=output
    )


def _has_status(catalog: Catalog, node: str, status: Status) -> bool:
    """Whether the node's serfHealth check has this status."""
    check = catalog.check(node, SERF_CHECK)
    return check is not None and check.status is status


def _consul_service(member: Member) -> ServiceEntry | None:
    """The service by which clients find a server, with the metadata that Consul gives it."""
    server = server_of(member)
    if server is None:
        return None
    meta = {
        "non_voter": "false",
        "raft_version": member.tags.get("raft_vsn", ""),
        "serf_protocol_current": str(member.protocol_cur),
        "serf_protocol_max": str(member.protocol_max),
        "serf_protocol_min": str(member.protocol_min),
        "version": member.tags.get("build", "").partition(":")[0],
    }
    _, port = server.address
    return ServiceEntry(
        node=member.name, id=CONSUL_SERVICE, service=CONSUL_SERVICE, port=port, meta=meta
    )


_FOLLOWED = (MemberJoined, MemberUpdated, MemberFailed, MemberLeft, MemberReaped)


class Reconciler:
    """Keeps the catalog in step with the LAN pool.

    Members of other datacenters are ignored. `is_isolated` returns True if this agent is cut off
    from the pool. `interval` is the number of seconds between full passes.
    """

    def __init__(
        self,
        cluster: Cluster,
        store: Store,
        datacenter: str,
        *,
        is_isolated: Callable[[], bool],
        interval: float = RECONCILE_INTERVAL,
    ) -> None:
        self._cluster = cluster
        self._store = store
        self._datacenter = datacenter
        self._is_isolated = is_isolated
        self._interval = interval
        self._own_name = cluster.config.name
        self._missing: set[tuple[str, str]] = set()  # names and IDs
        self._refused: deque[str] = deque(maxlen=MAX_REFUSED)

    async def run(self) -> None:
        """Reconcile until the pool is closed."""
        events = self._cluster.subscribe(kinds=_FOLLOWED)
        loop = asyncio.get_running_loop()
        try:
            await self._announce_leader()
            while True:
                await self.full_pass()
                next_pass = loop.time() + self._interval
                while not await self._follow(events, next_pass):
                    pass
        except StopAsyncIteration:
            pass
        finally:
            events.close()

    async def _announce_leader(self) -> None:
        """Fire the event that makes all agents sync with the new leader."""
        try:
            await self._cluster.fire(
                NEW_LEADER, self._own_name.encode("utf-8", "surrogateescape"), coalesce=False
            )
        except GossipError as error:  # a name that is too long for an event
            log.warning("cannot announce the new leader error=%s", Value(error))

    async def _follow(self, events: AsyncIterator[object], until: float) -> bool:
        """Handle one event. Return True when a full pass is due."""
        try:
            async with asyncio.timeout_at(until):
                event = await anext(events)
        except TimeoutError:
            return True
        match event:
            case MemberJoined() | MemberUpdated() | MemberFailed() | MemberLeft():
                await self._write([self._wanted(event.member.name)])
            case MemberReaped():
                await self._write([self._reaped(event.member)])
            case _:  # events were lost, as when a thousand members join at once
                await self._compare_members()
        return False

    def _wanted(self, name: str) -> CatalogWrite | None:
        """Return the write for a member's current state, which may be newer than the event."""
        member = self._cluster.member(name)
        if member is None:
            return None
        if name == self._own_name and member.status is not MemberStatus.ALIVE:
            return None  # a leaving leader does not deregister itself
        return wanted(member, self._store.catalog, self._datacenter)

    def _reaped(self, member: Member) -> CatalogWrite | None:
        if self._cluster.member(member.name) is not None:
            return None  # it came back
        catalog = self._store.catalog
        return _gone(member, catalog) if catalog.check(member.name, SERF_CHECK) else None

    async def full_pass(self) -> None:
        """Compare all members and the catalog."""
        self._look_for_rivals()
        await self._compare_members()
        missing = set() if self._is_isolated() else self._without_member()
        gone = sorted(missing & self._missing)
        self._missing = missing - set(gone)
        for at in range(0, len(gone), TOGETHER):
            await self._write(
                Deregistration(node=name, node_id=node_id)
                for name, node_id in gone[at : at + TOGETHER]
            )

    async def _compare_members(self) -> None:
        """Write the member entries that are missing or outdated."""
        names = [member.name for member in self._cluster.members()]
        for at in range(0, len(names), TOGETHER):
            await self._write(map(self._wanted, names[at : at + TOGETHER]))
            await asyncio.sleep(0)  # keep the loop responsive in a large pool

    def _without_member(self) -> set[tuple[str, str]]:
        """Return the name and ID of each node that has serfHealth but is no longer a member."""
        members: dict[str, list[Member]] = {}
        for member in self._cluster.members():
            members.setdefault(folded(member.name), []).append(member)
        catalog = self._store.catalog
        return {
            (node.node, node.id)
            for node in catalog.nodes()
            if not any(_is_of(node, member) for member in members.get(folded(node.node), ()))
            and catalog.check(node.node, SERF_CHECK)
        }

    def _look_for_rivals(self) -> None:
        """Log other leaders. Each has its own catalog, so clients would get conflicting answers."""
        for member in self._cluster.members():
            server = server_of(member)
            is_rival = (
                server is not None
                and server.bootstrap
                and not (server.follows or server.is_elected)
            )
            if member.status is MemberStatus.ALIVE and is_rival and member.name != self._own_name:
                log.error(
                    "two servers are in bootstrap mode, and only one may be other=%s",
                    Value(member.name),
                )

    async def _write(self, writes: Iterable[CatalogWrite | None]) -> None:
        todo = [self._write_one(write) for write in writes if write is not None]
        for error in filter(None, await asyncio.gather(*todo, return_exceptions=True)):
            if not isinstance(error, GossipError):
                raise error
            if isinstance(error, NameTakenError):
                if str(error) in self._refused:
                    continue  # it recurs on every pass while both members are alive
                self._refused.append(str(error))
            log.warning("cannot reconcile a member error=%s", Value(error))

    async def _write_one(self, write: CatalogWrite) -> None:
        await self._store.write(write, as_leader=True)
        match write:
            case Registration(node=node, checks=checks):
                status = checks[0].status
                log.info("member in the catalog node=%s status=%s", Value(node.node), status)
            case Deregistration(node=name):
                log.info("member gone from the catalog node=%s", Value(name))
