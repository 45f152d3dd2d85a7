"""Count gossip packets and bytes on loopback, including IP headers."""

import asyncio
import contextlib
import socket
import struct
from collections import Counter
from dataclasses import dataclass
from typing import Self
lazy from collections.abc import Iterable

__all__ = ["Traffic", "TrafficCounter"]

_SO_RCVBUFFORCE, _SOL_PACKET, _PACKET_STATISTICS = 33, 263, 6
_BUFFER = 64 << 20
_EVERY = 0.1
_HEADERS = 64
_UDP, _TCP = 17, 6
_ETHERNET = 14


@dataclass(frozen=True, slots=True)
class Traffic:
    """Cumulative counts. Subtract two to measure a window."""

    udp_packets: int
    udp_bytes: int
    tcp_bytes: int
    lost: int
    """Packets that the counter missed. If non-zero, the other counts are lower bounds."""

    def __sub__(self, earlier: Traffic) -> Traffic:
        return Traffic(
            self.udp_packets - earlier.udp_packets,
            self.udp_bytes - earlier.udp_bytes,
            self.tcp_bytes - earlier.tcp_bytes,
            self.lost - earlier.lost,
        )


class TrafficCounter:
    """Counts UDP traffic by destination port, and TCP traffic on ports given to `add_port`.

    A packet socket with a large buffer is drained ten times a second, to avoid a wakeup per packet.
    """

    def __init__(self) -> None:
        self._lost = 0
        self._tcp_bytes: Counter[int] = Counter()
        self._udp_packets: Counter[int] = Counter()
        self._udp_bytes: Counter[int] = Counter()
        self._ports: set[int] = set()
        self._socket: socket.socket | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._header = bytearray(_HEADERS)

    def __enter__(self) -> Self:
        self._socket = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
        self._socket.settimeout(0)
        try:
            self._socket.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, _BUFFER)
        except PermissionError:  # a user namespace cannot exceed the system limit
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _BUFFER)
        self._socket.bind(("lo", 0x0800))
        self._tick()
        return self

    def __exit__(self, *_: object) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if self._socket is not None:
            self._socket.close()

    def add_port(self, port: int) -> None:
        """Count TCP from and to this port as gossip."""
        self._ports.add(port)

    def read(self, ports: Iterable[int] | None = None) -> Traffic:
        """Return the counts so far. `ports` restricts them to what those ports received or served."""
        self._drain()
        ports = {*self._udp_packets, *self._tcp_bytes} if ports is None else set(ports)
        return Traffic(
            sum(self._udp_packets[port] for port in ports),
            sum(self._udp_bytes[port] for port in ports),
            sum(self._tcp_bytes[port] for port in ports),
            self._lost,
        )

    def _tick(self) -> None:
        self._drain()
        self._timer = asyncio.get_running_loop().call_later(_EVERY, self._tick)

    def _drain(self) -> None:
        if self._socket is None:
            return
        header, ports = self._header, self._ports
        receive = self._socket.recv_into
        with contextlib.suppress(BlockingIOError):
            while True:
                receive(header)
                length = header[_ETHERNET + 2] << 8 | header[_ETHERNET + 3]
                protocol = header[_ETHERNET + 9]
                start = _ETHERNET + 4 * (header[_ETHERNET] & 15)
                source, target = struct.unpack_from(">HH", header, start)
                if protocol == _UDP:
                    self._udp_packets[target] += 1
                    self._udp_bytes[target] += length
                elif protocol == _TCP and (source in ports or target in ports):
                    self._tcp_bytes[source if source in ports else target] += length
        # Reading the statistics resets them.
        statistics = self._socket.getsockopt(_SOL_PACKET, _PACKET_STATISTICS, 8)
        self._lost += struct.unpack("II", statistics)[1]
