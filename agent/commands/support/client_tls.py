"""TLS for the HTTP client, imported only when an address needs it."""

from __future__ import annotations

import os
import ssl
from pathlib import Path
from typing import TYPE_CHECKING

from agent.commands.support.client import ApiError
from agent.net.tls import make_context, order_problem, split_pem

if TYPE_CHECKING:
    import socket

    from agent.commands.support.client import TlsSettings

__all__ = ["tls_context", "tls_problem", "wrap"]

_NO_TLS = frozenset({"WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "HTTP_REQUEST"})


def tls_context(settings: TlsSettings) -> ssl.SSLContext:
    """Create the context for all connections of a client.

    Raises:
        ApiError: a file cannot be used.
    """
    if bool(settings.client_cert) != bool(settings.client_key):
        raise ApiError("a client certificate needs its key, and the other way round")
    context = make_context(verify=settings.verify)
    if settings.ca_file or settings.ca_path:
        for path in [settings.ca_file] if settings.ca_file else _files(settings.ca_path):
            with _using(path):
                _trust(context, path)
    else:
        context.load_default_certs()
    if settings.client_cert:
        try:
            with _using(f"{settings.client_cert} with {settings.client_key}"):
                # The callback stops OpenSSL from prompting for a password.
                context.load_cert_chain(settings.client_cert, settings.client_key, lambda: b"")
        except ApiError as error:
            raise ApiError(order_problem(settings.client_cert) or str(error)) from None
    return context


def _trust(context: ssl.SSLContext, path: str) -> None:
    """Load a CA file, also one in UTF-16, as PowerShell saves it. OpenSSL cannot read that."""
    try:
        context.load_verify_locations(path)
    except ssl.SSLError as error:
        from gossip.system.texts import decode_text  # noqa: PLC0415 - seldom needed

        try:
            data = Path(path).read_bytes() if Path(path).is_file() else b""  # a pipe is used up
            context.load_verify_locations(cadata="\n".join(split_pem(decode_text(data))))
        except (ValueError, TypeError):  # no certificate, or one that is not ASCII
            raise error from None


def _files(folder: str) -> list[str]:
    """List all files under a directory, recursively and regardless of name, as Consul does."""
    found = sorted(str(Path(top, name)) for top, _, names in os.walk(folder) for name in names)
    if not found:
        raise ApiError(f"cannot use {folder}: it is not a directory with certificates")
    return found


class _using:  # noqa: N801 - used as a statement
    """Convert an error in the block to an `ApiError` that names the file."""

    def __init__(self, path: str) -> None:
        self._path = path

    def __enter__(self) -> None:
        return None

    def __exit__(self, _kind: object, error: object, _traceback: object) -> None:
        if isinstance(error, ssl.SSLError):
            raise ApiError(f"cannot use {self._path}: not a certificate, or not its key") from None
        if isinstance(error, OSError):
            raise ApiError(f"cannot use {self._path}: {error.strerror}") from None


def wrap(context: ssl.SSLContext, connection: socket.socket, name: str) -> ssl.SSLSocket:
    """Perform the TLS handshake, expecting a certificate for `name`."""
    return context.wrap_socket(connection, server_hostname=name)


def tls_problem(error: Exception) -> str:
    """Describe a TLS error; empty for other errors."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate is not trusted: {error.verify_message}"
    if not isinstance(error, ssl.SSLError):
        return ""
    reason = str(error.reason or "the TLS connection ended")
    return "it does not speak TLS" if reason in _NO_TLS else reason.replace("_", " ").lower()
