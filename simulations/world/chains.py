"""Track causal chains: how many packets a message crossed without waiting for a timer.

Depth is tracked per message, because packets also piggyback unrelated broadcasts. A broadcast that
waited for a tick or token starts a new chain. A message created while handling a packet, such as a
reply, refutation or accusation, extends that packet's longest chain.
"""

lazy from collections.abc import Mapping, Sequence

from gossip.errors import WireError
lazy from simulations.world.host import Host

__all__ = ["NOTHING", "Depths", "depths_of"]

type Depths = Mapping[bytes, int]
"""The chain depth of each message."""
NOTHING: Depths = {}


def depths_of(
    host: Host, data: bytes, now: float, messages: Sequence[bytes] | None = None
) -> dict[bytes, int]:
    """Return the depth of each message in a packet that `host` sends, counting this packet.

    The packet is decoded unless the caller knows its `messages`.
    """
    if messages is None:
        messages = _messages(host, data)
    heard_at, heard = host.heard
    reading = heard if heard_at == now else NOTHING
    if not reading:
        return dict.fromkeys(messages, 1)
    made_now = 1 + max(reading.values())
    depths = {}
    for message in messages:
        if depth := reading.get(message):
            depths[message] = depth + 1
        else:
            depths[message] = 1 if _waited(host, message) else made_now
    return depths


def _messages(host: Host, data: bytes) -> list[bytes]:
    try:
        return host.node.membership.packet_codec.decode(data)
    except WireError:  # the key was just removed
        return [data]


def _waited(host: Host, message: bytes) -> bool:
    """Return whether the broadcast was received from a peer earlier."""
    broadcast = host.node.membership.dissemination._index.get(message)  # noqa: SLF001
    return broadcast is not None and bool(broadcast.known)
