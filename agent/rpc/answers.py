"""Encodes responses and records. Lists of members are rendered in slices."""

import asyncio
from typing import Any
lazy from collections.abc import Mapping

from msgpack import Packer

from gossip.wire.address import parse_ip
from gossip.wire.codec import pack_current
from gossip.wire.rpc import encode_answer
lazy from gossip.events import Member

__all__ = ["encode"]

SLICE = 256
"""Members per turn of the event loop."""


async def encode(seq: int, body: Mapping[str, Any] | None, error: str) -> bytes:
    """Encode an answer. ``Members``, if present, is the last key and holds `Member` objects."""
    if body is None or not (members := body.get("Members")):
        return encode_answer(seq, body, error=error)
    start = encode_answer(seq, {**body, "Members": []}, error=error).removesuffix(pack_current([]))
    parts = [start, Packer().pack_array_header(len(members))]
    for count, member in enumerate(members, 1):
        parts.append(pack_current(_render(member)))
        if count % SLICE == 0:
            await asyncio.sleep(0)
    return b"".join(parts)


def _render(member: Member) -> dict[str, Any]:
    """A member as Serf's clients read it."""
    return {
        "Addr": parse_ip(member.addr),
        "DelegateCur": member.delegate_cur,
        "DelegateMax": member.delegate_max,
        "DelegateMin": member.delegate_min,
        "Name": member.name,
        "Port": member.port,
        "ProtocolCur": member.protocol_cur,
        "ProtocolMax": member.protocol_max,
        "ProtocolMin": member.protocol_min,
        "Status": member.status.name.lower(),
        "Tags": dict(member.tags),
    }
