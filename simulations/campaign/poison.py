"""A poisoned member: it holds a valid key and sends messages that are well-formed and absurd."""

lazy from random import Random

from gossip.wire.messages import Ack, Alive, Dead, IndirectPing, Nack, Ping, Suspect, UserMessage
from gossip.wire.serf import JoinIntent, LeaveIntent, Query, QueryResponse, Relay, UserEvent
lazy from gossip.wire.messages import Message
lazy from gossip.wire.serf import SerfMessage
lazy from simulations.world.host import Host
lazy from simulations.world.world import World

__all__ = ["Poisoner"]

NUMBERS = (0, 1, 2, 3, 255, 2**16, 2**24, 2**31, 2**32 - 2, 2**32 - 1)
TIMES = (0, 1, 2, 100, 2**32, 2**48 - 1, 2**48, 2**56, 2**63 - 1, 2**63, 2**64 - 1)
"""Lamport times, also on both sides of the default `max_ltime_jump`."""


class Poisoner:
    """Sends absurd messages with the address and keys of `host`.

    It sends `rate` messages per second until virtual time `until`.
    """

    def __init__(self, world: World, host: Host, rng: Random, rate: float, until: float) -> None:
        self._world = world
        self._host = host
        self._rng = rng
        self._rate = rate
        self._until = until

    def start(self) -> None:
        """Mark the host as poisoned and start sending."""
        self._host.poisoned = True
        self._send()

    def stop(self) -> None:
        """Send no more."""
        self._until = self._world.now

    def _send(self) -> None:
        world, rng, host = self._world, self._rng, self._host
        if world.now >= self._until or not host.active:
            return
        targets = [h for h in world.running() if h.pool == host.pool and h is not host]
        if targets:
            target = rng.choice(targets)
            message = self._message().encode()
            for packet in host.node.membership.packet_codec.encode([message], crc=False):
                world.covered["poison_sent"] += 1
                world.inject(target, packet, host.address)
        world.at(world.now + rng.expovariate(self._rate), self._send)

    def _message(self) -> Message:
        rng = self._rng
        number = rng.choice(NUMBERS)
        name, other = self._name(), self._name()
        addr, port = self._place()
        makers = (
            lambda: Ping(number, name, addr, port, other),
            lambda: IndirectPing(number, addr, port, name, rng.random() < 0.5, addr, port, other),
            lambda: Ack(number, rng.randbytes(rng.randrange(20))),
            lambda: Nack(number),
            lambda: Suspect(number, name, other),
            lambda: Dead(number, name, other),
            lambda: Alive(number, name, addr, port, rng.randbytes(rng.randrange(600)), self._vsn()),
            lambda: UserMessage(self._serf().encode()),
        )
        return rng.choice(makers)()

    def _serf(self) -> SerfMessage:
        rng = self._rng
        ltime, name = rng.choice(TIMES), self._name()
        addr, port = self._place()

        def query() -> Query:
            return Query(
                ltime=ltime,
                id=rng.getrandbits(32),
                addr=addr,
                port=port,
                source_node=name,
                filters=[rng.randbytes(8)],
                flags=rng.randrange(4),
                relay_factor=rng.randrange(256),
                timeout_ns=10**9,
                name="_serf_conflict",
                payload=name.encode(),
            )

        makers = (
            lambda: LeaveIntent(ltime, name, prune=rng.random() < 0.3),
            lambda: JoinIntent(ltime, name),
            lambda: UserEvent(ltime, "x" * rng.randrange(40), rng.randbytes(20), coalesce=True),
            query,
            lambda: QueryResponse(ltime, rng.getrandbits(32), name, 0, b""),
            lambda: Relay(addr, port, name, rng.randbytes(8)),
        )
        return rng.choice(makers)()

    def _name(self) -> str:
        rng = self._rng
        known = [h.name for h in self._world.hosts.values() if h.pool == self._host.pool]
        return rng.choice((*known, *known, "", "ghost-1", "ghost-2"))

    def _place(self) -> tuple[bytes, int]:
        rng = self._rng
        own = self._host.node.membership.own.info
        places = (
            (own.addr, own.port),
            (bytes(4), 0),
            (b"\x7f\0\0\1", 1),
            (b"", 7946),
            (b"\xff" * 4, 65535),
            (rng.randbytes(16), 7946),
        )
        return rng.choice(places)

    def _vsn(self) -> bytes:
        good = bytes((1, 5, 2, 2, 5, 5))
        return self._rng.choice((good, good, bytes(6), b"", bytes((5, 1, 2, 5, 2, 4)), b"\1" * 9))
