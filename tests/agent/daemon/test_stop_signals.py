"""Stop signals that meet a join, a leave or a shortage, and the exit code that the log names."""

import signal
import socket

import pytest

from tests.agent.daemon.test_notify import manager, waiting  # noqa: F401
from tests.support.agent_process import client, started

pytestmark = pytest.mark.slow

GATED_LEAVE = """
import asyncio, signal, gossip, agent.daemon.run
agent.daemon.run.LEAVE_TIMEOUT = 600
really = gossip.Cluster.leave
async def leave(cluster):
    gate = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, gate.set)
    print("the leave waits", flush=True)
    await gate.wait()
    await really(cluster)
gossip.Cluster.leave = leave
"""
NO_THREADS_AT_THE_STOP = """
import threading, agent.daemon.daemon
close = agent.daemon.daemon.Daemon.close
def refuse(thread):
    raise RuntimeError("can't start new thread")
async def close_without_threads(daemon):
    threading.Thread.start = refuse
    await close(daemon)
agent.daemon.daemon.Daemon.close = close_without_threads
"""
FAILING_FIRST_STEP = """
import agent.daemon.notify
agent.daemon.notify.ServiceManager.stopping = lambda manager: 1 / 0
"""


@pytest.mark.parametrize(("then", "code"), [(signal.SIGUSR1, 0), (signal.SIGTERM, 1)])
def test_only_a_second_signal_cuts_a_server_s_requested_leave(tmp_path, then, code):
    flags = client(tmp_path, "-server", "-bootstrap", "-serf-wan-port=-1")
    with started(*flags, before=GATED_LEAVE) as agent:
        agent.until("Log data")
        with socket.create_connection(("127.0.0.1", agent.port), 20) as asking:
            asking.sendall(b"PUT /v1/agent/leave HTTP/1.0\r\n\r\n")
            agent.until("the leave waits")
            agent.process.send_signal(signal.SIGTERM)
            agent.until("caught signal=SIGTERM")

            status, out, _ = agent.end(then)

            assert (b" 200 " in asking.recv(100)) == (code == 0)
    assert status == code
    assert f"stopped exit={code}" in out


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_stop_during_the_join_reports_no_start(manager, tmp_path, number):  # noqa: F811
    with socket.create_server(("127.0.0.1", 0)) as seed:
        seed.settimeout(30)
        join = f"-join=127.0.0.1:{seed.getsockname()[1]}"
        with started(*client(tmp_path, join)) as agent, seed.accept()[0]:
            code, out, err = agent.end(number)
    assert (code, err) == (0, "")
    assert "running!" not in out
    assert "stopped exit=0" in out
    assert waiting(manager) == [b"STOPPING=1"]


def test_a_stop_without_threads_exits_with_the_logged_code(tmp_path):
    with started(*client(tmp_path), before=NO_THREADS_AT_THE_STOP) as agent:
        agent.until("Log data")
        code, out, _ = agent.end(signal.SIGTERM)
    assert code == 0
    assert "stopped exit=0" in out


def test_a_failing_step_of_the_process_skips_no_other_and_claims_no_success(tmp_path):
    flags = client(tmp_path, "-server", "-bootstrap")
    with started(*flags, before=FAILING_FIRST_STEP) as agent:
        agent.until("Log data")
        code, out, err = agent.end(signal.SIGTERM)
    assert code == 1
    assert "ZeroDivisionError" in err
    assert "stopped exit=" not in out
    assert not list(tmp_path.rglob("catalog.db-wal")), "the catalog was not closed"
