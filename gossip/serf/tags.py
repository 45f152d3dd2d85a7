"""Encodes our tags so that nodes of this library recognize each other.

Tags are a msgpack map in the member's meta. Serf writes the shortest map header and we write the
longest (``map 32``). Every decoder accepts it and peers forward it unchanged, so it identifies this
library without a visible tag. `gossip.serf.leave` uses it to decide whether to wait for Serf
agents.

The byte `MARK` behind the map says that a member is *capable*: it stamps its events and answers
pulls. `WORKER_MARK` behind that says that it is a *worker*, for whose return nobody should wait.
Decoders ignore both, and they are left out if the tags fill the meta.
"""

import re
from functools import lru_cache
lazy from collections.abc import Mapping

from gossip.errors import ConfigError, WireError
from gossip.wire.codec import unpack
from gossip.wire.limits import META_MAX
from gossip.wire.values import decode_tags, encode_tags

__all__ = [
    "BACK_TAG",
    "DATACENTER_TAG",
    "HOLD_TAG",
    "MARK",
    "UNHEARD",
    "announces_restart",
    "encode_own_tags",
    "encoded_size",
    "is_capable",
    "is_our_kind",
    "is_worker",
    "promise_in",
    "tags_of",
]

OUR_HEADER = b"\xff\xdf"
MARK = b"\x01"
WORKER_MARK = b"\x02"
FIXMAP_LIMIT = 16
BACK_TAG = "gback"
"""``SECONDS`` on a member that returns after a shutdown, and ``SECONDS.KEY`` once it shuts down."""
HOLD_TAG = "ghold"
"""``SECONDS.END`` on a member in maintenance: the time that is left, and its end as a Unix time."""
DATACENTER_TAG = "dc"
UNHEARD = "unheard"
"""The key of a promise to return that a node has stored on a peer's behalf."""

_PROMISE = re.compile(r"(\d{1,6})\.(\w{1,16})", re.ASCII)


def encode_own_tags(tags: Mapping[str, str], *, marked: bool = True, worker: bool = False) -> bytes:
    """Encode our tags as member meta.

    Raises:
        ConfigError: it exceeds 512 bytes.
    """
    meta = _unmarked(tags)
    if len(meta) > META_MAX:
        raise ConfigError(f"tags of {len(meta)} bytes, encoded, exceed the limit of {META_MAX}")
    marks = MARK + WORKER_MARK if worker else MARK
    return (meta + marks)[:META_MAX] if marked else meta


def encoded_size(tags: Mapping[str, str]) -> int:
    """Return the bytes that these tags take of the 512 that a member has."""
    return len(_unmarked(tags))


def _unmarked(tags: Mapping[str, str]) -> bytes:
    plain = encode_tags(dict(tags))
    header = 2 if len(tags) < FIXMAP_LIMIT else 4  # magic and fixmap, or magic and map 16
    return OUR_HEADER + len(tags).to_bytes(4, "big") + plain[header:]


def tags_of(meta: bytes) -> dict[str, str]:
    """Decode a member's tags. Malformed tags read as empty, so the member can still join."""
    try:
        return decode_tags(meta)
    except WireError:
        return {}


def promise_in(tags: Mapping[str, str]) -> tuple[int, str] | None:
    """Return the seconds and the key of a member's promise to return, if it has shut down."""
    found = _PROMISE.fullmatch(tags.get(BACK_TAG, ""))
    return (int(found[1]), found[2]) if found else None


def announces_restart(tags: Mapping[str, str]) -> bool:
    """Whether a member with these tags has itself promised to return."""
    promise = promise_in(tags)
    return promise is not None and promise[1] != UNHEARD


def is_our_kind(meta: bytes) -> bool:
    """Whether a member with this meta runs this software."""
    return meta[:2] == OUR_HEADER


@lru_cache(maxsize=1024)
def is_capable(meta: bytes) -> bool:
    """Whether a member with this meta has the mark."""
    return _marks(meta).startswith(MARK)


def is_worker(meta: bytes) -> bool:
    """Whether a member with this meta is one of a service's worker processes."""
    return _marks(meta).startswith(MARK + WORKER_MARK)


def _marks(meta: bytes) -> bytes:
    """Return the bytes behind the tags. Decode the tags first, because one may end in a mark."""
    try:
        return unpack(meta[1:], "tags")[1] if is_our_kind(meta) else b""
    except WireError:
        return b""
