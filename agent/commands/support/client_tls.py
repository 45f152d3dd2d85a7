"""TLS for the HTTP client, imported only when an address needs it."""

import os
import ssl
from pathlib import Path
lazy import socket

from agent.net.tls import make_context, order_problem, split_pem
from gossip.system.paths import ABSENT, is_file
lazy from gossip.system.texts import decode_text

__all__ = ["TlsFileError", "tls_context", "tls_problem", "wrap"]

_NO_TLS = frozenset({"WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "HTTP_REQUEST"})


class TlsFileError(Exception):
    """A certificate or a key cannot be used. The text names the file."""


def tls_context(
    *,
    ca_file: str = "",
    ca_path: str = "",
    client_cert: str = "",
    client_key: str = "",
    verify: bool = True,
    skipped: list[str],
) -> ssl.SSLContext:
    """Create the context for all connections of a client. `TlsSettings` explains the arguments.

    `skipped` receives each unreadable file or subfolder of `ca_path`, with its error.

    Raises:
        TlsFileError: a file cannot be used.
    """
    if bool(client_cert) != bool(client_key):
        raise TlsFileError("a client certificate needs its key, and the other way round")
    context = make_context(verify=verify)
    if ca_file:
        with _using(ca_file):
            _trust(context, ca_file)
    elif ca_path:
        skipped += _trust_folder(context, ca_path)
    else:
        context.load_default_certs()
    if client_cert:
        try:
            with _using(f"{client_cert} with {client_key}"):
                # The callback stops OpenSSL from prompting for a password.
                context.load_cert_chain(client_cert, client_key, lambda: b"")
        except TlsFileError as error:
            raise TlsFileError(order_problem(client_cert) or str(error)) from None
    return context


def _trust(context: ssl.SSLContext, path: str) -> None:
    """Load a CA file, also one in UTF-16, as PowerShell saves it. OpenSSL cannot read that."""
    try:
        context.load_verify_locations(path)
    except ssl.SSLError as error:
        try:
            data = Path(path).read_bytes() if is_file(path) else b""  # a pipe is used up
            context.load_verify_locations(cadata="\n".join(split_pem(decode_text(data))))
        except ValueError, TypeError:  # no certificate, or one that is not ASCII
            raise error from None


def _trust_folder(context: ssl.SSLContext, folder: str) -> list[str]:
    """Load all files under a directory, recursively and regardless of name, as Consul does.

    An unreadable entry, such as a subfolder with private keys, is skipped: one CA less makes no agent
    trusted. Return those entries, each with its error.
    """
    skipped = []

    def skip_folder(error: OSError) -> None:
        if not isinstance(error, ABSENT):
            skipped.append(f"{error.filename}: {error.strerror}")

    folders = os.walk(folder, onerror=skip_folder)
    has_ca = False
    for path in sorted(str(Path(top, name)) for top, _, names in folders for name in names):
        with _using(path):
            try:
                _trust(context, path)
            except ssl.SSLError:  # the file was read, and is no certificate
                raise
            except OSError as error:
                skipped.append(f"{path}: {error.strerror}")
            else:
                has_ca = True
    if skipped and not has_ca:
        raise TlsFileError(f"cannot use {skipped[0]}")
    if not has_ca:
        raise TlsFileError(f"cannot use {folder}: it is not a directory with certificates")
    return skipped


class _using:  # noqa: N801 - used as a statement
    """Convert an error in the block to a `TlsFileError` that names the file."""

    def __init__(self, path: str) -> None:
        self._path = path

    def __enter__(self) -> None:
        return None

    def __exit__(self, _kind: object, error: object, _traceback: object) -> None:
        if isinstance(error, ssl.SSLError):
            raise TlsFileError(
                f"cannot use {self._path}: not a certificate, or not its key"
            ) from None
        if isinstance(error, OSError):
            raise TlsFileError(f"cannot use {self._path}: {error.strerror}") from None


def wrap(context: ssl.SSLContext, connection: socket.socket, name: str) -> ssl.SSLSocket:
    """Perform the TLS handshake, expecting a certificate for `name`."""
    return context.wrap_socket(connection, server_hostname=name)


def tls_problem(error: Exception, skipped: list[str]) -> str:
    """Describe a TLS error; empty for other errors. `skipped` is that of `tls_context`."""
    if isinstance(error, ssl.SSLCertVerificationError):
        remark = f" (-ca-path skipped {', '.join(skipped)})" if skipped else ""
        return f"its certificate is not trusted: {error.verify_message}{remark}"
    if not isinstance(error, ssl.SSLError):
        return ""
    reason = str(error.reason or "the TLS connection ended")
    return "it does not speak TLS" if reason in _NO_TLS else reason.replace("_", " ").lower()
