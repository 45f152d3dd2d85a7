"""Lets the programs of an agent call it, if it serves only HTTPS or has ``trust_local`` off.

Over HTTPS, a handler would need the CA, a name in the certificate and perhaps a client certificate.
Without local trust it would need a token. So the programs get a Unix socket, which only the agent's
user can open. That user can read the private key, the tokens and the data directory anyway.
"""

import logging
import os
from pathlib import Path
from tempfile import TemporaryDirectory
lazy from contextlib import ExitStack

from agent.config.addresses import UNIX
from agent.logs.lines import Value
lazy from agent.http.app import HttpServer

__all__ = ["serve_handlers"]

log = logging.getLogger(__name__)

VARIABLE = "CONSUL_HTTP_ADDR"
NAME = "http.sock"
MAX_PATH = 103
"""Bytes of a socket's path on macOS. Linux allows four more."""


async def serve_handlers(
    http: HttpServer, data_dir: Path | None, at_exit: ExitStack, *, required: bool = False
) -> bool:
    """Listen on the socket, and name it in the environment that all programs inherit.

    `required` overrides an address that the agent has inherited. Return whether the socket is open.
    """
    if os.environ.get(VARIABLE) and not required:
        return False  # the operator has chosen an address
    try:
        path = _socket_path(data_dir, at_exit)
        await http.listen_at(path)
    except OSError as error:
        log.warning("no socket for handlers to call the agent error=%s", Value(error))
        return False
    os.environ[VARIABLE] = f"{UNIX}{path}"
    at_exit.callback(os.environ.pop, VARIABLE)
    log.info("handlers reach the agent at address=%s", Value(os.environ[VARIABLE]))
    return True


def _socket_path(data_dir: Path | None, at_exit: ExitStack) -> Path:
    if data_dir is not None:
        path = data_dir.absolute() / NAME
        if len(bytes(path)) <= MAX_PATH:
            return path
    return Path(at_exit.enter_context(TemporaryDirectory(prefix="gossip-")), NAME)
