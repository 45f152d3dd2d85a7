"""Keeps the port of a stopped agent or member closed until its test ends.

The system chooses their ports, and may give a port that was just closed to a test of another worker.
A client would then reach that stranger, and get "Server disconnected" instead of "connection
refused". A restart at the same port could fail too.
"""

import socket
from contextlib import ExitStack

import pytest

from gossip.system.machine import Machine

__all__ = ["chosen_ports_are_held"]


@pytest.fixture(autouse=True)
def chosen_ports_are_held():
    """Bind a second socket to each TCP port that the system chooses. It never listens.

    Linux then chooses that port for nobody else. A listener that names it can still have it, because
    both set SO_REUSEADDR. Gossip takes the UDP port of the same number, so that is safe too.
    """
    real_bind = Machine.bind

    def bind(machine, kind, ip, port, **options):
        bound = real_bind(machine, kind, ip, port, **options)
        if kind == socket.SOCK_STREAM and port == 0:
            held.enter_context(real_bind(machine, kind, ip, bound.getsockname()[1], **options))
        return bound

    with ExitStack() as held, pytest.MonkeyPatch.context() as patch:
        patch.setattr(Machine, "bind", bind)
        yield
