"""A command without an address uses the service's socket, but never leaves another agent."""

import socket
import subprocess
import sys

import pytest

from agent.commands.support import service_socket
from agent.commands.support.base import HTTP_FLAGS, Context
from agent.commands.support.client import Client
from agent.flags import parse_flags
from tests.agent.commands.fake_agent import Answer
from tests.support.prerequisites import require_namespaces

DEFAULT = "http://127.0.0.1:8500"


@pytest.fixture
def path(tmp_path, monkeypatch):
    monkeypatch.setattr(service_socket, "PATH", str(tmp_path / "http.sock"))
    monkeypatch.delenv("CONSUL_HTTP_ADDR", raising=False)
    return tmp_path / "http.sock"


@pytest.fixture
def service(path):
    """Listens at the path. `serve` supplies the answers."""
    with socket.socket(socket.AF_UNIX) as sock:
        sock.bind(str(path))
        sock.listen()
        yield sock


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
def test_the_choice(fake, path, service, port, monkeypatch, *, ip, is_taken, flags, uses_socket):
    serve(fake, monkeypatch, f"tcp://{ip}:{port.getsockname()[1]}")
    if is_taken:
        port.listen()

    assert address(*flags) == (f"unix://{path}" if uses_socket else DEFAULT)


def test_the_variable_is_an_address_too(fake, service, port, monkeypatch):
    serve(fake, monkeypatch, f"tcp://127.0.0.1:{port.getsockname()[1]}")
    monkeypatch.setenv("CONSUL_HTTP_ADDR", DEFAULT)

    assert address() == DEFAULT


def test_a_dead_or_missing_socket_is_not_used(path, service, port):
    service.close()
    assert address() == DEFAULT
    path.unlink()
    assert address() == DEFAULT


@pytest.mark.parametrize("table", [None, "Num RefCount Protocol Flags Type St Inode Path\n"])
def test_a_system_that_lists_no_sockets_uses_the_socket(fake, path, service, monkeypatch, table):
    serve(fake, monkeypatch, "tcp://127.0.0.1:8500")
    monkeypatch.setattr(service_socket, "SOCKET_TABLE", str(path.with_name("table")))
    if table:
        path.with_name("table").write_text(table)

    assert address() == f"unix://{path}"


def test_a_socket_that_was_bound_under_another_spelling_is_used(fake, path, monkeypatch):
    serve(fake, monkeypatch, "tcp://127.0.0.1:8500")
    path.with_name("a b").symlink_to(".")
    with socket.socket(socket.AF_UNIX) as sock:
        sock.bind(str(path.with_name("a b") / path.name))
        sock.listen()

        assert address() == f"unix://{path}"


ISOLATED_COMMAND = """
import sys
from simulations.local.namespace import isolate
assert isolate()
from agent.cli import main
from agent.commands.support import service_socket
service_socket.PATH = sys.argv[1]
sys.exit(main(["members"]))
"""


@pytest.mark.system
def test_a_command_in_another_network_namespace_only_names_the_socket(path, service):
    require_namespaces()
    command = [sys.executable, "-c", ISOLATED_COMMAND, str(path)]

    done = subprocess.run(command, capture_output=True, text=True, timeout=50, check=False)

    assert done.returncode == 1
    assert f"cannot connect to {DEFAULT}" in done.stderr
    assert f"-http-addr=unix://{path}" in done.stderr
    service.setblocking(False)
    with service.accept()[0] as connection:
        assert connection.recv(1) == b""
