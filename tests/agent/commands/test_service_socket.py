"""A command without an address uses the service's socket, but never leaves another agent."""

import socket

import pytest

from agent.commands.support import service_socket
from agent.commands.support.base import HTTP_FLAGS, Context
from agent.commands.support.client import Client
from agent.flags import parse_flags
from tests.agent.commands.fake_agent import Answer

DEFAULT = "http://127.0.0.1:8500"


@pytest.fixture
def path(tmp_path, monkeypatch):
    monkeypatch.setattr(service_socket, "PATH", str(tmp_path / "http.sock"))
    monkeypatch.delenv("CONSUL_HTTP_ADDR", raising=False)
    (tmp_path / "http.sock").touch()
    return tmp_path / "http.sock"


@pytest.fixture
def port(monkeypatch):
    """Stands in for the default port. It refuses connections until `listen` is called."""
    with socket.socket() as sock:
        sock.bind(("127.0.0.1", 0))
        monkeypatch.setattr(service_socket, "DEFAULT_PORT", sock.getsockname()[1])
        yield sock


def address(*flags):
    return Context(parse_flags(HTTP_FLAGS, flags), flags).client().address


def serve(fake, monkeypatch, listener):
    """Let the fake agent answer in place of the socket."""
    fake.answer("/v1/agent/self", Answer.of({"DebugConfig": {"HTTPAddrs": [listener]}}))
    host, number = fake.server.server_address
    monkeypatch.setattr(service_socket, "Client", lambda _: Client(f"{host}:{number}"))


@pytest.mark.parametrize(
    ("ip", "is_taken", "flags", "uses_socket"),
    [
        ("127.0.0.1", True, [], True),
        ("0.0.0.0", True, [], True),
        ("127.0.0.1", True, ["-token=t"], False),
        ("127.0.0.2", True, [], False),
        ("127.0.0.2", False, [], False),
        ("127.0.0.1", True, ["-http-addr=127.0.0.1:8500"], False),
    ],
)
def test_the_choice(fake, path, port, monkeypatch, *, ip, is_taken, flags, uses_socket):
    serve(fake, monkeypatch, f"tcp://{ip}:{port.getsockname()[1]}")
    if is_taken:
        port.listen()

    assert address(*flags) == (f"unix://{path}" if uses_socket else DEFAULT)


def test_the_variable_is_an_address_too(fake, path, port, monkeypatch):
    serve(fake, monkeypatch, f"tcp://127.0.0.1:{port.getsockname()[1]}")
    monkeypatch.setenv("CONSUL_HTTP_ADDR", DEFAULT)

    assert address() == DEFAULT


def test_a_dead_or_missing_socket_is_not_used(path, port):
    assert address() == DEFAULT
    path.unlink()
    assert address() == DEFAULT
