"""Turns the bytes of a query into the bytes of its answer, trimmed to what the client can take."""

import struct
from functools import lru_cache
from typing import NamedTuple
lazy from collections import Counter
lazy from collections.abc import Sequence

from dns.edns import EDECode, EDEOption
from dns.flags import Flag
from dns.name import root
from dns.rcode import Rcode, to_flags
from dns.rdataclass import RdataClass
from dns.rdatatype import RdataType
from dns.rdtypes.ANY.OPT import OPT
from dns.renderer import ADDITIONAL, ANSWER, AUTHORITY, Renderer
lazy from dns.name import Name

from agent.config.dns import PLAIN_UDP
from agent.dns.queries import HEADER, Query, parse_query
from agent.dns.records import Record, record
from agent.dns.sources import Sources
from agent.dns.zone import SLICE, Outcome, Question, Zone
lazy from agent.agent import Agent
lazy from agent.dns.records import Entry
lazy from agent.dns.sources import Ask
lazy from agent.dns.throttle import Throttle
lazy from gossip.system.tasks import Tasks

__all__ = ["Responder"]

MAX_TCP = 65_535
"""Bytes in an answer over TCP."""

_TYPE_AND_CLASS = struct.Struct(">HH")
_ASKED_NAME = b"\xc0\x0c"
"""A pointer to the name in the question."""
_OPCODE = 0x7800
_ECHOED = int(Flag.RD | Flag.CD) | _OPCODE
_QR, _AA, _TC = int(Flag.QR), int(Flag.AA), int(Flag.TC)
_SMALLEST_RECORD = 16
_LAST_POINTER = 0x3FFF
"""A compressed name can point no further into a message."""
_UNSUPPORTED = frozenset({RdataType.AXFR, RdataType.IXFR, RdataType.MAILA, RdataType.MAILB})


class _Sections(NamedTuple):
    """The records of an answer. `opt` has at most one, which ends the additional section."""

    answers: list[Record]
    authority: list[Record]
    extras: list[Record]
    opt: list[Record]


class Responder:
    """Answers the queries to one agent, and counts them in `stats`."""

    def __init__(
        self, agent: Agent, ask: Ask, tasks: Tasks, throttle: Throttle, stats: Counter[str]
    ) -> None:
        self._agent, self._throttle, self._stats = agent, throttle, stats
        self._zone = Zone(agent, Sources(agent, ask, tasks, throttle), throttle)

    async def respond(self, data: bytes, *, tcp: bool) -> bytes | None:
        """Answer a query. Ignore DNS responses, so that two servers cannot keep each other busy."""
        flags = int.from_bytes(data[2:4], "big")
        if len(data) < HEADER.size or flags & _QR:
            self._stats["ignored"] += 1
            return None
        self._stats["queries"] += 1
        id_, flags = int.from_bytes(data[:2], "big"), _QR | flags & _ECHOED
        if flags & _OPCODE or (query := parse_query(data)) is None:
            rcode = Rcode.NOTIMP if flags & _OPCODE else Rcode.FORMERR
            answer = HEADER.pack(id_, flags | rcode, 0, 0, 0, 0)
        else:
            settings = self._agent.config.dns_config
            if query.payload > settings.udp_size:
                query = query._replace(payload=settings.udp_size)
            size = MAX_TCP if tcp else query.payload
            most = size // _SMALLEST_RECORD
            if size == PLAIN_UDP:
                most = min(max(settings.udp_answer_limit, 1), most)
            outcome = _refusal(query) or await self._zone.answer(
                Question(query.name, query.type, most)
            )
            more_flags, sections = self._fit(query, outcome, size, most)
            answer = await self._render(id_, flags | more_flags, query, sections)
            rcode = outcome.rcode
            if outcome.code in {EDECode.STALE_ANSWER, EDECode.STALE_NXDOMAIN_ANSWER}:
                self._stats["stale"] += 1
        self._stats[rcode.name.lower()] += 1
        return answer

    def _fit(self, query: Query, outcome: Outcome, size: int, most: int) -> tuple[int, _Sections]:
        """Return the flags of an outcome, and its records that fit into `size` bytes."""
        flags = outcome.rcode & 0xF
        if outcome.rcode in {Rcode.NOERROR, Rcode.NXDOMAIN}:
            flags |= _AA
        opt = [_opt(query, outcome)] if query.edns >= 0 else []
        question_end = HEADER.size + _length(query.name) + _TYPE_AND_CLASS.size
        # The owner of OPT is the root, which is a byte shorter than a pointer.
        room = _Room(size, question_end + sum(one.size - 1 for one in opt))
        answers = room.take(outcome.entries[:most])
        authority = room.take(outcome.authority)
        room.take_texts(outcome.entries[: len(answers)])
        if len(answers) < len(outcome.entries):
            self._stats["trimmed"] += 1
            if self._marks_truncated(query, size, len(answers)):
                flags |= _TC
        return flags, _Sections(answers, authority, room.extras, opt)

    async def _render(self, id_: int, flags: int, query: Query, sections: _Sections) -> bytes:
        answers, authority, extras, opt = sections
        if not (authority or extras or any(one.owner for one in answers)):
            # Only the asked name occurs, so there is next to nothing to compress.
            parts = [
                HEADER.pack(id_, flags, 1, len(answers), 0, len(opt)),
                *[len(label).to_bytes() + label for label in query.name.labels],
                _TYPE_AND_CLASS.pack(query.type, query.kind),
                *[_ASKED_NAME + one.packed for one in answers],
                *[b"\0" + one.packed for one in opt],
            ]
            return b"".join(parts)
        renderer = Renderer(id_, flags)
        renderer.add_question(query.name, query.type, query.kind)
        for section, found in (ANSWER, answers), (AUTHORITY, authority), (ADDITIONAL, extras + opt):
            for count, one in enumerate(found, 1):
                renderer.add_rdataset(
                    section, one.owner or query.name, one.data, want_shuffle=False
                )
                if one.target is not None:  # the owners of additional records can point to it
                    start = renderer.output.tell() - _length(one.target)
                    if start <= _LAST_POINTER:
                        renderer.compress.setdefault(one.target, start)
                if count % SLICE == 0:
                    await self._throttle.wait()
        renderer.write_header()
        return bytes(renderer.get_wire())

    def _marks_truncated(self, query: Query, size: int, count: int) -> bool:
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


def _refusal(query: Query) -> Outcome | None:
    if query.edns > 0:
        return Outcome(Rcode.BADVERS)
    if query.type in _UNSUPPORTED:
        return Outcome(Rcode.NOTIMP, reason="no zone transfers", code=EDECode.NOT_SUPPORTED)
    if query.kind not in {RdataClass.IN, RdataClass.ANY}:
        return Outcome(Rcode.REFUSED, reason="only class IN", code=EDECode.NOT_SUPPORTED)
    return None


def _opt(query: Query, outcome: Outcome) -> Record:
    if not (outcome.reason or outcome.rcode or query.subnet):
        return _plain_opt(query.payload, query.edns_flags)
    reasons = [EDEOption(outcome.code, outcome.reason)] if outcome.reason else []
    data = OPT(query.payload, RdataType.OPT, [*query.subnet, *reasons])
    return record(root, to_flags(outcome.rcode)[1] | query.edns_flags, data)


@lru_cache(maxsize=16)
def _plain_opt(payload: int, flags: int) -> Record:
    return record(root, flags, OPT(payload, RdataType.OPT, []))
