"""Makes every TLS context, so that the same files work everywhere and on every Python."""

from __future__ import annotations

import re
import ssl
from pathlib import Path

__all__ = ["ca_expiry", "client_context", "make_context", "order_problem", "split_pem"]

_CERTIFICATE = re.compile(r"-----BEGIN ((?:X509 )?CERTIFICATE)-----.*?-----END \1-----", re.DOTALL)


def make_context(
    protocol: ssl._SSLMethod = ssl.PROTOCOL_TLS_CLIENT, *, verify: bool = True
) -> ssl.SSLContext:
    """Return a context without certificates. Without `verify`, a client accepts any server."""
    context = ssl.SSLContext(protocol)
    # As in Go and curl, a chain may end at any trusted certificate, such as an intermediate CA.
    # Python's defaults vary: since 3.13 they add VERIFY_X509_STRICT, which rejects a CA made by a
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
    except (ssl.SSLError, ValueError, IndexError):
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
