"""Agents whose system resolver asks a name server that never answers. Needs a network of its own."""

import json
import signal
import socket

import pytest

from tests.support.agent_process import WITHOUT_UVLOOP, client, started
from tests.support.agents import eventually

FILES = {
    "resolv.conf": "nameserver 127.0.0.1\noptions timeout:30 attempts:5\n",
    "nsswitch.conf": "hosts: files dns\n",
    "hosts": "127.0.0.1 listed.test\n",
}
WITH_OWN_FILES = """
import ctypes, os, pathlib, subprocess
assert ctypes.CDLL(None).unshare(0x20000) == 0  # CLONE_NEWNS
subprocess.run(["mount", "--make-rprivate", "/"], check=True)
for file in pathlib.Path({folder!r}).iterdir():
    subprocess.run(["mount", "--bind", file, "/etc/" + file.name], check=True)
os.cpu_count = os.process_cpu_count = lambda: 1  # the default executor then has five threads
"""


@pytest.fixture
def name_server():
    with socket.socket(type=socket.SOCK_DGRAM) as silent:
        silent.bind(("127.0.0.1", 53))
        silent.settimeout(20)
        yield silent


@pytest.fixture(params=["asyncio", "uvloop"])
def before(request, tmp_path):
    """The code that gives an agent its loop and the files of its resolver."""
    folder = tmp_path / "etc"
    folder.mkdir()
    for name, text in FILES.items():
        (folder / name).write_text(text)
    code = WITH_OWN_FILES.format(folder=str(folder))
    return code + WITHOUT_UVLOOP if request.param == "asyncio" else code


def seeds(flag, label):
    return [f"{flag}={label}{number}.test" for number in range(3)]


def wait_for_queries(name_server, *labels):
    missing = set(labels)
    while missing:
        query = name_server.recv(512)
        missing = {label for label in missing if label.encode() not in query}


async def test_only_the_lookups_wait(name_server, before, tmp_path):
    handled = tmp_path / "handled"
    watch = {"type": "event", "name": "deploy", "args": ["sh", "-c", f"cat >> {handled}"]}
    config = tmp_path / "watch.json"
    config.write_text(json.dumps({"watches": [watch]}))
    both_pools = seeds("-retry-join", "lan") + seeds("-retry-join-wan", "wan")
    with (
        started("-dev", "-node=s", f"-config-file={config}", *both_pools, before=before) as server,
        started(*client(tmp_path, *seeds("-retry-join", "web")), before=before) as web,
    ):
        for agent in (server, web):
            agent.until("data will now stream")
        wait_for_queries(name_server, "lan", "web")

        web.get(f"/v1/agent/join/127.0.0.1:{server.lan_port}", "PUT")
        await eventually(lambda: json.loads(web.get("/v1/status/leader")[1]))
        assert web.get("/v1/kv/forwarded", "PUT", b"1") == (200, "true\n")

        server.get("/v1/event/fire/deploy", "PUT")
        await eventually(lambda: handled.exists() and "deploy" in handled.read_text())

        assert web.get(f"/v1/agent/join/listed.test:{server.lan_port}", "PUT")[0] == 200

        for agent in (web, server):
            agent.process.send_signal(signal.SIGTERM)
        for agent in (web, server):
            code, out, err = agent.end()  # its timeout is far below that of a lookup
            assert (code, err) == (0, "")
            assert "not waiting for threads" not in out
