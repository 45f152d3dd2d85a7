"""The messages with which a member asks a peer about its keys; see `gossip.serf.keys.returns`.

Both travel as encrypted user messages over TCP. They name keys only by `gossip.wire.keyring.key_id`.
"""

from dataclasses import dataclass
from typing import Final

from gossip.errors import WireError
from gossip.wire.codec import StateScanner, pack_large
from gossip.wire.limits import NAME_MAX

__all__ = ["RETIRED_MAX", "RetiredAnswer", "RetiredRequest", "decode_retired", "key_ids"]

RETIRED_MAX: Final = 256
"""Most removals of keys that a member remembers and lists."""
_TYPE: Final = b"\x43"
_REQUEST, _ANSWER = 0, 1
_LAYER: Final = "retired"


@dataclass(slots=True)
class RetiredRequest:
    """Asks whoever can decrypt it about its keys. It has the asker's name and address."""

    sender: str
    addr: bytes
    port: int

    def encode(self) -> bytes:
        """Write the message with its Serf type byte."""
        return _TYPE + pack_large([_REQUEST, self.sender, self.addr, self.port])


@dataclass(slots=True)
class RetiredAnswer:
    """What `sender` knows.

    Attributes:
        retired: the ID of each retired key, once for each of its removals.
        spares: the IDs of its installed keys besides the primary one.
        lists_asker: it lists the asker at the asker's address, with any status.
    """

    sender: str
    retired: tuple[int, ...]
    spares: tuple[int, ...]
    lists_asker: bool

    def encode(self) -> bytes:
        """Write the message with its Serf type byte."""
        items = [_ANSWER, self.sender, list(self.retired), list(self.spares), self.lists_asker]
        return _TYPE + pack_large(items)


def decode_retired(body: bytes) -> RetiredRequest | RetiredAnswer:
    """Decode what follows the Serf type byte. Later releases may append to each list.

    Raises:
        WireError: it is malformed.
    """
    match StateScanner(body, _LAYER).value():
        case [0, bytes(sender), bytes(addr), int(port), *_]:
            return RetiredRequest(_name(sender), addr, port)
        case [1, bytes(sender), list(retired), list(spares), bool(lists_asker), *_]:
            return RetiredAnswer(_name(sender), key_ids(retired), key_ids(spares), lists_asker)
    raise WireError("retired: it is neither a request nor an answer", layer=_LAYER)


def _name(data: bytes) -> str:
    if not 0 < len(data) <= NAME_MAX:
        raise WireError(f"retired: a name does not have 1 to {NAME_MAX} bytes", layer=_LAYER)
    return data.decode("utf-8", "surrogateescape")


def key_ids(value: object) -> tuple[int, ...]:
    """Return the newest `RETIRED_MAX` IDs of a decoded list. Anything else in it is ignored."""
    items = value[-RETIRED_MAX:] if type(value) is list else ()
    return tuple(item for item in items if type(item) is int and item >= 0)
