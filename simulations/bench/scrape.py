"""``python -m simulations.bench.scrape``: the cost of ``/v1/agent/metrics`` in a large pool.

A real server is told of many members, all at one silent socket, and of 64 event names. It is pinged
without a pause during each scrape. The slowest ack is an upper bound on how long the loop was held.
"""

import argparse
import asyncio
import select
import socket
import statistics
import subprocess
import tempfile
import time
from contextlib import closing
from pathlib import Path

from gossip.wire.messages import Alive
from simulations.bench.driver import NAME, Network
from simulations.bench.wire import VERSIONS
from simulations.local.http_requests import request
from simulations.local.ports import Ports
from simulations.local.process import Process
from simulations.local.python import python_module
from simulations.local.usage import cpu_seconds, python_compiled
from simulations.local.wait import eventually

HOST = "127.0.0.1"


def scrape(port: int, form: str, network: Network | None = None) -> float:
    """Return the milliseconds of one scrape or, given `network`, of the slowest ping during it."""
    started, pings = time.perf_counter(), [0.0]
    with socket.create_connection((HOST, port), timeout=10) as sock, sock.makefile("rb") as answer:
        sock.sendall(f"GET /v1/agent/metrics?format={form} HTTP/1.0\r\n\r\n".encode())
        while network and not select.select([sock], [], [], 0)[0]:
            pings.append(network.pings(1, 1)["median_us"] / 1000)
        if b"member" not in (text := answer.read()):
            raise RuntimeError(f"the scrape failed: {text[:200]!r}")
    return max(pings) if network else 1000 * (time.perf_counter() - started)


def report(pid: int, port: int, network: Network, scrapes: int) -> None:
    """Print the figures of both formats."""
    before, first = cpu_seconds(pid), scrape(port, "json")
    print(f"first scrape: {first:.1f} ms, {1000 * (cpu_seconds(pid) - before):.1f} ms of CPU")
    for form in ("prometheus", "json"):
        before = cpu_seconds(pid)
        times = [scrape(port, form) for _ in range(scrapes)]
        print(f"{form}: {1000 * (cpu_seconds(pid) - before) / scrapes:.1f} ms of CPU")
        holds = [scrape(port, form, network) for _ in range(scrapes)]
        for name, values in (("time", times), ("longest hold", holds)):
            print(f"  {name}: median {statistics.median(values):.1f} ms, max {max(values):.1f} ms")


async def measure(members: int, scrapes: int, folder: str, ports: Ports) -> None:
    """Start a server, fill its pool and report."""
    http, lan, silent = (HOST, ports.take()), ports.take(), ports.take()
    command = [
        *python_module("agent"), "agent", "-server", "-bootstrap", f"-node={NAME}",
        f"-bind={HOST}", f"-data-dir={folder}", f"-http-port={http[1]}", f"-serf-lan-port={lan}",
        "-serf-wan-port=0", "-server-port=0", '-hcl=gossip_lan { probe_interval = "1h" }',
    ]  # fmt: skip
    async with Process(NAME, command, log=Path(folder) / "log") as agent:
        await eventually(lambda: request(http, "GET", "/"), within=30, what=agent.tail)
        with socket.socket(type=socket.SOCK_DGRAM) as udp, closing(Network(agent.pid, lan)) as net:
            udp.bind((HOST, silent))
            for number in range(1, members):
                alive = Alive(1, f"node-{number}", socket.inet_aton(HOST), silent, b"", VERSIONS)
                udp.sendto(alive.encode(), (HOST, lan))
                net.pings(1, 1)  # waits until the packet is processed
            for number in range(64):
                await request(http, "PUT", f"/v1/event/fire/event-{number}")
            print(len((await request(http, "GET", "/v1/agent/members")).json()), "members")
            await asyncio.sleep(2)  # lets the snapshot and the catalog catch up
            report(agent.pid, http[1], net, scrapes)


def main() -> None:
    """Run the command."""
    parser = argparse.ArgumentParser(prog="python -m simulations.bench.scrape", description=__doc__)
    parser.add_argument("-n", type=int, default=1000, help="members (1000)")
    parser.add_argument("-scrapes", type=int, default=100, help="scrapes per figure (100)")
    options = parser.parse_args()
    with python_compiled(), Ports() as ports, tempfile.TemporaryDirectory() as folder:
        # Compile the modules that the first scrape loads, as an installation would.
        subprocess.run(python_module("agent.monitoring.metrics.reporter"), check=True)
        asyncio.run(measure(options.n, options.scrapes, folder, ports))


if __name__ == "__main__":
    main()
