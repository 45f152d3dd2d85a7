"""Binding, in a process whose tests replace ``socket.socket``."""

import runpy
import socket
from dataclasses import dataclass
from unittest.mock import patch

import pytest

from gossip.system import sockets


@pytest.mark.parametrize("kind", [socket.SOCK_STREAM, socket.SOCK_DGRAM])
def test_a_mock_during_the_import_is_not_kept(kind):
    with patch("socket.socket"):
        imported = runpy.run_path(sockets.__file__)

    with imported["bound_socket"](kind, "127.0.0.1", 0) as sock:
        assert sock.getsockname()[0] == "127.0.0.1"


@pytest.mark.parametrize("kind", [socket.SOCK_STREAM, socket.SOCK_DGRAM])
def test_a_replacement_after_the_import_is_used(kind):
    class Blocked(socket.socket):
        def __new__(cls, *_arguments):
            raise RuntimeError("blocked")

    @dataclass
    class Unhashable:
        def __call__(self, *_arguments):
            raise RuntimeError("blocked")

    for replacement in (Blocked, Unhashable()):
        with patch("socket.socket", replacement), pytest.raises(RuntimeError, match="blocked"):
            sockets.bound_socket(kind, "127.0.0.1", 0).close()
