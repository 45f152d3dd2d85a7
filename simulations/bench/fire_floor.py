"""``python -m simulations.bench.fire_floor``: the CPU of a fire over HTTP, beside its floor.

The floor is a bare aiohttp server that appends each body to a file and syncs it, in a thread. Our
agent and the previous release are alone in their pools, and have data directories. The three take
turns, and a ratio is the median of those of each turn, so a change in the machine's speed cancels.

A process that has waited for a disk finds its caches cold, so the figures depend on the disk.
``TMPDIR=/dev/shm`` shows the cost of the code alone.
"""

import argparse
import asyncio
import sys
from collections import defaultdict
from contextlib import AsyncExitStack
from itertools import repeat
from statistics import median
from typing import NamedTuple
lazy from collections.abc import Sequence
lazy from pathlib import Path

from simulations.bench.installation import add_installation_options, installed
from simulations.bench.load import connected, encode, load
from simulations.local.agent import DEFAULT_COMMAND, HOST, our_agent
from simulations.local.ports import Ports
from simulations.local.process import Process
from simulations.local.scratch import ScratchFolder
from simulations.local.usage import cpu_seconds
from simulations.local.wait import eventually
from simulations.reports.tables import markdown_table

CLIENTS = (1, 32)
TURNS = 3
"""Turns of each server in a round, for each number of clients."""
WITHIN = 60.0
"""Seconds for a start, and for one turn."""
AGENT, RELEASE, BARE = "agent", "release", "bare"
_BARE_SERVER = """
import asyncio, os, sys
from aiohttp.web_response import Response
from aiohttp.web_server import Server

host, port, path = sys.argv[1:]
file = os.open(path, os.O_CREAT | os.O_WRONLY | os.O_APPEND)

def store(body):
    os.write(file, body)
    os.fsync(file)

async def answer(request):
    await asyncio.get_running_loop().run_in_executor(None, store, await request.read())
    return Response(body=b"{}")

async def serve():
    listening = await asyncio.get_running_loop().create_server(Server(answer), host, int(port))
    print("ready", flush=True)
    await listening.serve_forever()

asyncio.run(serve())
"""


type _Costs = dict[str, list[float]]
"""The CPU seconds per fire of each turn, by server."""


class _Server(NamedTuple):
    address: tuple[str, int]
    pid: int


async def measure(release: Sequence[str], rounds: int, fires: int) -> list[str]:
    """Return the rows of a Markdown table. Each server gets `fires` requests in each turn."""
    costs: dict[int, _Costs] = {clients: defaultdict(list) for clients in CLIENTS}
    for number in range(1, rounds + 1):
        sys.stderr.write(f"\rround {number} of {rounds}")
        await _play_round(release, fires, costs)
    sys.stderr.write("\n")
    head = ("clients", "the agent, ms", "the release, ms", "bare aiohttp, ms")
    rows = [row_of(clients, costs[clients]) for clients in CLIENTS]
    return markdown_table((*head, "agent / release", "agent / bare"), rows)


async def _play_round(release: Sequence[str], fires: int, costs: dict[int, _Costs]) -> None:
    """Start new servers, because two processes of one program can differ by a tenth for good."""
    with ScratchFolder("fire-") as folder, Ports() as ports:
        async with AsyncExitStack() as stack:
            servers = {
                AGENT: await _start_agent(stack, DEFAULT_COMMAND, folder / AGENT, ports),
                RELEASE: await _start_agent(stack, release, folder / RELEASE, ports),
                BARE: await _start_bare(stack, folder, ports),
            }
            for server in servers.values():
                await _cost(server, max(CLIENTS), fires)  # warms up
            for clients in CLIENTS * TURNS:
                for name, server in servers.items():
                    costs[clients][name].append(await _cost(server, clients, fires))


async def _start_agent(
    stack: AsyncExitStack, command: Sequence[str], folder: Path, ports: Ports
) -> _Server:
    agent = our_agent(
        folder.name,
        ports=ports,
        folder=folder,
        server=False,
        command=command,
        arguments=["-dns-port=-1"],
    )
    stack.push_async_callback(agent.process.close)
    await agent.restart(WITHIN)
    return _Server(agent.http, agent.process.pid)


async def _start_bare(stack: AsyncExitStack, folder: Path, ports: Ports) -> _Server:
    port = ports.take()
    command = sys.executable, "-P", "-c", _BARE_SERVER, HOST, str(port), str(folder / "bodies")
    process = await stack.enter_async_context(Process(BARE, command, log=folder / "bare.log"))
    await eventually(lambda: "ready" in process.tail(), within=WITHIN)
    return _Server((HOST, port), process.pid)


async def _cost(server: _Server, clients: int, fires: int) -> float:
    """Return the server's CPU seconds per fire. Each must be answered with 200."""
    requests = repeat(encode(server.address, "PUT", "/v1/event/fire/deploy", b"x" * 30), fires)
    async with connected(server.address, clients) as connections:
        before = cpu_seconds(server.pid)
        await load(connections, lambda: next(requests, None), within=WITHIN)
        return (cpu_seconds(server.pid) - before) / fires


def row_of(clients: int, costs: _Costs) -> tuple[str, ...]:
    """Return the cells of a table's row: the median costs, and the agent's ratios."""
    times = [f"{1e3 * median(samples):.3f}" for samples in costs.values()]
    pairs = (zip(costs[AGENT], costs[other], strict=True) for other in (RELEASE, BARE))
    ratios = [f"{median(ours / theirs for ours, theirs in paired):.2f}" for paired in pairs]
    return str(clients), *times, *ratios


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command; returns its exit status."""
    parser = argparse.ArgumentParser(
        prog="python -m simulations.bench.fire_floor",
        description="Measure the CPU of a fire, beside the previous release and a bare aiohttp server.",
    )
    parser.set_defaults(loop="asyncio", systems=(RELEASE,))
    parser.add_argument("-rounds", "--rounds", type=int, default=10, help="default %(default)s")
    parser.add_argument(
        "-fires", "--fires", type=int, default=320, help="in each turn (default %(default)s)"
    )
    add_installation_options(parser)
    options = parser.parse_args(arguments)
    if min(options.rounds, options.fires) <= 0:
        parser.error("-rounds and -fires must be positive")
    with installed(options) as release:
        rows = asyncio.run(measure(release, options.rounds, options.fires))
    sys.stdout.write("\n".join(rows) + "\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
