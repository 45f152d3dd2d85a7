"""The CPU, packets and memory that events cost. Agents log at their default level here."""

import asyncio
import json
import math
import tempfile
import time
from dataclasses import replace
from functools import partial
lazy from collections.abc import Sequence

from aiohttp import web

from simulations.bench.delivery.speed import RATE
from simulations.bench.figure import Figure, Goal, Quantity, Samples
from simulations.bench.figures import idle, start
from simulations.bench.figures.event import WITHIN
from simulations.bench.load import connected, encode, load
from simulations.bench.news import Kind
from simulations.bench.participant import RELEASE, HttpParticipant
from simulations.local.agent import HOST
from simulations.local.usage import cpu_seconds, memory
lazy from simulations.bench.lab import Lab
lazy from simulations.bench.participant import Participant

CONNECTIONS = 8
FIRES_PER_SECOND = 1500
"""Events that the figure `FIRE` fires for each second of the window."""
LISTED = 256
"""The number of events in a full ``/v1/event/list``."""
RING_FULL = 520
"""Events that fill Serf's ring of 512 Lamport times."""
LARGE = b"x" * 380
"""A payload that nearly fills an event."""
OVERHEAD = 256
"""Bytes that the log counts for an event besides its name and payload."""


async def _start(lab: Lab, system: str) -> Samples:
    return await start.measure(replace(lab, arguments=()), system)


async def _idle(lab: Lab, system: str) -> Samples:
    return await idle.measure(replace(lab, arguments=()), system)


async def _aged(lab: Lab, system: str) -> Samples:
    """Fill the ring, wait for one window in which all members catch up, and measure the next."""
    async with replace(lab, arguments=()).pool(system) as pool:
        for _ in range(RING_FULL):
            await pool.agents[0].fire("deploy", lab.payload)
        await pool.quiet(lab.seconds, "the events spread")
        samples = await idle.window(pool)
    return {"sent": [samples["bytes"][0] + samples["tcp"][0]]} if lab.traffic else {}


async def _lone(lab: Lab, system: str) -> Samples:
    """Fire one event a second at the first agent, and subtract an idle window of equal length.

    No client reads the events of an agent meanwhile. Whole seconds put as many probes into both windows.
    """
    count = math.ceil(lab.seconds)
    samples: Samples = {"cpu": [], "packets": []}
    fired: list[str] = []

    async def fire(sender: Participant, events: int) -> None:
        started = time.monotonic()
        for number in range(1, events + 1):
            fired.append(f"ev{len(fired):07}")
            await sender.fire(fired[-1], lab.payload)
            await asyncio.sleep(started + number - time.monotonic())

    lab = replace(lab, arguments=(), seconds=count)
    async with lab.pool(system, size=lab.size + 2) as pool:
        sender, *receivers = pool.agents
        observed = replace(pool, agents=receivers)
        await fire(sender, min(count, 3))  # the first events load code and start threads
        for _ in range(lab.trials):
            busy, _ = await asyncio.gather(idle.window(observed), fire(sender, count))
            await asyncio.sleep(min(count - 1, 2))  # late copies and writes are not idle work
            calm = await idle.window(observed)
            samples["cpu"].append((busy["cpu"][0] - calm["cpu"][0]) * 1000 / 60)
            if lab.traffic:
                extra = busy["packets"][0] - calm["packets"][0]
                samples["packets"].append(extra * len(receivers) / len(pool.agents))
        missing = [set(fired[-LISTED:]) - await _received(agent) for agent in receivers]
    return {**samples, "lost": [sum(map(len, missing))]}


async def _received(agent: Participant) -> set[str]:
    if not isinstance(agent, HttpParticipant):
        return set(agent.news.first(Kind.EVENT))
    async with connected(agent.http, 1) as (client,):
        answer = await client.call(encode(agent.http, "GET", "/v1/event/list"))
    return {event["Name"] for event in json.loads(answer.body)}


async def _fire_many(agent: Participant, count: int, payload: bytes) -> None:
    """Fire as fast as the agent accepts: over HTTP, or else through its own interface."""
    if not isinstance(agent, HttpParticipant):
        for _ in range(count):
            await agent.fire("deploy", payload)
        return
    requests = iter([encode(agent.http, "PUT", agent.fire_path("deploy"), payload)] * count)
    async with connected(agent.http, CONNECTIONS) as clients:
        await load(clients, lambda: next(requests, None), within=60 + count / 100)


async def _fire(lab: Lab, system: str) -> Samples:
    """The agent is alone, because a pool limits the rate of events."""
    count, rates = math.ceil(FIRES_PER_SECOND * lab.seconds), []
    async with replace(lab, arguments=()).pool(system, size=1, joined=False) as pool:
        (agent,) = pool.agents
        await _fire_many(agent, LISTED, lab.payload)
        for _ in range(lab.trials):
            before = cpu_seconds(agent.process.pid)
            await _fire_many(agent, count, lab.payload)
            rates.append(count / (cpu_seconds(agent.process.pid) - before))
    return {"core": rates}


async def _watch(lab: Lab, system: str) -> Samples:
    """The watches post to this process: starting a program for each run would saturate the cores."""
    if system not in {"agent", RELEASE}:
        return {}
    handled = 0

    async def handle(request: web.BaseRequest) -> web.Response:
        nonlocal handled
        events = await request.json()
        handled += sum(event["Name"] == "watched" for event in events)
        return web.Response()

    count = math.ceil(RATE * lab.seconds)
    server = await asyncio.get_running_loop().create_server(web.Server(handle), HOST, 0)
    with tempfile.NamedTemporaryFile("w", suffix=".json") as file:
        handler = {"path": f"http://{HOST}:{server.sockets[0].getsockname()[1]}/"}
        watch = {"type": "event", "handler_type": "http", "http_handler_config": handler}
        print(json.dumps({"watches": [watch]}), file=file, flush=True)
        watching = replace(lab, arguments=[f"-config-file={file.name}"])
        async with server, watching.pool(system) as pool:
            await _fire_many(pool.agents[0], LISTED, lab.payload)
            await pool.quiet(min(2.0, lab.seconds), "the lists fill")
            cores = await _cores_to_fire(pool.agents, count, lab.payload)
            await pool.until(lambda: handled >= count * lab.size, WITHIN)
    return {"cores": [cores], "handled": [100 * handled / count / lab.size]}


async def _cores_to_fire(agents: Sequence[Participant], events: int, payload: bytes) -> float:
    """Fire at the first agent. Return the CPU seconds of all agents per `RATE` events."""
    started, before = time.monotonic(), sum(cpu_seconds(agent.process.pid) for agent in agents)
    for number in range(1, events + 1):
        await agents[0].fire("watched", payload)
        await asyncio.sleep(started + number / RATE - time.monotonic())
    return (sum(cpu_seconds(agent.process.pid) for agent in agents) - before) * RATE / events


async def _memory(log_size: int, lab: Lab, system: str) -> Samples:
    arguments = [f"-event-log-size={log_size}"] if system == "agent" else []
    filling = math.ceil(log_size / (len(LARGE) + OVERHEAD))
    held = []
    async with replace(lab, arguments=arguments).pool(system, size=1, joined=False) as pool:
        (agent,) = pool.agents
        for times in (2, 8):
            await _fire_many(agent, times * filling, LARGE)
            held.append(memory(agent.process.pid).rss / idle.MIB)
    return {"twice": held[:1], "tenfold": held[1:], "growth": [held[1] / held[0]]}


START = Figure(
    "start",
    start.FIGURE.about,
    tuple(replace(one, goal=Goal(1.05, against=RELEASE)) for one in start.FIGURE.quantities),
    _start,
)
IDLE = Figure(
    "idle",
    idle.FIGURE.about,
    (
        Quantity("packets", "UDP packets each way", "/s", Goal(1.0, least=1.02, against=RELEASE)),
        Quantity("bytes", "UDP bytes each way", "B/s"),
        Quantity("tcp", "TCP bytes (push/pull)", "B/s"),
        Quantity("cpu", "CPU", "s/min", Goal(1.0, against=RELEASE)),
        Quantity("rss", "resident memory", "MiB", Goal(1.03, against=RELEASE)),
        Quantity("pss", "memory, shared pages divided", "MiB"),
    ),
    _idle,
)
AGED = Figure(
    "aged",
    f"an idle pool after {RING_FULL} events, per agent",
    (Quantity("sent", "UDP and TCP bytes sent", "B/s"),),
    _aged,
)
LONE = Figure(
    "lone",
    "one event a second in a pool of two more members, without the idle share",
    (
        Quantity("cpu", "CPU per event at a receiver", "ms", Goal(1.0, against=RELEASE)),
        Quantity("packets", "UDP packets per event and member", "", Goal(1.0, against=RELEASE)),
        Quantity("lost", "deliveries missing", "", Goal(0, against=None)),
    ),
    _lone,
)
FIRE = Figure(
    "fire",
    "events fired at one agent over HTTP, or Serf's RPC",
    (Quantity("core", "per CPU second", "/s", Goal(1.0, above=True, against=RELEASE)),),
    _fire,
)
WATCH = Figure(
    "watch",
    f"{RATE} events a second, with one event watch at each agent",
    (
        Quantity("cores", "CPU of all agents", "cores", Goal(1.0, against=RELEASE)),
        Quantity("handled", "handled", "%", Goal(100, above=True, against=None)),
    ),
    _watch,
)


def memory_with(log_size: int) -> Figure:
    """Return the figure of an agent whose log has this size."""
    return Figure(
        "memory",
        f"resident memory of one agent, with a log of {log_size / idle.MIB:.3g} MiB",
        (
            Quantity("twice", "after twice that size was fired", "MiB"),
            Quantity("tenfold", "after ten times that size", "MiB"),
            Quantity("growth", "the second by the first", "", Goal(1.0, least=1.02, against=None)),
        ),
        partial(_memory, log_size),
    )
