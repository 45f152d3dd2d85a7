"""Decides what the answer to a question is: its code, its records and its reason."""

import random
import re
from dataclasses import dataclass, field, replace
from itertools import islice
from typing import NamedTuple
lazy from collections.abc import Iterator, Sequence

from dns.edns import EDECode
from dns.exception import DNSException
from dns.name import Name
from dns.rcode import Rcode
from dns.rdatatype import RdataType
from dns.reversename import ipv4_reverse_domain, ipv6_reverse_domain, to_address

from agent.dns import records
from agent.dns.names import Kind, Subject, subject_of
from agent.dns.records import Entry, Record
from agent.dns.sources import DeniedError, NoDatacenterError, UnansweredError
from agent.model.entries import Status
lazy from agent.agent import Agent
lazy from agent.dns.hosts import Host
lazy from agent.dns.sources import Sources
lazy from agent.dns.throttle import Throttle

__all__ = ["SLICE", "Outcome", "Question", "Zone"]

SLICE = 32
"""Records that are built or packed in one turn."""
MAX_ALIASES = 3
"""CNAME records that are followed for one question."""
MAX_FOLLOWED_TARGETS = 8
"""Targets of one SRV answer that are looked up because they are names under the domain."""
MAX_NAME_SERVERS = 3

_HEX_IP = re.compile(r"[0-9a-f]{8}|[0-9a-f]{32}")
_IP_SIZES = {RdataType.A: (4,), RdataType.AAAA: (16,), RdataType.ANY: (4, 16)}
_REVERSE_LABELS = {ipv4_reverse_domain: 4, ipv6_reverse_domain: 32}


class Question(NamedTuple):
    """One question.

    Attributes:
        most: more entries than this cannot fit. One more is returned to show that there are more.
        aliases: the names whose CNAME records have led to this question.
    """

    name: Name
    type: RdataType
    most: int
    aliases: tuple[Name, ...] = ()


@dataclass(slots=True)
class Outcome:
    """An answer. `reason` and `code` become its Extended DNS Error."""

    rcode: Rcode = Rcode.NOERROR
    entries: list[Entry] = field(default_factory=list)
    authority: Sequence[Entry] = ()
    reason: str = ""
    code: EDECode = EDECode.OTHER

    def doubted(self, doubt: str) -> Outcome:
        """Mark the answer as stale if there is a `doubt`."""
        if not doubt:
            return self
        is_missing = self.rcode is Rcode.NXDOMAIN
        code = EDECode.STALE_NXDOMAIN_ANSWER if is_missing else EDECode.STALE_ANSWER
        return replace(self, reason=f"{self.reason}; {doubt}".removeprefix("; "), code=code)


def _missing(reason: str) -> Outcome:
    return Outcome(Rcode.NXDOMAIN, reason=reason)


def _branch() -> Outcome:
    """NXDOMAIN would tell resolvers that no name below exists either (RFC 8020)."""
    return Outcome(reason="only names below this one have records")


class Zone:
    """Answers the questions to one agent."""

    def __init__(self, agent: Agent, sources: Sources, throttle: Throttle) -> None:
        self._agent, self._sources, self._throttle = agent, sources, throttle

    async def answer(self, question: Question) -> Outcome:
        """Answer a question of class IN."""
        try:
            return await self._route(question)
        except UnansweredError as error:
            is_denied = isinstance(error, DeniedError)
            code = EDECode.PROHIBITED if is_denied else EDECode.NO_REACHABLE_AUTHORITY
            return Outcome(Rcode.SERVFAIL, reason=str(error), code=code)

    async def _route(self, question: Question) -> Outcome:
        config = self._agent.config
        labels = [label.decode(errors="replace").lower() for label in question.name.labels[:-1]]
        for domain in config.dns_domains:
            if labels[-len(suffix := domain.split(".")) :] != suffix:
                continue
            subject = subject_of(labels[: -len(suffix)])
            subject = subject._replace(datacenter=subject.datacenter or config.datacenter)
            try:
                outcome = await self._about(subject, question, domain)
            except NoDatacenterError:
                outcome = _missing("unknown datacenter")
            if not outcome.entries:
                owner = Name(question.name.labels[-len(suffix) - 1 :])
                outcome.authority = [Entry(records.soa(owner, domain, config.dns_config))]
                outcome.reason = outcome.reason or "no record of this type"
            return outcome
        for origin, count in _REVERSE_LABELS.items():
            if question.name.is_subdomain(origin):
                return _branch() if len(labels) - 2 < count else await self._reverse(question)
        reason = "outside the domain, and there is no recursion"
        return Outcome(Rcode.REFUSED, reason=reason, code=EDECode.NOT_AUTHORITATIVE)

    async def _about(self, subject: Subject, question: Question, domain: str) -> Outcome:
        suffix = f"{subject.datacenter}.{domain}"
        match subject.kind:
            case Kind.SERVICE:
                return await self._service(subject, question, suffix)
            case Kind.NODE:
                return await self._node(subject, question)
            case Kind.MEMBERS:
                return await self._members(subject, question, suffix)
            case Kind.ADDRESS if _HEX_IP.fullmatch(subject.name):
                ip, ttl = bytes.fromhex(subject.name), self._agent.config.dns_config.node_ttl
                fits = len(ip) in _IP_SIZES.get(question.type, ())
                return Outcome(entries=[Entry(records.address(None, ttl, ip))] if fits else [])
            case Kind.DOMAIN:
                return await self._apex(question, domain, suffix)
            case Kind.BRANCH:
                exists = await self._sources.may_exist(subject.datacenter)
                return _branch() if exists else _missing("unknown datacenter")
            case _:
                return _missing("not the name of a node, a service or members")

    def _unknown(self, what: str) -> Outcome:
        """The same answer for what does not exist and for what the token may not read."""
        hint = ", or hidden by ACLs" if self._agent.config.acl_datacenter else ""
        return _missing(f"unknown {what}{hint}")

    async def _service(self, subject: Subject, question: Question, suffix: str) -> Outcome:
        config = self._agent.config
        every, doubt = await self._sources.service(subject.name, subject.datacenter)
        tagged = [one for one in every if subject.tag in one.tags] if subject.tag else every
        if config.dns_config.only_passing:
            healthy, fault = [o for o in tagged if o.status is Status.PASSING], "none passing"
        else:
            healthy, fault = [o for o in tagged if o.status is not Status.CRITICAL], "all critical"
        if not (hosts := self._sources.present(healthy, subject.datacenter, doubt)):
            # A tag with dots, or a name of RFC 2782, may continue to the left.
            ending = f".{subject.tag}"
            continues = any(tag.endswith(ending) for one in every for tag in one.tags)
            if continues if subject.tag else subject.name.startswith("_"):
                return _branch().doubted(doubt)
            if not tagged:
                return self._unknown("tag" if every else "service").doubted(doubt)
            count = f"{len(tagged)} instance{'s' * (len(tagged) != 1)}"
            fault += " or on nodes that failed or left" if healthy else ""
            return _missing(f"{count}, {fault}").doubted(doubt)
        ttl = config.dns_config.ttl_of(subject.name)
        return Outcome(entries=await self._listed(hosts, question, ttl, suffix)).doubted(doubt)

    async def _members(self, subject: Subject, question: Question, suffix: str) -> Outcome:
        if not (hosts := await self._sources.members(subject.name, subject.tag)):
            key, value = subject.name, subject.tag
            if not key or await self._sources.members(key, value, below=True):
                return _branch()
            hint = " that ACLs permit" if self._agent.config.acl_datacenter else ""
            return _missing(f"no such alive member{hint}")
        ttl = self._agent.config.dns_config.node_ttl
        return Outcome(entries=await self._listed(hosts, question, ttl, suffix))

    async def _node(self, subject: Subject, question: Question) -> Outcome:
        settings = self._agent.config.dns_config
        host, doubt = await self._sources.node(subject.name, subject.datacenter)
        if host is None or not self._sources.present([host], subject.datacenter, doubt):
            if await self._sources.has_node_below(subject.name, subject.datacenter):
                return _branch().doubted(doubt)
            missing = _missing("the node failed or left") if host else self._unknown("node")
            return missing.doubted(doubt)
        entries = await self._addresses([host], question, settings.node_ttl)
        texts = records.texts(None, settings.node_ttl, host.meta)
        if question.type is RdataType.TXT or (question.type is RdataType.ANY and host.ip):
            entries += map(Entry, texts)
        elif entries and settings.enable_additional_node_meta_txt:
            entries[0] = entries[0]._replace(texts=texts)
        return Outcome(entries=entries).doubted(doubt)

    async def _apex(self, question: Question, domain: str, suffix: str) -> Outcome:
        if question.type not in {RdataType.SOA, RdataType.NS, RdataType.ANY}:
            return _branch()
        settings = self._agent.config.dns_config
        servers = [
            Entry(
                records.pointer(RdataType.NS, None, settings.node_ttl, target),
                [records.address(target, settings.node_ttl, host.ip)],
            )
            for host in islice(_shuffled(await self._sources.servers()), MAX_NAME_SERVERS)
            if (target := records.target_of(host, suffix))
        ]
        if question.type is RdataType.NS:
            return Outcome(entries=servers)
        return Outcome(entries=[Entry(records.soa(None, domain, settings))], authority=servers)

    async def _reverse(self, question: Question) -> Outcome:
        config = self._agent.config
        try:
            ip = to_address(question.name)
        except DNSException, ValueError:
            return _missing("not an IP address")
        owner, doubt = await self._sources.owner_of(ip)
        target = records.name_of(f"{owner}.{config.datacenter}.{config.domain.strip('.')}")
        if target is None:
            return self._unknown("address").doubted(doubt)
        if question.type not in {RdataType.PTR, RdataType.ANY}:
            return Outcome(reason="no record of this type").doubted(doubt)
        return Outcome(entries=[Entry(records.pointer(RdataType.PTR, None, 0, target))]).doubted(
            doubt
        )

    async def _listed(
        self, hosts: Sequence[Host], question: Question, ttl: float, suffix: str
    ) -> list[Entry]:
        """Return the entries of hosts in random order, without duplicates."""
        if question.type is not RdataType.SRV:
            return await self._addresses(hosts, question, ttl)
        with_meta = self._agent.config.dns_config.enable_additional_node_meta_txt
        key, may_follow = (ttl, suffix, with_meta), MAX_FOLLOWED_TARGETS
        entries: dict[object, Entry] = {}
        for count, host in enumerate(_shuffled(hosts), 1):
            if len(entries) > question.most:
                break
            if key not in host.memo:
                host.memo[key] = records.service(host, ttl, suffix, with_meta=with_meta)
            if (entry := host.memo[key]) is not None:
                if not host.ip and may_follow:
                    may_follow -= 1
                    onward = question._replace(type=RdataType.ANY, most=MAX_NAME_SERVERS)
                    entry = entry._replace(extras=await self._follow(entry.answer.target, onward))
                entries[entry.answer.target.labels, host.port] = entry
            if count % SLICE == 0:
                await self._throttle.wait()
        return list(entries.values())

    async def _addresses(
        self, hosts: Sequence[Host], question: Question, ttl: float
    ) -> list[Entry]:
        """Return address records, or a CNAME record if no host has an IP address."""
        if question.type not in _IP_SIZES and question.type is not RdataType.CNAME:
            return []
        if not any(host.ip for host in hosts):
            if not (
                target := next(
                    filter(None, (records.name_of(h.address) for h in _shuffled(hosts))), None
                )
            ):
                return []
            alias = records.pointer(RdataType.CNAME, None, ttl, target)
            onward = (
                [] if question.type is RdataType.CNAME else await self._follow(target, question)
            )
            return [Entry(one) for one in (alias, *onward)]
        sizes = _IP_SIZES.get(question.type, ())
        limit = max(self._agent.config.dns_config.a_record_limit, 0) or question.most + 1
        limit = min(limit, question.most + 1)
        entries: dict[bytes, Entry] = {}
        fitting = [h for h in hosts if len(h.ip) in sizes or len(h.other_ip) in sizes]
        for count, host in enumerate(_shuffled(fitting), 1):
            for ip in (host.ip, host.other_ip):
                if len(ip) in sizes:
                    if (ttl, ip) not in host.memo:
                        host.memo[ttl, ip] = Entry(records.address(None, ttl, ip))
                    entries[ip] = host.memo[ttl, ip]
            if len(entries) >= limit:
                break
            if count % SLICE == 0:
                await self._throttle.wait()
        return list(entries.values())[:limit]

    async def _follow(self, target: Name, question: Question) -> list[Record]:
        """Return the addresses and aliases of a name, if it is under the domain."""
        aliases = (*question.aliases, question.name)
        if target in aliases or len(aliases) > MAX_ALIASES:
            return []
        outcome = await self.answer(question._replace(name=target, aliases=aliases))
        return [
            entry.answer._replace(owner=entry.answer.owner or target)
            for entry in outcome.entries
            if entry.answer.data.rdtype in {RdataType.A, RdataType.AAAA, RdataType.CNAME}
        ]


def _shuffled(hosts: Sequence[Host]) -> Iterator[Host]:
    """Yield hosts in random order, at a cost only for those that are taken."""
    rest = list(hosts)
    while rest:
        chosen = random.randrange(len(rest))
        rest[chosen], rest[-1] = rest[-1], rest[chosen]
        yield rest.pop()
