"""A simulated machine: its node, delivered events and faults."""

from collections import deque
from math import inf
from typing import Any
lazy from collections.abc import Callable

from simulations.world.chains import NOTHING
from simulations.world.plain import PlainNode
lazy from gossip.events import Event, MemberStatus, QueryReceived
lazy from gossip.serf.node import Node
lazy from gossip.serf.user_events.handover import Unconfirmed
lazy from gossip.wire.address import Address
lazy from simulations.world.chains import Depths
lazy from simulations.world.connections import Connection
lazy from simulations.world.disk import Disk
lazy from simulations.world.handlers import Handlers

__all__ = ["Host"]


class Host:
    """One process on a simulated machine. A restart creates a new host with the same name.

    Attributes:
        life: counts the processes of this name, from 1.
        pool: the node's pool. Members of different pools must never mix.
        plain: the node lacks the event log's protocol.
        leave_began: when `World.leave` was first called.
        closing: the node has left. While the process runs, it only hands its last events over.
        closed: the process has ended by itself after that, and not by a kill.
        unconfirmed: the events that it then reported as possibly lost.
        powered: the machine is up, so it refuses connections if the process is dead.
        paused_until: when the pause ends. Input is buffered until then.
        slowness: seconds spent on each input.
        skew: the host's monotonic clock minus the world's.
        loss_in, loss_out, delay: faults of the network interface.
        disk: stores the snapshot, if any.
        resumed: the member, event and query times loaded from the snapshot.
        answers: the application's query handler.
        handlers: the application's event handlers, if any.
        unstored_peers: writes the peers that the snapshot still lacks; see `complete_snapshot`.
    """

    def __init__(self, node: Node, address: Address, life: int = 1, pool: str = "") -> None:
        self.node = node
        self.name = node.config.name
        self.address = address
        self.life = life
        self.pool = pool
        self.plain = isinstance(node, PlainNode)
        self.keep_events = True
        self.events: list[Event] = []
        self.notices: list[str] = []
        self.running = True
        self.leave_began = inf
        self.closing = False
        self.closed = False
        self.unconfirmed: Unconfirmed | None = None
        self.powered = True
        self.poisoned = False
        self.paused_until = 0.0
        self.slowness = 0.0
        self.skew = 0.0
        self.loss_in = 0.0
        self.loss_out = 0.0
        self.delay = 0.0
        self.wake_at: float | None = None
        self.heard: tuple[float, Depths] = (0.0, NOTHING)
        """The last packet's arrival time and chain depths. Used only in watched worlds."""
        self.pulled_at = -inf
        """When the node last started a pull. Used only in watched worlds."""
        self.busy_until = 0.0
        self.backlog: deque[tuple[Callable[..., object], tuple[Any, ...]]] = deque()
        self.serving = False
        self.answers: Callable[[QueryReceived], bytes | None] | None = None
        self.handlers: Handlers | None = None
        self.connections: dict[Connection, None] = {}
        self.disk: Disk | None = None
        self.resumed: tuple[int, int, int] | None = None
        self.unstored_peers: Callable[[], None] | None = None

    def __repr__(self) -> str:
        return f"<Host {self.name}/{self.life}>"

    @property
    def active(self) -> bool:
        """Whether it runs and has not left. To a plan, every other node is stopped."""
        return self.running and not self.closing

    def complete_snapshot(self) -> None:
        """Call this before the process ends or its disk fails. See `simulations.world.joined`."""
        store, self.unstored_peers = self.unstored_peers, None
        if store is not None:
            store()

    def statuses(self) -> dict[str, MemberStatus]:
        """Return the status of each member in this node's view."""
        return {member.info.name: member.status for member in self.node.members}

    def told(self, kind: type[Any]) -> list[Any]:
        """Return the delivered events of one type."""
        return [event for event in self.events if isinstance(event, kind)]
