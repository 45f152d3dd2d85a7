"""``python -m simulations.bench.floors``: what aiohttp and etcd cost without the agent."""

import asyncio
import json
import time
from itertools import repeat
lazy from collections.abc import Callable

from aiohttp.web_response import Response
from aiohttp.web_server import Server

from simulations.bench.library_member import new_loop
from simulations.bench.load import connected, encode, load
from simulations.local.scratch import ScratchFolder
from simulations.local.usage import cpu_seconds
from simulations.peers.etcd import EtcdCluster
from simulations.reports.tables import markdown_table

_ETCD = {"put": {"key": "a2V5", "value": "x" * 136}, "range": {"key": "a2V5"}}


async def measure(count: int = 1000) -> list[str]:
    """Send `count` requests per client, and return the rows of a Markdown table."""
    rows: list[tuple[str, ...]] = []

    async def add(name: str, port: int, path: str, clients: int, cpu: Callable[[], float]) -> None:
        before = cpu()
        # The clients get their own thread, so that its CPU time is not counted.
        await asyncio.to_thread(asyncio.run, _send(port, path, clients, count))
        spent = (cpu() - before) / (clients * count)
        rows.append((name, str(clients), f"{1e3 * spent:.3f}"))

    async def empty(_request: object) -> Response:
        return Response()

    loop = asyncio.get_running_loop()
    async with await loop.create_server(Server(empty, access_log=None), "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        for clients in (1, 32):
            await add("empty aiohttp handler", port, "", clients, time.thread_time)
    with ScratchFolder("floors-") as folder:
        async with EtcdCluster(folder) as etcd:
            port = int((await etcd.leader()).address.rpartition(":")[2])
            pids = [member.process.pid for member in etcd.members]
            for path in _ETCD:
                await add(f"etcd's {path}", port, path, 1, lambda: sum(map(cpu_seconds, pids)))
    return markdown_table(("request", "clients", "server's CPU, ms"), rows)


async def _send(port: int, path: str, clients: int, count: int) -> None:
    address, body = ("127.0.0.1", port), json.dumps(_ETCD[path]).encode() if path else b""
    requests = repeat(encode(address, "POST", f"/v3/kv/{path}", body), clients * count)
    async with connected(address, clients) as connections:
        await load(connections, lambda: next(requests, None), within=120)


if __name__ == "__main__":
    with asyncio.Runner(loop_factory=lambda: new_loop("auto")) as runner:
        print(*runner.run(measure()), sep="\n")
