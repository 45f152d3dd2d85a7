"""A process that delays, reorders and duplicates packets between machines.

It reads IP packets from a tun interface and writes them back unchanged when they are due. Delays
come from `simulations.world.network.Network`, as in virtual time. Segments of one TCP connection
keep their order.

    python -m simulations.cluster.network.relay DEVICE

Each input line is a JSON object with the arguments of `Relay.set_weather` under ``weather``, and
that of `Relay.set_links` under ``links``. The relay replies with a JSON line of `Relay.status`.
It exits when standard input closes.

A packet waits for each slow link that it crosses, and still takes its time if the delay ends
meanwhile. On two cores, the relay adds about 0.1 ms to a round trip, and limits a connection to
about 45 MB/s. Up to 20,000 packets can wait for it, and it can hold as many.
"""

import fcntl
import json
import os
import random
import select
import socket
import struct
import sys
import time
from collections import Counter
from dataclasses import asdict
from functools import lru_cache
from heapq import heappop, heappush
from types import SimpleNamespace
from typing import Any, cast
lazy from collections.abc import Mapping

from simulations.cluster.network.machines import TUN
from simulations.world.network import Network, SlowLink, Weather
lazy from simulations.world.host import Host

__all__ = ["MAX_HELD", "Relay"]

MAX_HELD = 20_000
"""The limit on packets in flight. Further packets are dropped and counted."""
MAX_FLOWS = 10_000
"""Connections whose order is remembered."""
MAX_HOSTS = 1024
"""Addresses whose stand-in hosts are cached."""
_TUNSETIFF, _IFF_TUN, _IFF_NO_PI = 0x400454CA, 0x1, 0x1000
_TCP = 6


@lru_cache(MAX_HOSTS)
def _host_at(address: bytes) -> Host:
    """Return a stand-in host, named by its address. It has no loss, which nftables handles."""
    name = socket.inet_ntoa(address)
    return cast("Host", SimpleNamespace(name=name, loss_in=0.0, loss_out=0.0, delay=0.0))


class Relay:
    """Queues packets until they are due."""

    def __init__(self, rng: random.Random) -> None:
        self.counts: Counter[str] = Counter()
        self._weather = Weather(latency=0.0)
        self._network = Network(rng, self._weather, self.counts)
        self._held: list[tuple[float, int, bytes]] = []
        self._last: dict[bytes, float] = {}
        self._sequence = 0
        self._links: dict[str, SlowLink] = {}
        """Also those that have ended, for their counters."""
        self._ordered_until = 0.0
        """When the last segment arrives that was sent while there was a slow link."""

    def set_weather(self, **fields: float) -> None:
        """Replace the weather. Omitted fields are reset."""
        for name, value in (asdict(Weather(latency=0.0)) | fields).items():
            setattr(self._weather, name, value)

    def set_links(self, links: Mapping[str, tuple[list[str], float, float]]) -> None:
        """Replace the slow links. Each key has the addresses of one side, a delay and a jitter."""
        for key, (side, delay, jitter) in links.items():
            packets = self._links[key].packets if key in self._links else 0
            self._links[key] = SlowLink(frozenset(side), delay, jitter, packets)
        self._network.slow_links = [self._links[key] for key in links]

    def status(self, now: float) -> dict[str, Any]:
        """Return the counters, each link's packets, and the seconds until the links are empty."""
        return {
            "counts": self.counts,
            "links": {key: link.packets for key, link in self._links.items()},
            "empty_in": max(0.0, self._ordered_until - now),
        }

    def take(self, packet: bytes, now: float) -> None:
        """Schedule a packet for delivery."""
        if len(packet) < 20 or packet[0] >> 4 != 4:
            return
        if len(self._held) >= MAX_HELD:
            self.counts["packets_overflowed"] += 1
            return
        source, target = _host_at(packet[12:16]), _host_at(packet[16:20])
        if packet[9] == _TCP:
            at = now + self._network.segment_delay(source, target)
            header = (packet[0] & 15) * 4
            flow = packet[12:20] + packet[header : header + 4]
            at = max(at, self._last.pop(flow, 0.0))
            self._last[flow] = at
            if len(self._last) > MAX_FLOWS:
                del self._last[next(iter(self._last))]
            if self._network.slow_links:
                self._ordered_until = max(self._ordered_until, at)
            self._hold(packet, at)
        else:
            for delay in self._network.arrivals(source, target):
                self._hold(packet, now + delay)

    def _hold(self, packet: bytes, at: float) -> None:
        self._sequence += 1
        self.counts["packets_relayed"] += 1
        heappush(self._held, (at, self._sequence, packet))

    def due(self) -> float | None:
        """When the next packet arrives."""
        return self._held[0][0] if self._held else None

    def arrived(self, now: float) -> list[bytes]:
        """Remove and return the packets that are due."""
        packets = []
        while self._held and self._held[0][0] <= now:
            packets.append(heappop(self._held)[2])
        return packets


def attach(device: str) -> int:
    """Open a tun interface for whole IP packets; raises OSError."""
    tun = os.open(TUN, os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(tun, _TUNSETIFF, struct.pack("16sH22x", device.encode(), _IFF_TUN | _IFF_NO_PI))
    return tun


def main(device: str) -> None:
    """Relay packets until standard input ends."""
    tun = attach(device)
    relay = Relay(random.Random())
    commands = b""
    while True:
        due = relay.due()
        wait = None if due is None else max(0.0, due - time.monotonic())
        readable, _, _ = select.select([tun, 0], [], [], wait)
        if tun in readable:
            for packet in _read_all(tun):
                relay.take(packet, time.monotonic())
        for packet in relay.arrived(time.monotonic()):
            _write(tun, packet, relay.counts)
        if 0 in readable:
            read = os.read(0, 1 << 16)
            if not read:
                return
            *lines, commands = (commands + read).split(b"\n")
            for line in lines:
                command = json.loads(line)
                relay.set_weather(**command["weather"])
                relay.set_links(command["links"])
                os.write(1, json.dumps(relay.status(time.monotonic())).encode() + b"\n")


def _read_all(tun: int) -> list[bytes]:
    packets: list[bytes] = []
    try:
        while len(packets) < 64:  # bounded, so that due packets are not held up
            packets.append(os.read(tun, 1 << 16))
    except BlockingIOError:
        pass
    return packets


def _write(tun: int, packet: bytes, counts: Counter[str]) -> None:
    try:
        os.write(tun, packet)
    except OSError:  # the destination machine is gone
        counts["packets_unwritten"] += 1


if __name__ == "__main__":
    main(sys.argv[1])
