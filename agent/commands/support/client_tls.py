"""TLS of the client: what `agent.commands.support.client` loads only when an address needs it."""

from __future__ import annotations

import os
import ssl
from pathlib import Path
from typing import TYPE_CHECKING

from agent.commands.support.client import ApiError

if TYPE_CHECKING:
    import socket

    from agent.commands.support.client import TlsSettings

__all__ = ["tls_context", "tls_problem", "wrap"]

_NO_TLS = frozenset({"WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "HTTP_REQUEST"})


def tls_context(settings: TlsSettings) -> ssl.SSLContext:
    """What all connections of a client share.

    Raises:
        ApiError: a file cannot be used.
    """
    if bool(settings.client_cert) != bool(settings.client_key):
        raise ApiError("a client certificate needs its key, and the other way round")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if settings.ca_file or settings.ca_path:
        for path in [settings.ca_file] if settings.ca_file else _files(settings.ca_path):
            with _using(path):
                context.load_verify_locations(path)
    else:
        context.load_default_certs()
    if settings.client_cert:
        with _using(f"{settings.client_cert} with {settings.client_key}"):
            # Without a password it would ask for one on the terminal.
            context.load_cert_chain(settings.client_cert, settings.client_key, lambda: b"")
    if not settings.verify:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    return context


def _files(folder: str) -> list[str]:
    """All files in a folder and in those below, whatever their names, as Consul takes them."""
    found = sorted(str(Path(top, name)) for top, _, names in os.walk(folder) for name in names)
    if not found:
        raise ApiError(f"cannot use {folder}: it is no folder with certificates")
    return found


class _using:  # noqa: N801 - used as a statement
    """Name the file that the block cannot use."""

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
    """Agree on a key with the agent, whose certificate has to be for `name`."""
    return context.wrap_socket(connection, server_hostname=name)


def tls_problem(error: Exception) -> str:
    """What went wrong, in words; empty when it has nothing to do with TLS."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate is not trusted: {error.verify_message}"
    if not isinstance(error, ssl.SSLError):
        return ""
    reason = str(error.reason or "the TLS connection ended")
    return "it does not speak TLS" if reason in _NO_TLS else reason.replace("_", " ").lower()
