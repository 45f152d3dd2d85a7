"""``python -m simulations.bench.ask``: calls per second of `ask`, beside a small aiohttp server.

One child process echoes payloads in both ways, and this process calls it over kept connections on
loopback. The two take turns, so that other load on the machine affects both.
"""

import argparse
import asyncio
import os
import statistics
import sys
import tempfile
import time
from functools import partial
from pathlib import Path
lazy from collections.abc import Awaitable, Callable, Sequence

from aiohttp import ClientSession, web

from gossip import Cluster, Config, QueryReceived
from simulations.bench.figure import Goal
from simulations.local.ports import Ports
from simulations.local.process import Process
from simulations.local.python import python_module
from simulations.local.wait import eventually

HOST = "127.0.0.1"
CASES = ((100, 1), (100, 32), (1 << 20, 1))
"""Bytes each way, and calls in flight."""
GOAL = Goal(0.5, above=True, against="aiohttp")


def _member(name: str, port: int) -> Cluster:
    """Return a member that encrypts, although the HTTP server has no TLS."""
    return Cluster(Config.lan(name, bind=HOST, port=port, keys=(bytes(32),)))


async def serve(gossip_port: int, http_port: int) -> None:
    """Echo until the process is ended."""

    async def echo_query(query: QueryReceived) -> bytes:
        return query.payload

    async def echo_request(request: web.Request) -> web.Response:
        return web.Response(body=await request.read())

    app = web.Application(client_max_size=2 << 20)
    app.router.add_post("/", echo_request)
    runner = web.AppRunner(app, access_log=None)
    await runner.setup()
    await web.TCPSite(runner, HOST, http_port).start()
    async with _member("server", gossip_port) as cluster:
        cluster.on_query("echo", echo_query)
        print("ready", flush=True)
        await cluster.closed


async def _rate(
    call: Callable[[bytes], Awaitable[bytes]], size: int, in_flight: int, seconds: float
) -> float:
    payload = os.urandom(size)
    started = time.monotonic()

    async def repeat() -> int:
        count = 0
        while not count or time.monotonic() < started + seconds:
            if await call(payload) != payload:
                raise RuntimeError("the answer differs from the request")
            count += 1
        return count

    counts = await asyncio.gather(*(repeat() for _ in range(in_flight)))
    return sum(counts) / (time.monotonic() - started)


async def measure(seconds: float, trials: int) -> None:
    """Print the median rates of each case."""
    with Ports() as ports, tempfile.TemporaryDirectory(prefix="gossip-ask-") as folder:
        gossip_port, http_port, log = ports.take(), ports.take(), Path(folder) / "log"
        command = [*python_module("simulations.bench.ask"), "-serve", f"{gossip_port}"]
        server = Process("server", [*command, f"{http_port}"], log=log)
        async with server, _member("client", 0) as cluster, ClientSession() as session:
            await eventually(lambda: b"ready" in log.read_bytes(), within=60, what=server.tail)
            await cluster.join([f"{HOST}:{gossip_port}"])

            async def post(payload: bytes) -> bytes:
                async with session.post(f"http://{HOST}:{http_port}/", data=payload) as response:
                    return await response.read()

            calls = partial(cluster.ask, "server", "echo"), post
            print(f"{'bytes':>8}{'in flight':>11}{'ask/s':>9}{'aiohttp/s':>11}{'ratio':>7}  {GOAL}")
            for size, in_flight in CASES:
                rates = [
                    [await _rate(call, size, in_flight, seconds) for call in calls]
                    for _ in range(trials)
                ]
                ours, theirs = map(statistics.median, zip(*rates, strict=True))
                ratio = f"{ours / theirs:7.2f}  {GOAL.judge(ours / theirs).value}"
                print(f"{size:8}{in_flight:11}{ours:9.0f}{theirs:11.0f}{ratio}")


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command; returns its exit status."""
    parser = argparse.ArgumentParser(prog="python -m simulations.bench.ask", description=__doc__)
    parser.add_argument("-seconds", type=float, default=1.0, help="per trial (default 1)")
    parser.add_argument("-trials", type=int, default=5, help="per case (default 5)")
    parser.add_argument("-serve", type=int, nargs=2, help=argparse.SUPPRESS)
    options = parser.parse_args(arguments)
    if options.trials < 1:
        parser.error("-trials must be at least 1")
    asyncio.run(
        serve(*options.serve) if options.serve else measure(options.seconds, options.trials)
    )
    return 0


if __name__ == "__main__":
    sys.exit(main())
