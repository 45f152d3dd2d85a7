"""``python -m simulations.bench.churn``: an agent's memory and CPU while members come and go.

One real agent runs in virtual time, with a data directory and an event retention of one minute.
Short-lived members join, fire one event, leave and are pruned. A lasting member, the relay, gossips
all that to the agent, and fires events too. Every member and every event has a new name.

Only the agent keeps state, so the growth of this process is the agent's. It has no listeners for
HTTP or DNS, and the relay refuses TCP.
"""

import argparse
import asyncio
import os
import sys
import time
import uuid
from contextlib import closing, contextmanager
from functools import partial
from ipaddress import IPv4Address
from itertools import count
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from unittest.mock import patch
lazy from collections.abc import Callable, Iterator, Sequence

from gossip.consul_events import EVENT_PREFIX, FiredEvent, encode_event
from gossip.serf.tags import encode_own_tags
from gossip.wire.limits import MIB
from gossip.wire.messages import Ack, Alive, Dead, IndirectPing, Ping, UserMessage, decode_message
from gossip.wire.packet import PacketCodec
from gossip.wire.serf import JoinIntent, LeaveIntent
from gossip.wire.user_event import RUN_SIZE, Stamp, stamped
from simulations.bench.crowd.members import PORT, TAGS, VERSIONS
from simulations.local.usage import memory
from simulations.virtual import VirtualLoop
from tests.agent.incidents.fleet import Fleet
from tests.agent.incidents.plan import Plan
from tests.agent.incidents.record import Record

__all__ = ["AGENT", "churning", "main"]

AGENT = "agent"
RELAY = "relay"
BATCH = 50
"""Members that come and go together. Each batch takes two seconds."""
EVENTS_PER_SECOND = 10
RETENTION = 60.0
RECONNECT_TIMEOUT = 72 * 3600.0
"""The agent's default, so that no history is emptied by age."""
FIRST_IP = IPv4Address("10.128.0.1")
MESSAGES_PER_PACKET = 6
ROWS = 10

_PACKETS = PacketCodec(new_nonce=lambda: os.urandom(12))


def _id_of(name: str) -> str:
    return str(uuid.uuid5(uuid.NAMESPACE_DNS, name))


def _alive(name: str, ip: IPv4Address) -> Alive:
    return Alive(1, name, ip.packed, PORT, encode_own_tags(TAGS | {"id": _id_of(name)}), VERSIONS)


class _Relay(asyncio.DatagramProtocol):
    """Plays the rest of the pool for the agent at the address `agent`."""

    def __init__(self, agent: tuple[str, int]) -> None:
        self._agent = agent
        self._numbers = count(1)
        self._member_clock = count(10)
        self._event_clock = count(10)
        self._own_seqs = count(1)

    def connection_made(self, transport: Any) -> None:
        self._transport = transport
        self._send([_alive(RELAY, IPv4Address(transport.get_extra_info("sockname")[0]))])

    def datagram_received(self, data: bytes, _addr: object) -> None:
        for part in _PACKETS.decode(data):
            if isinstance(message := decode_message(part), Ping | IndirectPing):
                self._send([Ack(message.seq_no)])

    async def play(self, members: int) -> None:
        """Let this many members, a multiple of `BATCH`, come and go."""
        for _ in range(members // BATCH):
            numbers = [next(self._numbers) for _ in range(BATCH)]
            names = {number: f"short-lived-{number:06}" for number in numbers}
            for number, name in names.items():
                join = UserMessage(JoinIntent(next(self._member_clock), name).encode())
                self._send([_alive(name, FIRST_IP + number), join, self._event(name, number, 1)])
            await self._fire_and_wait()
            for name in names.values():
                self._send([self._leave(name, prune=False), Dead(1, name, name)])
            await self._fire_and_wait()
            self._send([self._leave(name, prune=True) for name in names.values()])
        await asyncio.sleep(1)

    async def _fire_and_wait(self) -> None:
        self._send([self._event(RELAY, 0, next(self._own_seqs)) for _ in range(EVENTS_PER_SECOND)])
        await asyncio.sleep(1)

    def _leave(self, name: str, *, prune: bool) -> UserMessage:
        return UserMessage(LeaveIntent(next(self._member_clock), name, prune=prune).encode())

    def _event(self, origin: str, series: int, seq: int) -> UserMessage:
        ltime = next(self._event_clock)
        name = f"deploy-{ltime:07}"
        payload = encode_event(FiredEvent(_id_of(name), name, b"version 2"))
        stamp = Stamp(series.to_bytes(RUN_SIZE), seq, time.time(), origin)
        event = stamped(ltime, EVENT_PREFIX + name, payload, coalesce=False, stamp=stamp)
        return UserMessage(event.encode())

    def _send(self, messages: Sequence[Ack | Alive | Dead | UserMessage]) -> None:
        parts = [message.encode() for message in messages]
        for start in range(0, len(parts), MESSAGES_PER_PACKET):
            for packet in _PACKETS.encode(parts[start : start + MESSAGES_PER_PACKET]):
                self._transport.sendto(packet, self._agent)


@contextmanager
def churning(*, server: bool, **settings: object) -> Iterator[tuple[Fleet, Callable[[int], None]]]:
    """Start the agent. Yield its fleet, and a function that lets so many members come and go."""
    record = Record(Plan(1, (AGENT,), (), AGENT if server else None))
    loop = VirtualLoop(limit=float("inf"))
    with TemporaryDirectory(prefix="gossip-churn-") as folder:
        fleet = Fleet(loop, record, Path(folder))
        fleet.settings = {"event_retention": RETENTION, **settings}
        fleet.reap_timeout = RECONNECT_TIMEOUT
        with (
            fleet.simulated(),
            patch.object(loop.trace, "add", lambda *_: None),  # it would keep megabytes of packets
            asyncio.Runner(loop_factory=lambda: loop) as runner,
        ):
            transport, relay = runner.run(_start(fleet))
            with closing(transport):
                try:
                    yield fleet, partial(_play, fleet, runner, relay)
                finally:
                    runner.run(fleet.close())


async def _start(fleet: Fleet) -> tuple[asyncio.DatagramTransport, _Relay]:
    loop = fleet.loop
    await fleet.listen()
    await fleet.start(AGENT)
    relay = _Relay((loop.machines[AGENT].ip, fleet.monitor(AGENT).agent.config.ports.serf_lan))
    machine = loop.machine_called(RELAY)
    with loop.on_machine(machine):
        transport, _ = await loop.create_datagram_endpoint(lambda: relay, (machine.ip, PORT))
    await asyncio.sleep(10)  # a server elects itself
    return transport, relay


def _play(fleet: Fleet, runner: asyncio.Runner, relay: _Relay, members: int) -> None:
    """Play members, and check that the agent followed. One that ignored them would look frugal."""
    cluster = fleet.monitor(AGENT).agent.cluster
    entries = cluster.node.event_log.entries
    changes = cluster.changes_version + 4 * members  # alive, leaving, left, forgotten
    events = entries.end + members + members // BATCH * 2 * EVENTS_PER_SECOND
    runner.run(relay.play(members))
    if fleet.record.errors:
        raise RuntimeError(f"the agent logged an exception: {fleet.record.errors[0]}")
    if cluster.changes_version < changes or entries.end < events or len(cluster.members()) != 2:
        raise RuntimeError("the agent has missed members or events")


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command and return its exit status."""
    parser = argparse.ArgumentParser(prog="python -m simulations.bench.churn", description=__doc__)
    parser.add_argument("-n", type=int, default=50_000, help="members (default %(default)s)")
    parser.add_argument("-server", action="store_true", help="also keep them in the catalog")
    options = parser.parse_args(arguments)
    if options.n <= 0 or options.n % (ROWS * BATCH):
        parser.error(f"-n must be a positive multiple of {ROWS * BATCH}")
    step = options.n // ROWS
    print("members  added MiB  added objects  CPU ms per member")
    with churning(server=options.server) as (_, play):
        first_rss = memory(os.getpid()).rss
        first_objects = sys.getallocatedblocks()
        for members in range(step, options.n + 1, step):
            began = time.process_time()
            play(step)
            cpu_ms = (time.process_time() - began) / step * 1000
            added = (memory(os.getpid()).rss - first_rss) / MIB
            objects = sys.getallocatedblocks() - first_objects
            print(f"{members:7}  {added:9.1f}  {objects:13}  {cpu_ms:17.2f}", flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
