"""serfHealth: the leader writes into the catalog what gossip says about the members.

    alive     node with its address, `consul` service of a server, serfHealth passing
    failed    serfHealth critical; services and other checks are left as they are
    left      the node is removed, with everything on it
    reaped    likewise

Member events are acted on as they come. A pass over all members, at the start, where events were lost, and
then every `RECONCILE_INTERVAL`, repairs what was missed; it writes nothing where the catalog is right already. Nodes
that gossip does not know any more go with such a pass, but only those that were missing in the one before
too, and not while we are alone: a leader that starts again finds its pool bit by bit. Nodes that gossip knows
nothing of and that have no serfHealth check were registered by somebody else, and are never touched.

Where two members have one name but for its case, the catalog has one of them, and what the other one does
changes nothing there.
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
"""Members compared at a time in a pass; their writes share a sync of the disk."""

MAX_REFUSED = 256
"""Refusals of names that are remembered, each of which is logged once."""

ALIVE = "Agent alive and reachable"
FAILED = "Agent not live or unreachable"


def wanted(member: Member, catalog: Catalog, datacenter: str) -> CatalogWrite | None:
    """What has to be written for the catalog to say what gossip says about a member; None if nothing."""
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
    # The rest of the node is told by its own agent, perhaps at this moment.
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
    """Whether a node of the catalog is a member, and not another one that has its name in any case.

    A node that was renamed has the same ID, and is told from its former self by the spelling.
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
    """Keeps the catalog of our datacenter true to its pool.

    Args:
        cluster: the LAN pool.
        store: of the catalog.
        datacenter: whose members count.
        is_isolated: tells whether we are alone and should not be.
        interval: seconds between passes over all members.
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
        """Until the pool is closed."""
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
        """Have the agents of the pool know that somebody takes their registrations (again)."""
        try:
            await self._cluster.fire(
                NEW_LEADER, self._own_name.encode("utf-8", "surrogateescape"), coalesce=False
            )
        except GossipError as error:  # a name that is too long for an event
            log.warning("cannot announce the new leader error=%s", Value(error))

    async def _follow(self, events: AsyncIterator[object], until: float) -> bool:
        """Act on one event; True when it is time for a pass over all members."""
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
        """What is to be written about a member as it is now, which may be newer than an event."""
        member = self._cluster.member(name)
        if member is None:
            return None
        if name == self._own_name and member.status is not MemberStatus.ALIVE:
            return None  # we are leaving, and take nothing with us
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
        """Write what the catalog lacks of the members or has otherwise."""
        names = [member.name for member in self._cluster.members()]
        for at in range(0, len(names), TOGETHER):
            await self._write(map(self._wanted, names[at : at + TOGETHER]))
            await asyncio.sleep(0)  # a large pool does not hold the loop

    def _without_member(self) -> set[tuple[str, str]]:
        """Names and IDs of the nodes that an agent had and that are no member's now."""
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
        """Tell of other servers that lead: each has a catalog of its own, and clients ask either."""
        for member in self._cluster.members():
            server = server_of(member)
            is_rival = server is not None and server.bootstrap and not server.follows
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
                    continue  # the next pass tries again, and so on for as long as both are alive
                self._refused.append(str(error))
            log.warning("cannot reconcile a member error=%s", Value(error))

    async def _write_one(self, write: CatalogWrite) -> None:
        match write:
            case Registration(node=node, checks=checks):
                await self._store.register(write)
                status = checks[0].status
                log.info("member in the catalog node=%s status=%s", Value(node.node), status)
            case Deregistration(node=name):
                await self._store.deregister(write)
                log.info("member gone from the catalog node=%s", Value(name))
