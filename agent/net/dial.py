"""TCP connections to others' servers, with TLS or without: for checks and for handlers of watches."""

from __future__ import annotations

import asyncio
import ssl
from dataclasses import dataclass
from typing import TYPE_CHECKING

from agent.net.unreachable import why_unreachable
from gossip.errors import GossipError

if TYPE_CHECKING:
    from agent.check_runners.names import Names

__all__ = ["DialError", "Dialer", "Tls"]

BUFFER = 64 * 1024
"""Bytes that a connection reads ahead, about twice as many at most."""


class DialError(GossipError):
    """There is no connection; the text says to whom and why."""


@dataclass(frozen=True, slots=True)
class Tls:
    """How a server has to prove itself.

    Attributes:
        verify: by a certificate that this machine trusts; otherwise any will do.
        name: that the certificate has to be for; empty is for the host's.
    """

    verify: bool = True
    name: str = ""


class Dialer:
    """Opens connections.

    Args:
        names: looks hosts up.
    """

    def __init__(self, names: Names) -> None:
        self._names = names
        self._contexts: dict[bool, ssl.SSLContext] = {}

    async def connect(
        self, host: str, port: int, tls: Tls | None = None
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Connect to the first address of a host that takes connections.

        Args:
            host: a name, or an address without brackets.
            port: of the server.
            tls: None speaks in the clear.

        Raises:
            DialError: none does, or the server did not prove itself.
        """
        failure = OSError("no address")
        try:
            found = await self._names.resolve(host or "localhost", port)
            context = None if tls is None else await self._context(verify=tls.verify)
        except OSError as error:
            found, failure = [], error
        for one in found:
            ip, zone = str(one[4][0]), one[4][3] if len(one[4]) > 3 else 0
            try:
                return await asyncio.open_connection(
                    f"{ip}%{zone}" if zone else ip,
                    port,
                    limit=BUFFER,
                    ssl=context,
                    server_hostname=(tls.name or host) if tls else None,
                )
            except (OSError, ValueError) as error:  # ValueError: no certificate has such a name
                failure = error if isinstance(error, OSError) else OSError(str(error))
        target = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        raise DialError(f"dial tcp {target}: {why_unreachable(failure)}")

    async def _context(self, *, verify: bool) -> ssl.SSLContext:
        """The context, made in a thread: reading the certificates of this machine takes a while."""
        if verify not in self._contexts:
            make = ssl.create_default_context if verify else _trusting
            self._contexts[verify] = await asyncio.to_thread(make)
        return self._contexts[verify]


def _trusting() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context
