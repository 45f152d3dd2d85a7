"""Real members on a bridge, of which 200 lose power. `test_own_networks.py` runs this.

There are only four survivors, because each needs 200 entries in the kernel's neighbor table. All
namespaces share that table, and it usually has room for 1024.
"""

import asyncio
import os
import socket
import threading
from contextlib import AsyncExitStack, asynccontextmanager, closing

import pytest
import uvloop

from gossip import Cluster, Config, MemberStatus
from gossip.wire.messages import Ping
from tests.gossip.driver.segment_cases import PATIENCE, PORT, until
from tests.support.own_network import ip
from tests.support.segment import Segment

SURVIVORS = range(1, 5)
RACK = 5
VICTIMS = range(50, 250)
GROUP = 10
"""Victims that enter the pool by one join. A whole state for each would take most of the test's CPU."""
NO_REPAIR = {"push_pull_interval": 3600}
"""A periodic push/pull would bring an event sooner or later."""
QUIET = NO_REPAIR | {"probe_interval": 3600, "gossip_interval": 3600}
"""The victims only answer, which spares the CPU."""


@asynccontextmanager
async def machine(segment, number, new_loop):
    """Run an event loop on a machine. Provide a function that awaits a coroutine there."""
    with segment.on(number):
        loop = new_loop()
        thread = threading.Thread(target=loop.run_forever)
        thread.start()
    try:
        yield lambda work: asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, loop))
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()


async def start_pool(segment, stack, new_loop):
    """Return the survivors, each with the function that runs a coroutine on its machine."""
    seed = [(segment.ip(SURVIVORS[0]), PORT)]

    async def start(number, run, settings):
        config = Config.lan(f"m{number}", bind=segment.ip(number), port=PORT, **settings)
        member = Cluster(config)
        stack.push_async_callback(lambda: run(member.close()))
        await run(member.start())
        return member

    survivors = {}
    for number in SURVIVORS:
        segment.add(number)
        run = await stack.enter_async_context(machine(segment, number, new_loop))
        survivors[await start(number, run, NO_REPAIR)] = run
    segment.add(RACK, addresses=VICTIMS)
    on_rack = await stack.enter_async_context(machine(segment, RACK, new_loop))
    for first in VICTIMS[::GROUP]:
        head = await start(first, on_rack, QUIET)
        for number in range(first + 1, first + GROUP):
            victim = await start(number, on_rack, QUIET)
            await on_rack(victim.join([head.local_address]))
        await on_rack(head.join(seed))
    for member, run in list(survivors.items())[1:] * 2:  # the first round misses later survivors
        await run(member.join(seed))
    return survivors


async def call(function, *arguments):
    return function(*arguments)


async def is_answering(segment, member):
    """Ping a member once from a live machine."""
    with segment.on(SURVIVORS[-1]):
        sock = socket.socket(
            socket.AF_INET if segment.version == 4 else socket.AF_INET6, socket.SOCK_DGRAM
        )
    with sock:
        sock.setblocking(False)
        sock.sendto(Ping(1, member.config.name).encode(), member.local_address)
        async with asyncio.timeout(PATIENCE):
            return bool(await asyncio.get_running_loop().sock_recv(sock, 2000))


async def play_outage(segment, stack, new_loop):
    survivors = await start_pool(segment, stack, new_loop)
    sender, run = next(iter(survivors.items()))
    informed = set()
    for member, on_member in survivors.items():
        assert await on_member(call(member.count, MemberStatus.ALIVE)) == 204
        await on_member(call(member.on_event, "failover", lambda _, m=member: informed.add(m)))

    segment.cut_power(RACK)
    for number in SURVIVORS:
        with segment.on(number):
            ip("neighbor flush dev eth0")  # by themselves, the entries expire within a minute
    await run(sender.fire("failover"))
    await until(lambda: informed == set(survivors))

    async with asyncio.timeout(PATIENCE):
        while not (await run(call(sender.stats))).get("packets_unresolved"):
            for _ in range(20):
                await run(sender.fire("job", os.urandom(300), coalesce=False))
            assert await is_answering(segment, sender)
    for member, on_member in survivors.items():
        stats = await on_member(call(member.stats))
        assert not {name for name in stats if name.startswith(("send_", "sends_"))}


@pytest.mark.parametrize(
    ("version", "new_loop"),
    [(4, asyncio.new_event_loop), (6, uvloop.new_event_loop)],
    ids=["ipv4-asyncio", "ipv6-uvloop"],
)
def test_survivors_reach_each_other(version, new_loop):
    async def main():
        async with AsyncExitStack() as stack:
            segment = stack.enter_context(closing(Segment(version)))
            await play_outage(segment, stack, new_loop)

    asyncio.run(main())
