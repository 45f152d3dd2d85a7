"""``discover=NAME``: Serf's dialect of multicast DNS (RFC 6762), on one interface.

Questions are multicast from an ephemeral port, and answers go to that port alone (section 5.1).
Nothing is cached, so a lookup finds only members that run now.

`Responder` is zeroconf's. `ask` does not use zeroconf's browser, whose cache would mix up the
addresses of Serf agents that share a host name, as cloned machines do.

The service is ``_serf_NAME._tcp.local.``, and only the whole name matches. Answers are not multicast,
because Serf joins any service whose answer it overhears, and would merge pools of different names.
The price is that service browsers may not list our members.
"""

import re
import socket
import time
from contextlib import suppress
from ipaddress import ip_address
from typing import Any, NamedTuple
lazy import threading
lazy from collections.abc import Callable, Iterator
lazy from ipaddress import IPv4Network, IPv6Network

import dns.exception
import dns.message
import dns.name
from dns.rdataclass import IN
from dns.rdatatype import PTR, SRV
from zeroconf import IPVersion, ServiceInfo, Zeroconf
from zeroconf.asyncio import AsyncZeroconf

from gossip.system.discovery.blocking import POLL_INTERVAL
from gossip.system.discovery.srv import included_ips
from gossip.system.interfaces import UP, interface_addresses
from gossip.system.sockets import own_ip
from gossip.wire.address import is_usable, normal_ip, parse_ip, plain_ip
lazy from gossip.wire.address import Address

__all__ = ["Link", "Responder", "ask", "link_of"]

PORT = 5353
GROUP_V4 = "224.0.0.251"
GROUP_V6 = "ff02::fb"
WAITS = (0.25, 0.25, 0.5)
"""Seconds to listen after each question. It is repeated, because multicast is often lost."""
MAX_ANSWERS = 1024
"""Addresses at which a lookup stops listening."""
MAX_PACKET = 9000
"""Bytes; see section 17."""


class Link(NamedTuple):
    """The interface on which a member gossips: its address there, its number and its networks."""

    ip: str
    number: int
    networks: tuple[IPv4Network | IPv6Network, ...]

    @property
    def family(self) -> socket.AddressFamily:
        """The IP version of the member's address."""
        return socket.AF_INET6 if ":" in self.ip else socket.AF_INET

    def has(self, ip: str) -> bool:
        """Whether an address is a neighbor's (section 11)."""
        return any(ip_address(plain_ip(ip)) in network for network in self.networks)


def link_of(bind: str, advertised: str) -> Link:
    """Return the interface of the bound address, or for a wildcard that of the advertised one.

    Raises:
        OSError: no interface that is up has the address.
    """
    addresses = [one for one in interface_addresses() if one.flags & UP]
    ip = ip_address(plain_ip(bind))
    if ip.is_unspecified:
        ip = ip_address(advertised)
        if not ip.is_loopback and all(one.ip.ip != ip for one in addresses):  # that of a NAT
            ip = ip_address(plain_ip(own_ip(bind)))
    for one in addresses:
        if one.ip.ip == ip or (ip.is_loopback and ip in one.ip.network):
            networks = tuple(other.ip.network for other in addresses if other.name == one.name)
            return Link(str(ip), socket.if_nametoindex(one.name), networks)
    raise OSError(f"no interface that is up has the address {ip}")


def _service(pool: str) -> str:
    return f"_serf_{pool}._tcp.local."


# Asking


def ask(pool: str, link: Link, stop: threading.Event) -> list[Address]:
    """Return the addresses of the members that answer. This blocks for a second.

    Raises:
        OSError: the question cannot be sent.
    """
    service = dns.name.from_text(_service(pool))
    found: dict[Address, None] = {}
    is_v6 = link.family is socket.AF_INET6
    with socket.socket(link.family, socket.SOCK_DGRAM) as sock:
        if is_v6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_IF, link.number)
            sock.bind((link.ip, 0, 0, link.number))
        else:
            sock.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, parse_ip(link.ip))
            sock.bind((link.ip, 0))
        sock.settimeout(POLL_INTERVAL)
        for wait in WAITS:
            # Each has a new random ID. zeroconf ignores a packet that it has just seen.
            question = dns.message.make_query(service, PTR, flags=0)
            sock.sendto(question.to_wire(), (GROUP_V6 if is_v6 else GROUP_V4, PORT))
            deadline = time.monotonic() + wait
            while time.monotonic() < deadline:
                if stop.is_set() or len(found) >= MAX_ANSWERS:
                    return list(found)
                with suppress(TimeoutError, dns.exception.DNSException):
                    packet, sender = sock.recvfrom(MAX_PACKET)
                    if link.has(sender[0]):
                        found.update(dict.fromkeys(_addresses_in(packet, service, link)))
    return list(found)


def _addresses_in(packet: bytes, service: dns.name.Name, link: Link) -> Iterator[Address]:
    message = dns.message.from_wire(packet, continue_on_error=True)
    for records in (*message.answer, *message.additional):
        if (records.rdclass, records.rdtype) == (IN, SRV) and records.name.is_subdomain(service):
            for record in records:
                for ip in included_ips(message, record.target):
                    if is_usable(parse_ip(ip), record.port):
                        yield _dialed(ip, link), record.port


def _dialed(ip: str, link: Link) -> str:
    """Add the zone to a link-local IPv6 address. `normal_ip` drops it from others."""
    return normal_ip(f"{ip}%{link.number}" if ":" in ip else ip)


# Answering


class _UnicastZeroconf(Zeroconf):
    """Sends only direct answers to neighbors.

    While Serf looks for its pool, it joins every service that it overhears, whatever its name. One
    multicast answer or announcement for ``prod`` would make a Serf agent of ``preprod`` merge both.
    """

    def __init__(self, link: Link, is_member: Callable[[], bool]) -> None:
        self._link = link
        self._is_member = is_member
        if link.family is socket.AF_INET6:
            super().__init__([link.number], ip_version=IPVersion.V6Only)
        else:
            super().__init__([link.ip], ip_version=IPVersion.V4Only)

    def async_send(self, out: Any, addr: str | None = None, *args: Any, **options: Any) -> None:
        if addr is not None and self._link.has(addr) and self._is_member():
            super().async_send(out, addr, *args, **options)


def _check_port(link: Link) -> None:
    """Raise `OSError` if a program does not share the port. zeroconf would log each attempt."""
    with socket.socket(link.family, socket.SOCK_DGRAM) as sock:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        sock.bind(("", PORT))


class Responder:
    """Answers the questions for one pool with `address`, while `is_member` returns true.

    Raises:
        OSError: the port or the interface cannot be used.
    """

    def __init__(
        self, pool: str, link: Link, address: Address, is_member: Callable[[], bool]
    ) -> None:
        self.link = link
        self.address = address
        ip, port = address
        # Unlike a node name, an address always fits into a label, and needs no check for conflicts.
        instance = f"{re.sub('[.:]', '-', ip)}-{port}.{_service(pool)}"
        self._info = ServiceInfo(
            _service(pool),
            instance,
            port,
            properties={f"Serf '{pool}' cluster": None},
            server=instance,  # with another name, Serf would need the records in a certain order
            addresses=[parse_ip(ip)],
        )
        _check_port(link)
        try:
            self._zeroconf = AsyncZeroconf(zc=_UnicastZeroconf(link, is_member))
        except RuntimeError as error:  # the interface has just gone
            raise OSError(str(error)) from None

    async def start(self) -> None:
        """Begin to answer. Registering in the usual way would only add multicast probes."""
        self._zeroconf.zeroconf.registry.async_add(self._info)
        await self._zeroconf.zeroconf.async_wait_for_start()

    async def close(self) -> None:
        """Close the sockets, without the pauses between multicast goodbyes."""
        self._zeroconf.zeroconf.registry.async_remove(self._info)
        await self._zeroconf.async_close()
