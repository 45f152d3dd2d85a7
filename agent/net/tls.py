"""Makes every TLS context, so that the same files and names work everywhere and on every Python."""

import re
import ssl
from pathlib import Path
lazy import socket

__all__ = ["ca_expiry", "client_context", "make_context", "order_problem", "split_pem"]

_CERTIFICATE = re.compile(r"-----BEGIN ((?:X509 )?CERTIFICATE)-----.*?-----END \1-----", re.DOTALL)


class _Context(ssl.SSLContext):
    """Applies `_certificate_name` to every connection, also those that a library opens."""

    def wrap_socket(  # noqa: PLR0917 - the ssl module's signature
        self,
        sock: socket.socket,
        server_side: bool = False,  # noqa: FBT001, FBT002
        do_handshake_on_connect: bool = True,  # noqa: FBT001, FBT002
        suppress_ragged_eofs: bool = True,  # noqa: FBT001, FBT002
        server_hostname: str | bytes | None = None,
        session: ssl.SSLSession | None = None,
    ) -> ssl.SSLSocket:
        name = _certificate_name(server_hostname)
        return super().wrap_socket(
            sock, server_side, do_handshake_on_connect, suppress_ragged_eofs, name, session
        )

    def wrap_bio(
        self,
        incoming: ssl.MemoryBIO,
        outgoing: ssl.MemoryBIO,
        server_side: bool = False,  # noqa: FBT001, FBT002 - the ssl module's signature
        server_hostname: str | bytes | None = None,
        session: ssl.SSLSession | None = None,
    ) -> ssl.SSLObject:
        name = _certificate_name(server_hostname)
        return super().wrap_bio(incoming, outgoing, server_side, name, session)


def _certificate_name(host: str | bytes | None) -> str | bytes | None:
    """Remove a final dot, which only keeps a lookup from trying search domains.

    Certificates lack it, and RFC 6066 forbids it in the handshake. A lone dot stays, because an
    empty name could turn the comparison off. `apprise_child` repeats this rule.
    """
    if isinstance(host, str):
        return host.removesuffix(".") or host
    return host


def make_context(
    protocol: ssl._SSLMethod = ssl.PROTOCOL_TLS_CLIENT, *, verify: bool = True
) -> ssl.SSLContext:
    """Return a context without certificates. Without `verify`, a client accepts any server."""
    context = _Context(protocol)
    # As in Go and curl, a chain may end at any trusted certificate, such as an intermediate CA.
    # Python's default context adds VERIFY_X509_STRICT, which rejects a CA made by a
    # plain `openssl req -x509`. `apprise_child` repeats these flags.
    context.verify_flags = ssl.VERIFY_X509_TRUSTED_FIRST | ssl.VERIFY_X509_PARTIAL_CHAIN
    if not verify:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    return context


def client_context(ca_file: str = "", *, verify: bool = True) -> ssl.SSLContext:
    """Trust only `ca_file`, or else the system's CAs. Blocks, and may raise `OSError`."""
    context = make_context(verify=verify)
    if ca_file:
        context.load_verify_locations(ca_file)
    elif verify:
        context.load_default_certs()
    return context


def split_pem(text: str) -> list[str]:
    """Return the certificates of a PEM file, without parsing them."""
    return [found[0] for found in _CERTIFICATE.finditer(text)]


def ca_expiry(certificate: str) -> float | None:
    """Return the Unix time at which a CA expires; None if the PEM text is not that of a CA."""
    context = make_context()
    try:
        context.load_verify_locations(cadata=certificate)
        return ssl.cert_time_to_seconds(str(context.get_ca_certs()[0]["notAfter"]))
    except ssl.SSLError, ValueError, IndexError:
        return None


def order_problem(cert_file: str) -> str:
    """Describe a chain that begins with a CA, for which OpenSSL blames the key; else return ""."""
    try:
        chain = split_pem(Path(cert_file).read_text("ascii", "ignore"))
    except OSError:
        return ""
    if chain and ca_expiry(chain[0]) and not all(map(ca_expiry, chain)):
        return f"{cert_file} is in the wrong order: put the key's certificate first, then its CAs"
    return ""
