"""Keeps packets for unresolved neighbors out of a send buffer that is filling.

Linux keeps a packet for up to 3 s while it asks for the next hop's hardware address, and charges it
to the socket meanwhile. The usual buffer takes 93 full packets. After machines on our segment have
lost power, packets for them would fill it, and nothing could be sent to the live ones.

So once a quarter of the buffer is in use, a packet goes to the kernel only if its next hop is
resolved. The others wait here, as they would in the kernel: in one queue for each address, until the
neighbor answers or `HOLD_TIMEOUT` has passed. Dropping them at once would hurt live neighbors, which
look like dead ones until they answer.

A larger buffer would not do. Without a privilege it can usually only be doubled, and a slow link
would then queue twice as much.
"""

import asyncio
import socket
from collections import deque
from dataclasses import dataclass
lazy from collections import Counter
lazy from collections.abc import Callable

from gossip.system.sockets import queued_bytes
lazy from gossip.system.arp_resolver import ArpResolver
lazy from gossip.wire.address import Address

__all__ = ["Unresolved"]

BUFFER_SHARE = 0.25
"""The share of the send buffer that packets may fill unchecked. It must be well below a half,
because a socket that was full becomes writable only when half of its buffer is free."""
HOLD_TIMEOUT = 3.0
"""Seconds for which a packet waits for its neighbor's answer, as in the kernel."""
HELD_LIMIT = 4096
"""Packets that wait, for all addresses together; beyond, the longest queue loses its oldest."""
FIRST_CHECK_DELAY = 0.005
"""Seconds until the first check for an answer. Each further delay is twice as long."""
MAX_CHECK_DELAY = 0.2
"""The longest delay between two checks. It leaves time for an ack before a probe times out."""
_PACKET_OVERHEAD = 1024
"""Linux charges a packet with at most about this many bytes, plus twice its length."""


@dataclass(slots=True)
class _Queue:
    """The packets for one address, each with its deadline, and the timer of the next check."""

    packets: deque[tuple[bytes, float]]
    timer: asyncio.TimerHandle


class Unresolved:
    """The packets of one socket that wait for their neighbors' answers.

    Args:
        send: takes the packets for a neighbor that has answered.
        stats: counts the dropped packets as ``packets_unresolved``.
    """

    def __init__(
        self,
        sock: socket.socket,
        resolver: ArpResolver,
        send: Callable[[list[tuple[bytes, Address]]], None],
        stats: Counter[str],
    ) -> None:
        self._socket = sock
        self._resolver = resolver
        self._send = send
        self._stats = stats
        self._loop = asyncio.get_running_loop()
        self._limit = int(sock.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF) * BUFFER_SHARE)
        self._room = self._limit  # bytes that are certainly free below the limit
        self._queues: dict[Address, _Queue] = {}
        self._held = 0

    def hold(self, data: bytes, address: Address) -> bool:
        """Keep a packet if it must wait. Return False if the caller is to send it now."""
        if not self._queues or address not in self._queues:
            # Assume that no packet leaves the buffer, and ask the kernel only when that would reach
            # the limit. A healthy member so makes one system call for dozens of packets.
            self._room -= 2 * len(data) + _PACKET_OVERHEAD
            if self._room > 0:
                return False
            self._room = self._limit - queued_bytes(self._socket)
            if self._room > 0 or self._resolver.resolve(address):
                return False
            self._queues[address] = _Queue(deque(), self._check_later(address, FIRST_CHECK_DELAY))
        self._queues[address].packets.append((data, self._loop.time() + HOLD_TIMEOUT))
        self._held += 1
        if self._held > HELD_LIMIT:
            self._drop_oldest(max(self._queues.values(), key=lambda queue: len(queue.packets)))
        return True

    def take_all(self) -> list[tuple[bytes, Address]]:
        """Stop waiting, and return the packets.

        Those for the latest addresses come first, because their neighbors are likeliest to answer.
        """
        return [packet for address in list(self._queues)[::-1] for packet in self._take(address)]

    def _check_later(self, address: Address, delay: float) -> asyncio.TimerHandle:
        return self._loop.call_later(delay, self._check, address, delay)

    def _check(self, address: Address, delay: float) -> None:
        queue = self._queues[address]
        now = self._loop.time()
        while queue.packets and queue.packets[0][1] <= now:
            self._drop_oldest(queue)
        if not queue.packets:
            del self._queues[address]
        elif self._resolver.resolve(address):
            self._send(self._take(address))
        else:
            queue.timer = self._check_later(address, min(2 * delay, MAX_CHECK_DELAY))

    def _take(self, address: Address) -> list[tuple[bytes, Address]]:
        queue = self._queues.pop(address)
        queue.timer.cancel()
        self._held -= len(queue.packets)
        return [(data, address) for data, _ in queue.packets]

    def _drop_oldest(self, queue: _Queue) -> None:
        queue.packets.popleft()
        self._held -= 1
        self._stats["packets_unresolved"] += 1
