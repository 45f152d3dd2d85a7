"""Turns the bytes of a query into the bytes of its answer, trimmed to what the client can take."""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, NamedTuple

from dns.edns import ECSOption, EDECode, EDEOption
from dns.exception import DNSException
from dns.flags import EDNSFlag, Flag
from dns.message import from_wire
from dns.name import root
from dns.rcode import Rcode, to_flags
from dns.rdataclass import RdataClass
from dns.rdatatype import RdataType
from dns.rdtypes.ANY.OPT import OPT
from dns.renderer import ADDITIONAL, ANSWER, AUTHORITY, Renderer

from agent.dns.records import Record, record
from agent.dns.sources import Sources
from agent.dns.zone import SLICE, Outcome, Question, Zone

if TYPE_CHECKING:
    from collections import Counter
    from collections.abc import Sequence

    from dns.edns import Option
    from dns.name import Name

    from agent.agent import Agent
    from agent.dns.records import Entry
    from agent.dns.sources import Ask
    from agent.dns.turns import Turns
    from gossip.system.tasks import Tasks

__all__ = ["Responder"]

PLAIN_UDP, MAX_UDP, MAX_TCP = 512, 65_507, 65_535
"""Bytes in an answer: over UDP without EDNS, with it (the largest datagram), and over TCP."""

_HEADER = 12
_OPCODE = 0x7800
_ECHOED = int(Flag.RD | Flag.CD) | _OPCODE
_QR, _AA, _TC = int(Flag.QR), int(Flag.AA), int(Flag.TC)
_DO = int(EDNSFlag.DO)
_SMALLEST_RECORD = 16
_LAST_POINTER = 0x3FFF
"""A compressed name can point no further into a message."""
_UNSUPPORTED = frozenset({RdataType.AXFR, RdataType.IXFR, RdataType.MAILA, RdataType.MAILB})


class _Query(NamedTuple):
    """What we need of a query.

    Attributes:
        edns: the version, or -1 without EDNS.
        payload: the size of a UDP answer that both sides can handle.
        edns_flags: those that the answer repeats (RFC 3225, section 3).
    """

    name: Name
    type: RdataType
    kind: RdataClass
    edns: int
    payload: int
    edns_flags: int
    subnet: Sequence[Option]


class Responder:
    """Answers the queries to one agent, and counts them in `stats`."""

    def __init__(
        self, agent: Agent, ask: Ask, tasks: Tasks, turns: Turns, stats: Counter[str]
    ) -> None:
        self._agent, self._turns, self._stats = agent, turns, stats
        self._zone = Zone(agent, Sources(agent, ask, tasks, turns), turns)

    async def respond(self, data: bytes, *, tcp: bool) -> bytes | None:
        """Answer a query. Ignore DNS responses, so that two servers cannot keep each other busy."""
        flags = int.from_bytes(data[2:4], "big")
        if len(data) < _HEADER or flags & _QR:
            self._stats["ignored"] += 1
            return None
        self._stats["queries"] += 1
        renderer = Renderer(int.from_bytes(data[:2], "big"), _QR | flags & _ECHOED)
        if flags & _OPCODE or (query := _parse(data)) is None:
            rcode = Rcode.NOTIMP if flags & _OPCODE else Rcode.FORMERR
            renderer.flags |= rcode
        else:
            size = MAX_TCP if tcp else query.payload
            most = size // _SMALLEST_RECORD
            if size == PLAIN_UDP:
                most = min(max(self._agent.config.dns_config.udp_answer_limit, 1), most)
            outcome = _refusal(query) or await self._zone.answer(
                Question(query.name, query.type, most)
            )
            await self._render(renderer, query, outcome, size, most)
            rcode = outcome.rcode
            if outcome.code in {EDECode.STALE_ANSWER, EDECode.STALE_NXDOMAIN_ANSWER}:
                self._stats["stale"] += 1
        self._stats[rcode.name.lower()] += 1
        renderer.write_header()
        return bytes(renderer.get_wire())

    async def _render(
        self, renderer: Renderer, query: _Query, outcome: Outcome, size: int, most: int
    ) -> None:
        renderer.flags |= outcome.rcode & 0xF
        if outcome.rcode in {Rcode.NOERROR, Rcode.NXDOMAIN}:
            renderer.flags |= _AA
        renderer.add_question(query.name, query.type, query.kind)
        opt = [_opt(query, outcome)] if query.edns >= 0 else []
        # The owner of OPT is the root, which is a byte shorter than a pointer.
        room = _Room(size, renderer.output.tell() + sum(one.size - 1 for one in opt))
        answers = room.take(outcome.entries[:most])
        authority = room.take(outcome.authority)
        room.take_texts(outcome.entries[: len(answers)])
        if len(answers) < len(outcome.entries):
            self._stats["trimmed"] += 1
            if self._marks_truncated(query, size, len(answers)):
                renderer.flags |= _TC
        sections = ((ANSWER, answers), (AUTHORITY, authority), (ADDITIONAL, room.extras + opt))
        for section, found in sections:
            for count, one in enumerate(found, 1):
                renderer.add_rdataset(
                    section, one.owner or query.name, one.data, want_shuffle=False
                )
                if one.target is not None:  # the owners of additional records can point to it
                    start = renderer.output.tell() - _length(one.target)
                    if start <= _LAST_POINTER:
                        renderer.compress.setdefault(one.target, start)
                if count % SLICE == 0:
                    await self._turns.wait()

    def _marks_truncated(self, query: _Query, size: int, count: int) -> bool:
        """Whether an answer that was trimmed to `count` records gets the TC flag."""
        settings = self._agent.config.dns_config
        if settings.enable_truncate is not None:
            return settings.enable_truncate or not count
        is_plain = query.edns < 0 and size == PLAIN_UDP
        return not is_plain or count < max(settings.udp_answer_limit, 1)


class _Room:
    """The bytes that are left in an answer, and the additional records that have been let in."""

    def __init__(self, size: int, used: int) -> None:
        self.extras: list[Record] = []
        self._left = size - used
        self._compresses = size <= _LAST_POINTER
        self._end = used  # of the answer and authority sections
        self._owners: dict[tuple[bytes, ...], bool] = {}  # whether a pointer reaches the name

    def take(self, entries: Sequence[Entry]) -> list[Record]:
        """Let in the first entries that fit with their additional records. Return their answers."""
        taken = []
        for entry in entries:
            owner = entry.extras[0].owner if entry.extras else None
            extras = () if owner is not None and owner.labels in self._owners else entry.extras
            self._end += entry.answer.size
            compressed = self._compresses or (self._end <= _LAST_POINTER and len(extras) == 1)
            if not self._spend([entry.answer, *extras], compressed=compressed):
                break
            taken.append(entry.answer)
            self.extras += extras
            if owner is not None:
                self._owners.setdefault(owner.labels, compressed)
        return taken

    def take_texts(self, entries: Sequence[Entry]) -> None:
        """Let in the TXT records of the first nodes that fit."""
        for node, texts in {one.texts[0].owner: one.texts for one in entries if one.texts}.items():
            compressed = node is None or self._owners.get(node.labels, False)
            if not self._spend(texts, compressed=compressed):
                break
            self.extras += texts

    def _spend(self, found: Sequence[Record], *, compressed: bool) -> bool:
        size = sum(
            one.size + (0 if compressed or one.owner is None else _length(one.owner))
            for one in found
        )
        if fits := size <= self._left:
            self._left -= size
        return fits


def _length(name: Name) -> int:
    return len(name.labels) + sum(map(len, name.labels))


def _parse(data: bytes) -> _Query | None:
    """Parse a query, or return None if it is damaged or has not one question."""
    try:
        message = from_wire(data)
        subnet = [
            ECSOption(one.address, one.srclen, 0)
            for one in message.options
            if isinstance(one, ECSOption)
        ]
    except (DNSException, ValueError):
        return None
    if len(message.question) != 1:
        return None
    (asked,) = message.question
    payload, flags = min(max(message.payload, PLAIN_UDP), MAX_UDP), int(message.ednsflags) & _DO
    return _Query(asked.name, asked.rdtype, asked.rdclass, message.edns, payload, flags, subnet[:1])


def _refusal(query: _Query) -> Outcome | None:
    if query.edns > 0:
        return Outcome(Rcode.BADVERS)
    if query.type in _UNSUPPORTED:
        return Outcome(Rcode.NOTIMP, reason="no zone transfers", code=EDECode.NOT_SUPPORTED)
    if query.kind not in {RdataClass.IN, RdataClass.ANY}:
        return Outcome(Rcode.REFUSED, reason="only class IN", code=EDECode.NOT_SUPPORTED)
    return None


def _opt(query: _Query, outcome: Outcome) -> Record:
    if not (outcome.reason or outcome.rcode or query.subnet):
        return _plain_opt(query.payload, query.edns_flags)
    reasons = [EDEOption(outcome.code, outcome.reason)] if outcome.reason else []
    data = OPT(query.payload, RdataType.OPT, [*query.subnet, *reasons])
    return record(root, to_flags(outcome.rcode)[1] | query.edns_flags, data)


@lru_cache(maxsize=16)
def _plain_opt(payload: int, flags: int) -> Record:
    return record(root, flags, OPT(payload, RdataType.OPT, []))
