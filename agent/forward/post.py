"""The HTTP client that posts envelopes to servers over persistent connections."""

from __future__ import annotations

import ssl
from typing import TYPE_CHECKING

import aiohttp

from agent.net.unreachable import why_unreachable
from agent.tls.settings import server_name
from gossip.errors import GossipError
from gossip.wire.address import join_host_port
from gossip.zones import LINK_LOCAL

if TYPE_CHECKING:
    from agent.tls.contexts import Tls
    from gossip.wire.address import Address

__all__ = ["FORWARD_PATH", "PostError", "Poster", "RefusedError", "UnreachedError"]

FORWARD_PATH = "/v1/internal/forward"
"""Where servers take envelopes."""
MAX_ANSWER = 64 * 1024 * 1024
"""Largest answer, bytes; as much as our own command line takes."""
MAX_CONNECTIONS = 1024
"""To all servers together; one for each request in progress."""
CONNECT_TIMEOUT = 3.0
"""Seconds; leaves time for other servers within the usual deadline."""
KEEP_ALIVE = 15.0
"""Seconds for which an idle connection is kept. The other end keeps it longer, so none that is about to be
closed over there is used again here."""
MAX_REFUSAL = 200
"""Bytes shown of what a server says outside of an envelope."""
PIECE = 64 * 1024
_ALERT = "_ALERT_"
"""Part of OpenSSL's name for what the other end of a connection did not like."""


class PostError(Exception):
    """There is no answer, and the request may have been processed."""


class UnreachedError(PostError):
    """There is no connection, so nothing was sent."""


class RefusedError(PostError):
    """Something that calls itself the server refused the request unprocessed."""


class Poster:
    """The connections of one agent to servers.

    Args:
        source: IP address that they come from; empty leaves it to the system. One with a zone names the
            link on which all link-local servers are.
    """

    def __init__(self, source: str = "") -> None:
        self._source, _, self._zone = source.partition("%")
        self._session: aiohttp.ClientSession | None = None
        self._closed = False

    async def close(self) -> None:
        """Close all of them; what is in progress fails. Idempotent."""
        self._closed = True
        if self._session is not None:
            await self._session.close()

    async def post(
        self, address: Address, data: bytes, tls: Tls | None = None, datacenter: str = ""
    ) -> bytes:
        """Send an envelope, and wait for the one that comes back.

        Args:
            address: of a server.
            data: the envelope.
            tls: says whether the connection has TLS, and what the server's certificate has to prove.
            datacenter: of the server, which its certificate names.

        Raises:
            PostError: see its subclasses; the text is for people.
            GossipError: closed.
        """
        session = self._open()
        scheme, name, context = "http", None, None
        if tls is not None and tls.outgoing is not None:
            scheme, name, context = "https", server_name(datacenter, tls.domain), tls.outgoing
            if not _is_dns_name(name):  # it comes from gossip
                raise UnreachedError("tls: no certificate can name a server of this datacenter")
        try:
            async with session.post(
                f"{scheme}://{self._target(address)}{FORWARD_PATH}",
                data=data,
                allow_redirects=False,
                ssl=context or True,
                server_hostname=name,
            ) as response:
                if response.status != 200:
                    raise RefusedError(await _refusal(response))
                return await _body(response)
        except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError) as error:
            raise UnreachedError(_reason(error, tls)) from None
        except (aiohttp.ClientError, OSError) as error:
            kind = UnreachedError if _is_alert(error) else PostError
            raise kind(_reason(error, tls)) from None

    def _target(self, address: Address) -> str:
        ip, port = address
        in_zone = self._zone and ip.startswith(LINK_LOCAL)
        return join_host_port(f"{ip}%{self._zone}" if in_zone else ip, port)

    def _open(self) -> aiohttp.ClientSession:
        if self._closed:
            raise GossipError("the agent is stopping")
        if self._session is None:
            self._session = aiohttp.ClientSession(
                connector=aiohttp.TCPConnector(
                    limit=MAX_CONNECTIONS,
                    keepalive_timeout=KEEP_ALIVE,
                    # aiohttp cannot bind to a zone; with a target in it the system takes the address.
                    local_addr=(self._source, 0) if self._source and not self._zone else None,
                ),
                cookie_jar=aiohttp.DummyCookieJar(),
                auto_decompress=False,
                timeout=aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_TIMEOUT),
                headers={"Content-Type": "application/octet-stream"},
                skip_auto_headers=("Accept", "Accept-Encoding", "User-Agent"),
            )
        return self._session


async def _body(response: aiohttp.ClientResponse) -> bytes:
    data = bytearray()
    async for piece in response.content.iter_chunked(PIECE):
        data += piece
        if len(data) > MAX_ANSWER:
            raise PostError(f"the answer exceeds the limit of {MAX_ANSWER} bytes")
    return bytes(data)


async def _refusal(response: aiohttp.ClientResponse) -> str:
    text = (await response.content.read(MAX_REFUSAL)).decode("utf-8", "replace")
    return f"refused with status {response.status}: {text}"


def _reason(error: Exception, tls: Tls | None) -> str:
    cause = _cause(error)  # without aiohttp's words around it
    if isinstance(cause, ssl.SSLError) and tls is not None:
        return f"tls: {_tls_reason(cause, tls)}"
    return why_unreachable(cause) if cause is not None else str(error) or type(error).__name__


def _cause(error: Exception) -> OSError | None:
    found = getattr(error, "os_error", None) or getattr(error, "certificate_error", None)
    if found is None and isinstance(error.__cause__, ssl.SSLError):
        return error.__cause__
    return found


def _tls_reason(error: ssl.SSLError, tls: Tls) -> str:
    """Which certificate was refused and why, with the file to look at."""
    reason = error.reason or ""
    if isinstance(error, ssl.SSLCertVerificationError):
        refused = error.verify_message.rstrip(".")
        return f"the server's certificate is refused by {tls.checked_with}: {refused}"
    if reason.endswith("CERTIFICATE_REQUIRED"):
        return "the server demands a certificate: set cert_file and key_file"
    if _ALERT in reason:
        alert = reason.partition(_ALERT)[2].replace("_", " ").lower()
        own = tls.settings.cert_file or "the connection"
        return f"the server refuses {own}: {alert}"
    if reason in {"WRONG_VERSION_NUMBER", "HTTP_REQUEST"}:
        return "the server has no TLS: it needs cert_file and key_file"
    return reason.replace("_", " ").lower() or str(error)


def _is_dns_name(name: str) -> bool:
    parts = name.split(".")
    return len(name) < 254 and name.isascii() and all(0 < len(part) < 64 for part in parts)


def _is_alert(error: Exception) -> bool:
    """Whether the server ended the connection by an alert, which it does before it reads a request."""
    cause = _cause(error)
    return isinstance(cause, ssl.SSLError) and _ALERT in (cause.reason or "")
