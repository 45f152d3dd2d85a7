"""The manual's services lose no request while real gunicorn and uvicorn replace their workers."""

import asyncio
import os
import re
import signal
import socket
import sys
from collections import Counter
from contextlib import asynccontextmanager
from itertools import count

import pytest

from simulations.local.process import Process
from simulations.local.wait import eventually
from tests.support.pages import ROOT, blocks, commands, section
from tests.support.port_ranges import take_range

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]
REQUESTS = 10_000
CLIENTS = 6


class Server:
    """A server's process, and clients that count how its requests end."""

    def __init__(self, folder, port, command, **environment):
        self.port = port
        self.log = folder / "log"
        self.outcomes = Counter()
        self.process = Process(
            command[0],
            [sys.executable, "-m", *command],
            log=self.log,
            environment={"HOME": str(folder), **environment},
            enter=lambda: os.chdir(folder),
        )

    def pids(self):
        """Return the processes of all workers so far."""
        return re.findall(r"(?:worker with pid: |Started server process \[)(\d+)", self.text())

    def text(self):
        return self.log.read_text()

    async def status(self, key):
        """Send one request. A plain socket needs much less CPU time than asyncio's streams."""
        loop = asyncio.get_running_loop()
        response = b""
        with socket.socket() as connection:
            connection.settimeout(0)
            await loop.sock_connect(connection, ("127.0.0.1", self.port))
            try:
                await loop.sock_sendall(connection, b"GET /items/%d HTTP/1.0\r\n\r\n" % key)
                while data := await loop.sock_recv(connection, 4096):
                    response += data
            except ConnectionResetError:
                return "hung up"
        return response[9:12].decode() or "hung up"

    async def until(self, condition):
        await eventually(condition, within=300, what=self.process.tail, every=0.1)

    async def serves(self, more):
        total = self.outcomes.total() + more
        await self.until(lambda: self.outcomes.total() >= total)

    @asynccontextmanager
    async def under_load(self):
        keys = count()

        async def client():
            while True:
                status = await self.status(next(keys))
                self.outcomes[status] += 1

        async with self.process:
            await self.until(lambda: self.status(0))
            async with asyncio.TaskGroup() as group:
                clients = [group.create_task(client()) for _ in range(CLIENTS)]
                yield self
                for task in clients:
                    task.cancel()
            await self.process.stop(60)


def gunicorn(folder, ports, *options):
    guide = section("reference/workers", "A service under gunicorn")
    (recipe,) = blocks("python", section("reference/workers", "Several workers"))
    service, hooks = blocks("python", guide)
    (command,) = commands("gunicorn", guide)
    (folder / "recipe.py").write_text(recipe.replace("17950", str(take_range(ports, 32)[0])))
    (folder / "service.py").write_text(service)
    (folder / "gunicorn.conf.py").write_text(hooks)
    port = ports.take()
    return Server(folder, port, [*command, f"--bind=127.0.0.1:{port}", *options]).under_load()


@pytest.mark.parametrize("options", [[], ["--preload"]], ids=["plain", "preload"])
async def test_gunicorn_reloads_and_recycles_its_workers(tmp_path, ports, options):
    recycle = ["--max-requests=400", "--max-requests-jitter=400"]
    async with gunicorn(tmp_path, ports, *recycle, *options) as server:
        for _ in range(3):
            await server.serves(REQUESTS // 4)
            server.process.signal(signal.SIGHUP)
        await server.serves(REQUESTS // 4)

    assert set(server.outcomes) == {"200"}, server.text()
    assert server.text().count("Autorestarting worker") >= 3
    assert len(server.pids()) >= 15
    assert "Traceback" not in server.text()


async def test_a_kill_fails_only_the_calls_that_reached_that_worker(tmp_path, ports):
    async with gunicorn(tmp_path, ports, "--max-requests=0") as server:
        await server.until(lambda: len(server.pids()) == 3)
        await server.serves(300)
        os.kill(int(server.pids()[0]), signal.SIGKILL)
        await server.until(lambda: len(server.pids()) == 4)
        await server.serves(1000)

    # Each of the three workers has one request at a time.
    assert server.outcomes.total() - server.outcomes["200"] <= 3, server.text()
    assert set(re.findall(r"gossip\.errors\.(\w+)", server.text())) <= {"AnswerLostError"}


async def test_uvicorn_reloads_and_recycles_its_workers(tmp_path, ports):
    (command,) = commands("uvicorn", section("reference/workers", "Workers of a web service"))
    port = ports.take()
    options = ["--no-access-log", "--timeout-worker-healthcheck=60", "--limit-max-requests=2000"]
    server = Server(
        tmp_path,
        port,
        [*command, f"--port={port}", *options],
        PYTHONPATH=str(ROOT / "docs" / "examples"),
        POOL_SEED_PORT=str(take_range(ports, 32)[0]),
    )
    async with server.under_load():
        await server.until(lambda: "Maximum request limit" in server.text())
        server.process.signal(signal.SIGHUP)
        await server.until(lambda: len(server.pids()) >= 7 and server.outcomes["200"] >= REQUESTS)

    # A worker of uvicorn that stops closes the connections that it has accepted but not yet read,
    # whatever the application. Those requests never reach the service.
    assert server.outcomes.pop("hung up", 0) <= CLIENTS * (len(server.pids()) - 3)
    assert set(server.outcomes) == {"200"}, (server.outcomes, server.text())
    assert "Traceback" not in server.text()


FLUSHING = """
import sys
import time

from recipe import start_member


def join_pool():
    global cluster
    cluster = start_member(lambda cluster: cluster.on_event("flush", lambda _: time.sleep(0.01)))


def app(environ, respond):
    receipts = cluster.deliver("flush", handled=True)
    if not receipts.complete:
        print(receipts, file=sys.stderr)
    respond("200 OK" if receipts.complete else "502 Incomplete", [("Content-Length", "0")])
    return []
"""


async def test_deliveries_are_complete_while_gunicorn_recycles_its_workers(tmp_path, ports):
    serving = gunicorn(tmp_path, ports, "--max-requests=20", "--max-requests-jitter=0")
    (tmp_path / "service.py").write_text(FLUSHING)
    async with serving as server:
        await server.serves(300)

    assert set(server.outcomes) == {"200"}, server.text()
    assert server.text().count("Autorestarting worker") >= 10
