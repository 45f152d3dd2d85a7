"""What an agent's everyday work costs, in calls of Python functions. Growth is a decision.

Unlike times, these counts are the same on every machine. If a change needs more than a budget, first
look for a saving on that path. Then raise the budget, and give the reason in the commit.
"""

import asyncio
import gc
import logging
import signal
import sys

import pytest

from gossip.swim.addresses.recipient_check import addressed_to
from gossip.wire.messages import UserMessage
from gossip.wire.serf import UserEvent
from simulations.virtual import VirtualLoop
from simulations.virtual_agent import VirtualAgent, config_from_flags, simulated_system
from tests.support.agent_process import client, started

pytestmark = pytest.mark.slow

BUDGETS = {
    "a lone agent's fire": 640,
    "an event, for each of 12 members": 1195,
    "a known copy of an event": 140,
    "an idle minute, for each of 12 members": 50_000,
    "the imports of a start": 111_500,
}
SNAPSHOT_WRITES = 0.3
"""For each event and member."""
SLACK = 0.1
"""A budget that is further above its count is lowered, or it would hide the next growth."""
MEMBERS, EVENTS, PAUSE = 12, 40, 1.5

COUNTING_IMPORTS = """
import atexit, sys
calls = importing = 0
def count(frame, kind, _argument):
    global calls, importing
    if frame.f_code.co_name == "<module>":
        importing += {"call": 1, "return": -1}.get(kind, 0)
    # The search for a module depends on the installation, and on whether it has bytecode.
    if kind == "call" and importing > 0 and not is_searching(frame):
        calls += 1
def is_searching(frame):
    while frame.f_code.co_name != "<module>":
        if frame.f_code.co_filename.startswith("<frozen importlib"):
            return True
        frame = frame.f_back
    return False
sys.modules["uvloop"] = None  # as after a plain installation
atexit.register(lambda: print("\\ncalls", calls, file=sys.__stderr__))
sys.setprofile(count)
from agent.cli import main
sys.exit(main(["agent", *sys.argv[1:]]))
"""


async def calls_during(work):
    """Count the calls outside the simulator and the tests."""
    calls = 0

    def count(frame, kind, _argument):
        nonlocal calls
        if kind == "call":
            calls += not frame.f_globals.get("__name__", "").startswith(("simulations", "tests"))

    gc.collect()  # or the finalizers of earlier tests would count
    sys.setprofile(count)
    try:
        await work
    finally:
        sys.setprofile(None)
    return calls


class Pool:
    """Agents with data directories. The first one fires."""

    def __init__(self, loop, folder):
        self.loop, self.folder, self.agents, self.machines = loop, folder, [], []

    async def add(self):
        name = f"n{len(self.agents)}"
        machine = self.loop.machine(name)
        flags = [f"-node={name}", f"-bind={machine.ip}", f"-data-dir={self.folder / name}"]
        flags += [f"-retry-join={seed.ip}" for seed in self.machines[:1]]
        with self.loop.on_machine(machine):
            agent = VirtualAgent(lambda: config_from_flags(flags))
            await asyncio.create_task(agent.start())
        self.agents.append(agent)
        self.machines.append(machine)

    async def fire(self, pause=0.0):
        with self.loop.on_machine(self.machines[0]):
            for _ in range(EVENTS):
                answer = await self.agents[0].request("PUT", "/v1/event/fire/deploy", b"v2")
                assert answer.status == 200
                if pause:
                    await asyncio.sleep(pause)

    def total(self, counter):
        return sum(int(agent.agent.cluster.stats().get(counter, 0)) for agent in self.agents)

    async def calls_per_copy(self):
        """Send the first agent an event, and then copies of it as our members address them."""
        cluster = self.agents[0].agent.cluster
        event = UserEvent(cluster.node.event_clock.time, "copied", b"v2", coalesce=False)
        parts = [addressed_to("n0"), UserMessage(event.encode()).encode()]
        (packet,) = cluster.node.membership.packet_codec.encode(parts)
        with self.loop.on_machine(self.loop.machine("sender")):
            transport, _ = await self.loop.create_datagram_endpoint(
                asyncio.DatagramProtocol, remote_addr=cluster.local_address
            )

        async def send():
            transport.sendto(packet)
            await asyncio.sleep(0.01)

        await send()
        await asyncio.sleep(3)
        known = self.total("messages_heard_again")
        counts = [await calls_during(send()) for _ in range(9)]
        waits = [await calls_during(asyncio.sleep(0.01)) for _ in counts]
        transport.close()
        assert self.total("messages_heard_again") == known + len(counts)
        return min(counts) - min(waits)  # timers fall into some

    async def close(self):
        for agent, machine in zip(self.agents, self.machines, strict=True):
            with self.loop.on_machine(machine):
                await agent.close()


async def count_alone(pool):
    await pool.add()
    await asyncio.sleep(5)
    await pool.fire()  # first uses
    return {"a lone agent's fire": await calls_during(pool.fire()) / EVENTS}


async def count_in_pool(pool):
    for _ in range(MEMBERS):
        await pool.add()
    await asyncio.sleep(60)
    await pool.fire()
    await asyncio.sleep(60)
    writes, received = pool.total("snapshot_writes"), pool.total("events_received")
    idle = await calls_during(asyncio.sleep(PAUSE * EVENTS))
    busy = await calls_during(pool.fire(PAUSE))
    assert pool.total("events_received") - received == EVENTS * (MEMBERS - 1)
    assert (pool.total("snapshot_writes") - writes) / EVENTS / MEMBERS <= SNAPSHOT_WRITES
    return {
        "an event, for each of 12 members": (busy - idle) / EVENTS / MEMBERS,
        "an idle minute, for each of 12 members": idle / MEMBERS,
        "a known copy of an event": await pool.calls_per_copy(),
    }


def counted(count, folder):
    async def run():
        try:
            return await count(pool)
        finally:
            await pool.close()

    loop = VirtualLoop(1)
    pool = Pool(loop, folder)
    with (
        simulated_system(loop, 1, logging.NullHandler()),
        asyncio.Runner(debug=False, loop_factory=lambda: loop) as runner,
    ):
        return runner.run(run())


def off_budget(counts):
    return {
        work: f"{count:,.0f} calls, and a budget of {BUDGETS[work]:,}"
        for work, count in counts.items()
        if not (1 - SLACK) * BUDGETS[work] <= count <= BUDGETS[work]
    }


def test_a_fire_keeps_its_budget(tmp_path):
    assert off_budget(counted(count_alone, tmp_path)) == {}


def test_events_copies_and_idle_time_keep_their_budgets(tmp_path):
    assert off_budget(counted(count_in_pool, tmp_path)) == {}


def test_the_imports_of_a_start_keep_their_budget(tmp_path):
    with started(*client(tmp_path), code=COUNTING_IMPORTS) as agent:
        agent.until("Log data")
        calls = int(agent.end(signal.SIGTERM)[2].rpartition("\ncalls ")[2])

    assert off_budget({"the imports of a start": calls}) == {}
