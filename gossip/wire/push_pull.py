"""The body of a push/pull: every member that the sender knows, and the state of the layer above."""

from dataclasses import dataclass, field
from enum import IntEnum

from gossip.wire.codec import Fields, meta, name, pack, raw, u16, u32, uint

__all__ = ["NodeState", "PushPull", "PushPullNode", "push_pull_node_from"]


class NodeState(IntEnum):
    """A member's state as push/pull carries it."""

    ALIVE = 0
    SUSPECT = 1
    DEAD = 2
    LEFT = 3


@dataclass(slots=True)
class PushPullNode:
    """One member as the sender of a push/pull knows it."""

    name: str
    addr: bytes
    port: int
    meta: bytes
    incarnation: int
    state: int
    vsn: bytes

    def encode(self) -> bytes:
        """Write the record; it has no type byte."""
        return pack(
            {
                "Addr": self.addr or None,
                "Incarnation": self.incarnation,
                "Meta": self.meta or None,
                "Name": self.name,
                "Port": self.port,
                "State": self.state,
                "Vsn": self.vsn or None,
            }
        )


@dataclass(slots=True)
class PushPull:
    """A full state: every member the sender knows, and the state of the layer above.

    `skipped` counts received records that were dropped for an oversized name or meta. Serf agents
    forward such records, so rejecting the whole state would let one bad member isolate this node.

    `recipient` names the only node that may accept the state, or is empty. It is our addition, which
    memberlist ignores.
    """

    join: bool
    nodes: list[PushPullNode]
    user_state: bytes
    skipped: int = field(default=0, compare=False)
    recipient: str = ""

    def encode(self) -> bytes:
        """Write the message with its type byte."""
        return self.around([node.encode() for node in self.nodes])

    def around(self, records: list[bytes]) -> bytes:
        """Write the message, given the encoding of its records."""
        header: dict[str, object] = {
            "Join": self.join,
            "Nodes": len(self.nodes),
            "UserStateLen": len(self.user_state),
        }
        if self.recipient:
            header["G"] = self.recipient
        return b"".join([b"\x06", pack(header), *records, self.user_state])


def push_pull_node_from(f: Fields) -> PushPullNode:
    """Read one record of a push/pull."""
    return PushPullNode(
        name(f, b"Name"),
        raw(f, b"Addr"),
        u16(f, b"Port"),
        meta(f, b"Meta"),
        u32(f, b"Incarnation"),
        uint(f, b"State", NodeState.LEFT),
        raw(f, b"Vsn"),
    )
