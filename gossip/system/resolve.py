"""Resolves seed host names to addresses."""

import asyncio
import encodings.idna  # noqa: F401 - a lookup would import it late, which fails without a descriptor
import random
import socket
from contextlib import nullcontext
from itertools import zip_longest
from typing import Any, NamedTuple
lazy from collections.abc import Awaitable, Callable

from gossip.errors import ConfigError, GossipError
from gossip.system.discovery.forms import Source, shown_seed, split_seed
from gossip.system.tasks import start_task
from gossip.wire.address import normal_ip, parse_seed
lazy from gossip.wire.address import Address

__all__ = ["MAX_RESOLVED", "Lookup", "Resolver", "resolve"]

MAX_RESOLVED = 256
"""Addresses tried in one join, all names together."""
MAX_LOOKUPS = 4
"""Names looked up at the same time. Each lookup occupies a thread of the loop's executor."""
LOOKUP_TIMEOUT = 30.0
"""Seconds after which a lookup has failed. The system's resolver usually gives up sooner."""
HOSTS_TIMEOUT = 10.0
"""Seconds for all the host names that a source has listed. Slower ones are left out."""


async def resolve(seed: str, default_port: int) -> list[Address]:
    """Every address of a seed, each once, in the order of the resolver.

    IPv4-mapped addresses are IPv4; a link-local one keeps its zone, so that it can be dialed.

    Raises:
        ConfigError: the seed is malformed; see `gossip.wire.address.parse_seed`.
        OSError: the name has no address, or the resolver does not answer.
    """
    _, host, port = parse_seed(seed, default_port)
    if _is_ip(host) and "%" not in host:  # it must not wait for a thread behind lookups that hang
        return [(normal_ip(host), port)]
    loop = asyncio.get_running_loop()
    try:
        if "%" in host:  # uvloop would drop the zone; a numeric lookup does not block
            found = socket.getaddrinfo(host, port, flags=socket.AI_NUMERICHOST)
        else:
            found = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except UnicodeError:  # IDNA encoding rejected a label
        raise ConfigError(f"address {seed!r}: {host!r} is not a host name") from None
    return list(dict.fromkeys((_ip(info[4]), port) for info in found))


class Lookup(NamedTuple):
    """The addresses of a seed, or the reason why it has none."""

    addresses: list[Address]
    error: str = ""


class Resolver:
    """Looks up seeds side by side. Callers that ask for the same seed share one lookup.

    A seed without a port stands for each of `default_ports`. `hosts_of` lists the hosts of a seed
    that names a source, such as a command. Without it, every seed is taken for a host.
    """

    def __init__(
        self, *default_ports: int, hosts_of: Callable[[str], Awaitable[list[str]]] | None = None
    ) -> None:
        self._hosts_of = hosts_of
        self._default_ports = default_ports
        self._running: dict[str, asyncio.Task[Lookup]] = {}
        self._slots = asyncio.Semaphore(MAX_LOOKUPS)

    def start(self, seed: str) -> asyncio.Task[Lookup]:
        """Return the seed's running lookup, or a new one. Do not cancel it."""
        if seed not in self._running:
            self._running[seed] = start_task(self._look_up(seed))
        return self._running[seed]

    async def close(self) -> None:
        """Cancel the running lookups."""
        tasks = list(self._running.values())
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _look_up(self, seed: str) -> Lookup:
        try:
            if self._hosts_of is None or split_seed(seed)[0] is Source.HOST:
                return Lookup(await self._resolve_host(seed))
            return Lookup(await self._resolve_hosts(await self._hosts_of(seed)))
        except GossipError as error:
            reason = str(error)
        except OSError as error:
            reason = error.strerror or str(error) or "timed out"
        except Exception as error:  # noqa: BLE001 - it would end the join of all other seeds
            reason = f"unexpected {type(error).__name__}"
            if shown_seed(seed) == seed:  # or the text might quote a secret
                reason += f": {error}"
        finally:
            del self._running[seed]
        return Lookup([], f"Failed to resolve {shown_seed(seed)}: {reason}")

    async def _resolve_host(self, seed: str) -> list[Address]:
        _, host, given_port = parse_seed(seed, 0)
        ports = [given_port] if given_port else self._default_ports
        is_name = not _is_ip(host)
        async with self._slots if is_name else nullcontext(), asyncio.timeout(LOOKUP_TIMEOUT):
            found = await resolve(seed, ports[0])
        if len(ports) > 1:  # the first ports first, since a join tries only so many
            found = [(ip, port) for port in ports for ip, _ in found]
        return found

    async def _resolve_hosts(self, hosts: list[str]) -> list[Address]:
        """Return up to `MAX_RESOLVED` addresses. Raise `OSError` if no host has one."""
        if len(hosts) > MAX_RESOLVED:  # not the first ones, which may all be gone
            hosts = random.sample(hosts, MAX_RESOLVED)
        tasks = [start_task(self._resolve_host(host)) for host in hosts]
        try:
            await asyncio.wait(tasks, timeout=HOSTS_TIMEOUT)
        finally:
            for task in tasks:
                task.cancel()
            results = await asyncio.gather(*tasks, return_exceptions=True)
        lists = [result for result in results if isinstance(result, list)]
        if not lists:
            raise OSError(f"none of its hosts has an address: {str(results[0]) or 'timed out'}")
        # Every host's first address comes first, or a few hosts' many ports would fill the list.
        found = dict.fromkeys(at for rank in zip_longest(*lists) for at in rank if at)
        return list(found)[:MAX_RESOLVED]


def _is_ip(host: str) -> bool:
    try:
        normal_ip(host)
    except ConfigError:
        return False
    return True


def _ip(address: tuple[Any, ...]) -> str:
    """Return the IP of a socket address, with its zone if it is link-local."""
    ip, zone = str(address[0]), address[3] if len(address) > 3 else 0
    return normal_ip(f"{ip}%{zone}" if zone and "%" not in ip else ip)
