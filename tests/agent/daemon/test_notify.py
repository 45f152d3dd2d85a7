"""The agent notifies a service manager."""

import json
import signal
import socket
import uuid
from contextlib import suppress

import pytest

from tests.support.agent_process import client, started
from tests.support.agents import eventually

pytestmark = pytest.mark.slow


@pytest.fixture
def manager(monkeypatch):
    """A socket with an abstract address, named in NOTIFY_SOCKET."""
    name = str(uuid.uuid4())
    monkeypatch.setenv("NOTIFY_SOCKET", f"@{name}")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener:
        listener.bind(f"\0{name}")
        listener.settimeout(30)
        yield listener


@pytest.fixture
def closed_port():
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{bound.getsockname()[1]}"


def waiting(manager):
    manager.setblocking(False)
    messages = []
    with suppress(BlockingIOError):
        while True:
            messages.append(manager.recv(100))
    return messages


@pytest.mark.parametrize("by_signal", [True, False])
def test_ready_needs_neither_a_retried_seed_nor_a_leader(manager, closed_port, tmp_path, by_signal):
    with started(*client(tmp_path, f"-retry-join={closed_port}")) as agent:
        assert manager.recv(100) == b"READY=1"
        agent.until("Log data")
        assert agent.get("/v1/status/leader") == (200, '""')
        assert waiting(manager) == []

        if not by_signal:
            agent.get("/v1/agent/leave", "PUT")

        assert agent.end(signal.SIGTERM if by_signal else None)[0] == 0
    assert waiting(manager) == [b"STOPPING=1"]


def test_an_agent_whose_join_fails_is_never_ready(manager, closed_port, tmp_path):
    with started(*client(tmp_path, f"-join={closed_port}")) as agent:
        assert agent.end()[0] == 1
    assert waiting(manager) == [b"STOPPING=1"]


async def test_programs_do_not_inherit_the_socket(manager, tmp_path):
    seen = tmp_path / "seen"
    script = f'echo "socket=$NOTIFY_SOCKET" >>{seen}'
    check = {"name": "env", "args": ["sh", "-c", script], "interval": "1s"}
    (tmp_path / "check.json").write_text(json.dumps({"check": check}))
    flags = (f"-config-file={tmp_path / 'check.json'}", "-enable-local-script-checks")

    with started(*client(tmp_path, *flags)) as agent:
        agent.until("Log data")
        lines = await eventually(lambda: seen.exists() and seen.read_text().splitlines())

    assert lines[0] == "socket="


def test_ready_is_sent_when_a_full_queue_has_room_again(manager, tmp_path):
    with suppress(BlockingIOError):
        while True:  # a new sender each time, so that the receiver's queue is what fills
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
                sender.sendto(b"x", socket.MSG_DONTWAIT, manager.getsockname())

    with started(*client(tmp_path)) as agent:
        agent.until(r"\[WARN\].*the service manager is busy.*READY")
        assert agent.get("/v1/status/leader")[0] == 200
        while (message := manager.recv(100)) == b"x":
            pass
        assert message == b"READY=1"
        assert agent.end(signal.SIGINT)[0] == 0
    assert waiting(manager) == [b"STOPPING=1"]


@pytest.mark.parametrize("name", ["x", "x" * 200], ids=["missing", "too long"])
def test_an_unusable_socket_only_causes_a_warning(monkeypatch, tmp_path, name):
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / name))

    with started(*client(tmp_path)) as agent:
        agent.until(r"\[WARN\].*the service manager was not notified.*READY")
        code, _, err = agent.end(signal.SIGINT)

    assert (code, err) == (0, "")
