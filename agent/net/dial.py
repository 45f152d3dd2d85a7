"""Outgoing TCP and TLS connections for checks and watch handlers."""

from __future__ import annotations

import asyncio
import ssl
from dataclasses import dataclass
from typing import TYPE_CHECKING

from agent.net.unreachable import why_unreachable
from gossip.errors import GossipError

if TYPE_CHECKING:
    from agent.net.names import Names

__all__ = ["ClientTls", "DialError", "Dialer"]

BUFFER = 64 * 1024
"""The stream reader's limit in bytes. It buffers up to about twice as much."""


class DialError(GossipError):
    """A connection failed. The message gives the address and the reason."""


@dataclass(frozen=True, slots=True)
class ClientTls:
    """How to verify a server.

    Attributes:
        verify: require a certificate that this machine trusts.
        name: the name expected in the certificate; defaults to the host.
        http2: offer HTTP/2 in the handshake (ALPN), which gRPC servers require.
    """

    verify: bool = True
    name: str = ""
    http2: bool = False


class Dialer:
    """Opens connections, resolving hosts with `names`."""

    def __init__(self, names: Names) -> None:
        self._names = names
        self._contexts: dict[tuple[bool, bool], ssl.SSLContext] = {}

    async def connect(
        self, host: str, port: int, tls: ClientTls | None = None
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Connect to the first reachable address of a host, with TLS if `tls` is given.

        `host` is a name or an IP address without brackets.

        Raises:
            DialError: the lookup, the connection or the TLS handshake failed.
        """
        failure = OSError("no address")
        try:
            found = await self._names.resolve(host or "localhost", port)
            context = None if tls is None else await self._context(tls)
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
            except (OSError, ValueError) as error:  # ValueError: invalid server name
                failure = error if isinstance(error, OSError) else OSError(str(error))
        target = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        raise DialError(f"dial tcp {target}: {why_unreachable(failure)}")

    async def _context(self, tls: ClientTls) -> ssl.SSLContext:
        """Return the TLS context. Loading the system's CAs is slow, so it runs in a thread."""
        key = tls.verify, tls.http2
        if key not in self._contexts:
            make = ssl.create_default_context if tls.verify else _trusting
            self._contexts[key] = await asyncio.to_thread(make)
            if tls.http2:
                self._contexts[key].set_alpn_protocols(["h2"])
        return self._contexts[key]


def _trusting() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context
