"""Where DNS answers come from: the servers, the cache of their answers, and the member table.

Each query asks a server, so that an answer shows every earlier change. A name that is asked often
is followed with a blocking query instead. If no server answers, the cache does. Nodes that gossip
reports as failed or left are left out of every answer, because the catalog may not know yet.

Queries that arrive together share a request. A followed name is asked again when its answer is 5 s
old, or after ``cache_max_age`` with ``use_cache``, to notice a silent server. Once gossip reports
all servers as failed, every cached answer is marked as stale. A cached answer serves only the same
token with the same rules. If a token's renewal takes over 1 s, its last rights apply, unless
``acl_down_policy`` is ``deny``.
"""

import asyncio
import json
import logging
from collections import Counter
from collections.abc import Awaitable, Callable
from functools import partial
from math import inf
from typing import NamedTuple
from urllib.parse import quote

from agent.dns.hosts import Host, instances_in, node_in
from agent.dns.members import MemberTable
from agent.forward.cache import Freshness, Result
from agent.forward.forwarder import NO_PATH
from agent.forward.messages import Answer
from agent.http.cached import cache_scope
from agent.logs.lines import Value
from gossip.errors import GossipError
from gossip.events import MemberStatus
lazy from agent.acl.rights import Rights
lazy from agent.agent import Agent
lazy from agent.dns.throttle import Throttle
lazy from gossip.aio import Cluster
lazy from gossip.events import Member
lazy from gossip.system.tasks import Tasks

__all__ = [
    "Ask",
    "DeniedError",
    "Found",
    "NoDatacenterError",
    "Sources",
    "UnansweredError",
]

log = logging.getLogger(__name__)

type Ask = Callable[[str, str], Awaitable[Answer]]
"""Answers a GET of the HTTP API, given its target and a token."""

PATIENCE = 1.0
"""Seconds to wait for a server if the cache or the member table could answer."""
TIMEOUT = 3.0
"""Seconds to wait otherwise. Resolvers give up after 5."""
MAX_LOOKUPS = 256
"""Different requests to servers at one time."""
OFTEN = 20
"""Queries for one name within a second, from which it is followed."""
OFTEN_AGE = 0.05
"""Seconds for which an answer for such a name is reused if the cache cannot follow it."""
FOLLOWED_AGE = 5.0
"""Seconds without a server's answer after which such a name is asked although it is followed."""
REUSE_PER_NODE = 0.002
"""Seconds per entry for which the list of nodes with dots is reused. Each unknown node needs it."""
MAX_COUNTED = 4096
"""Names whose queries are counted in one second."""
WARNING_INTERVAL = 60.0
"""Seconds between warnings about the token."""

_NO_PATIENCE = 0.001
_FROM_GOSSIP = "no server, from gossip"


class UnansweredError(Exception):
    """Nobody can tell. The text may be shown to any client."""


class DeniedError(UnansweredError):
    """The token is unknown, or cannot be checked."""


class NoDatacenterError(Exception):
    """The servers do not know the datacenter."""


class Found[T](NamedTuple):
    """The result of a lookup. `doubt` says why it may be out of date, if it may."""

    value: T
    doubt: str = ""


class Sources:
    """The lookups of one agent. They raise `UnansweredError` and `NoDatacenterError`."""

    def __init__(self, agent: Agent, ask: Ask, tasks: Tasks, throttle: Throttle) -> None:
        self._agent, self._ask, self._tasks, self._throttle = agent, ask, tasks, throttle
        self._clock = asyncio.get_running_loop().time
        self._lookups: dict[str, asyncio.Future[Result]] = {}
        self._asked: Counter[str] = Counter()
        self._asked_often: set[str] = set()
        self._second = 0
        self._scope: tuple[str, str] | None = None
        self._tables: dict[Cluster, MemberTable] = {}
        self._dotted_nodes: Counter[str] = Counter()  # by datacenter
        self._warned_at = -inf

    # The catalog

    async def service(self, name: str, datacenter: str) -> Found[list[Host]]:
        """Return all instances of a service, whatever their health."""
        config = self._agent.config
        own_names = [
            f"{name}.service{place}.{domain}"
            for place in ("", f".{datacenter}")
            for domain in config.dns_domains
        ]
        read = partial(instances_in, own_names=own_names)
        found = await self._catalog(f"/v1/health/service/{quote(name, safe='')}?", datacenter, read)
        if not found.value:
            await self._warn_if_hidden("service", name)
        return found

    async def node(self, name: str, datacenter: str) -> Found[Host | None]:
        """Return a node or a member. Without a server, what gossip knows takes precedence."""
        is_member = await self._member(name, datacenter) is not None
        target = f"/v1/catalog/node/{quote(name, safe='')}?"
        try:
            host, doubt = await self._catalog(
                target, datacenter, node_in, PATIENCE if is_member else TIMEOUT
            )
        except UnansweredError:
            if not is_member and not await self._has_member_below(name, datacenter):
                raise
            host, doubt = None, "no server"
        if (doubt or host is None) and (member := await self._member(name, datacenter)):
            host = Host(member.name, member.addr, meta=host.meta if host else {})
            doubt = doubt and _FROM_GOSSIP
        if host is None:
            await self._warn_if_hidden("node", name)
        return Found(host, doubt)

    async def has_node_below(self, name: str, datacenter: str) -> bool:
        """Whether a node or member is known whose name ends in a dot and `name`."""
        if await self._has_member_below(name, datacenter):
            return True
        target = "/v1/catalog/nodes?filter=" + quote('"." in Node') + "&"
        reuse = self._dotted_nodes[datacenter] * REUSE_PER_NODE
        try:
            (count, parents), _ = await self._catalog(
                target, datacenter, _parents_in, 2 * PATIENCE, reuse=reuse
            )
        except UnansweredError:
            return False
        self._dotted_nodes[datacenter] = count
        return name in parents

    async def owner_of(self, ip: str) -> Found[str]:
        """Return ``<node>.node`` or ``<service>.service`` for an address, or else ""."""
        datacenter, text = self._agent.config.datacenter, json.dumps(ip)
        tagged = f"ServiceTaggedAddresses.lan_ipv{6 if ':' in ip else 4}.Address"
        try:
            names, doubt = await self._search("nodes", f"Address=={text}")
            if nodes := self.present([Host(name, ip) for name in names], datacenter, doubt):
                return Found(f"{nodes[0].node}.node", doubt)
            condition = f"ServiceAddress=={text} or {tagged}=={text}"
            names, doubt = await self._search("services", condition)
        except UnansweredError:
            if owner := await self._member_at(ip):
                return Found(owner, _FROM_GOSSIP)
            raise
        return Found(f"{names[0]}.service" if names else await self._member_at(ip), doubt)

    async def _search(self, path: str, condition: str) -> Found[list[str]]:
        # Such a list changes with every node, so following it would cost more than it saves.
        target = f"/v1/catalog/{path}?filter={quote(condition)}&"
        return await self._catalog(target, self._agent.config.datacenter, _names_in, reuse=0.0)

    async def may_exist(self, datacenter: str) -> bool:
        """Whether a datacenter exists, or no server is there to tell."""
        config = self._agent.config
        if datacenter == config.datacenter or self._lacks_servers():
            return True
        try:
            found = await self._catalog("/v1/catalog/datacenters?", config.datacenter, json.loads)
        except UnansweredError:
            return True
        return datacenter in found.value

    def _lacks_servers(self) -> bool:
        config = self._agent.config
        return not (config.server or any(s.ours for s in self._agent.servers.of(config.datacenter)))

    async def _catalog[T](
        self,
        target: str,
        datacenter: str,
        read: Callable[[bytes], T],
        within: float = TIMEOUT,
        *,
        reuse: float | None = None,
    ) -> Found[T]:
        """Complete a target that ends in ``?`` or ``&``, and read the answer to it.

        With `reuse`, the target is never followed, and its answer serves for that many seconds.
        """
        config = self._agent.config
        settings, is_remote = config.dns_config, datacenter != config.datacenter
        target += f"dc={quote(datacenter, safe='')}" if is_remote else ""
        target += f"&stale&max_stale={settings.max_stale:.3f}s" if settings.may_be_stale else ""
        key = f"dns {await self._cache_scope()} {target}"
        freshness = self._freshness(key, datacenter, reuse)
        result = self._agent.cache.fresh(key, freshness)
        answer, age, is_stale = result or await self._look_up(key, target, freshness, within)
        if answer.status == 403:
            raise self._denied(answer.body[:200].decode(errors="replace"))
        if answer.status != 200:
            is_pathless = is_remote and NO_PATH.encode() in answer.body
            if is_pathless and not await self.may_exist(datacenter):
                raise NoDatacenterError
            raise UnansweredError("no server answers")
        doubt = ""
        if is_stale:
            if not settings.may_be_stale or (age or 0) > settings.max_stale:
                raise UnansweredError("no server answers")
            doubt = f"no server, the answer is {age:.0f} s old"
        elif answer.headers.get("X-Consul-KnownLeader") == "false":
            doubt = "no leader"
        return Found(self._agent.cache.parsed(key, answer, read), doubt)

    def _freshness(self, key: str, datacenter: str, reuse: float | None) -> Freshness:
        config, servers = self._agent.config, self._agent.servers
        settings = config.dns_config
        max_stale = settings.max_stale if settings.may_be_stale else 0.0
        is_cut_off = (
            config.server and datacenter != config.datacenter and not servers.of(datacenter)
        )
        if is_cut_off or self._lacks_servers():  # a failed server may still hold our requests
            return Freshness(0.0, max_stale, _NO_PATIENCE, follows=False)
        if reuse is not None:
            return Freshness(min(reuse, max_stale), max_stale, PATIENCE, follows=False, reuse=reuse)
        if settings.use_cache:
            max_age = min(max(settings.cache_max_age, 0) or inf, max_stale or inf)
            return Freshness(max_age, max_stale, PATIENCE)
        if max_stale and self._is_asked_often(key):
            return Freshness(min(FOLLOWED_AGE, max_stale), max_stale, PATIENCE, reuse=OFTEN_AGE)
        return Freshness(0.0, max_stale, PATIENCE, follows=False)

    def _is_asked_often(self, key: str) -> bool:
        if (second := int(self._clock())) != self._second:
            often = {name for name, count in self._asked.items() if count >= OFTEN}
            self._asked_often = often if second == self._second + 1 else set()
            self._asked, self._second = Counter(), second
        if len(self._asked) < MAX_COUNTED or key in self._asked:
            self._asked[key] += 1
        return key in self._asked_often or self._asked[key] >= OFTEN

    async def _look_up(self, key: str, target: str, freshness: Freshness, within: float) -> Result:
        """Read through the cache, once for all equal queries that arrive meanwhile."""
        if key not in self._lookups:
            if len(self._lookups) >= MAX_LOOKUPS:
                raise UnansweredError("too many lookups are pending")
            self._lookups[key] = asyncio.get_running_loop().create_future()
            self._tasks.spawn(self._read(key, target, freshness, self._agent.config.dns_token))
        lookup = self._lookups[key]
        await asyncio.wait([lookup], timeout=within)
        await self._throttle.wait()
        if not lookup.done():
            raise UnansweredError("no server answers in time")
        return lookup.result()

    async def _read(self, key: str, target: str, freshness: Freshness, token: str) -> None:
        async def fetch(index: int, wait: float) -> Answer:
            if token != self._agent.config.dns_token:
                return Answer(403, b"it has just changed")
            if self._lacks_servers():  # beside genuine Consul, each request would log a warning
                return Answer(500, b"")
            return await self._ask(
                target + (f"&index={index}&wait={wait:.3f}s" if index else ""), token
            )

        try:
            self._lookups[key].set_result(await self._agent.cache.read(key, fetch, freshness))
        finally:
            del self._lookups[key]

    # The member table

    async def members(self, key: str = "", value: str = "", *, below: bool = False) -> list[Host]:
        """Return the alive members that the token may read, or those of them with a tag.

        With `below`, the tag's value must end in a dot and `value`.
        """
        rights = await self._rights()
        return self._table().select(rights, key, value, below=below)

    async def servers(self) -> list[Host]:
        """Return the alive servers that the token may read, or else this agent."""
        rights, own = await self._rights(), self._agent.cluster.local_member()
        servers = self._agent.servers.of(self._agent.config.datacenter)
        hosts = [Host(one.name, one.address[0]) for one in servers] or [Host(own.name, own.addr)]
        return [host for host in hosts if rights is None or rights.reads("node", host.node)]

    def present(self, hosts: list[Host], datacenter: str, doubt: str) -> list[Host]:
        """Leave out the hosts whose nodes gossip reports as failed or left."""
        if datacenter == self._agent.config.datacenter:
            table, is_stale = self._table(), bool(doubt)
            if is_stale or table.departed:
                return [one for one in hosts if not table.is_gone(one, is_stale=is_stale)]
        elif self._agent.wan and (departed := self._table(self._agent.wan.cluster).departed):
            # A server that has left the WAN pool may still run.
            failed = {name for name, one in departed.items() if one.status is MemberStatus.FAILED}
            return [one for one in hosts if f"{one.node.lower()}.{datacenter}" not in failed]
        return hosts

    async def _member(self, name: str, datacenter: str) -> Member | None:
        if datacenter != self._agent.config.datacenter:
            return None
        rights = await self._rights()
        member = self._table().by_name.get(name)
        return member if member and (rights is None or rights.reads("node", member.name)) else None

    async def _member_at(self, ip: str) -> str:
        rights = await self._rights()
        name = self._table().name_at(rights, ip)
        return name and f"{name}.node"

    async def _has_member_below(self, name: str, datacenter: str) -> bool:
        rights, is_local = await self._rights(), datacenter == self._agent.config.datacenter
        return is_local and self._table().has_name_below(rights, name)

    def _table(self, pool: Cluster | None = None) -> MemberTable:
        """Return the current members of a pool, by default of the LAN pool."""
        pool = pool or self._agent.cluster
        table = self._tables.get(pool)
        if table is None or table.version != pool.members_version:
            table = self._tables[pool] = MemberTable(pool.members(), pool.members_version)
        return table

    # The token

    async def _cache_scope(self) -> str:
        agent = self._agent
        if not agent.config.acl_datacenter:
            return ""
        token = agent.config.dns_token
        scope = await self._checked(cache_scope(agent, token, PATIENCE))
        # A token that may do everything during an outage may also have its earlier answers.
        if self._scope is None or self._scope[0] != token or not agent.acl.allows_all:
            self._scope = token, scope
        return self._scope[1]

    async def _rights(self) -> Rights | None:
        config = self._agent.config
        if not config.acl_datacenter:
            return None
        return await self._checked(self._agent.acl.rights(config.dns_token, patience=PATIENCE))

    async def _checked[T](self, check: Awaitable[T]) -> T:
        try:
            async with asyncio.timeout(TIMEOUT):
                result = await check
        except TimeoutError:
            raise UnansweredError("the token cannot be checked in time") from None
        except GossipError as error:
            raise self._denied(str(error)) from None
        await self._throttle.wait()
        return result

    def _denied(self, reason: str) -> DeniedError:
        self._warn("DNS fails, because its token was refused error=%s", Value(reason))
        return DeniedError("the agent's token was refused")

    async def _warn_if_hidden(self, resource: str, name: str) -> None:
        if (rights := await self._rights()) is None:
            return
        text = "DNS leaves out what its token (acl.tokens.dns) may not read missing=%s:read name=%s"
        if not rights.reads(resource, name):
            self._warn(text, resource, Value(name))
        elif resource == "service" and not rights.reads("node", ""):
            self._warn(text, "node", Value(f"nodes of {name}"))

    def _warn(self, text: str, *values: object) -> None:
        if self._clock() >= self._warned_at + WARNING_INTERVAL:
            self._warned_at = self._clock()
            log.warning(text, *values)


def _parents_in(body: bytes) -> tuple[int, set[str]]:
    """Read a list of nodes. Return its length, and all that follows a dot in their names."""
    names = [name.lower().split(".") for name in _names_in(body)]
    return len(names), {".".join(one[start:]) for one in names for start in range(1, len(one))}


def _names_in(body: bytes) -> list[str]:
    """Read a list of nodes, or the object of services."""
    return [one if isinstance(one, str) else one["Node"] for one in json.loads(body)]
