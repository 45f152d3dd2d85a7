"""Descriptions of connection errors for logs, check output and HTTP responses."""

import os
import socket
import ssl

__all__ = ["why_unreachable"]


def why_unreachable(error: OSError) -> str:
    """Describe a connection error, using the system's message where there is one."""
    if isinstance(error, ssl.SSLError):  # its errno is an OpenSSL code
        reasons = (getattr(error, name, "") for name in ("verify_message", "reason", "strerror"))
        return f"tls: {next(filter(None, reasons), error)}"
    if isinstance(error, socket.gaierror):
        return "lookup: no such host" if error.errno == socket.EAI_NONAME else f"lookup: {error}"
    if isinstance(error, ConnectionResetError) and not error.args:  # as both loops report it
        return "tls: the server closed the connection during the handshake"
    return f"connect: {os.strerror(error.errno).lower()}" if error.errno else str(error)
