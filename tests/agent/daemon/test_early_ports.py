"""The gossip ports accept connections while the agent loads."""

import signal
import socket
import sys

from simulations.cluster import LocalCluster
from simulations.local.wait import eventually

HELD_AT_AIOHTTP = """
import signal, sys
from agent.cli import main

def hold(event, arguments):
    if event == "import" and arguments[0] == "aiohttp":
        signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGUSR1})
        print("held", flush=True)
        signal.sigwait({signal.SIGUSR1})

sys.addaudithook(hold)
sys.exit(main())
"""


async def test_both_pools_listen_before_the_heavy_imports_and_take_their_ports_over():
    command = [sys.executable, "-c", HELD_AT_AIOHTTP]
    async with (
        LocalCluster(0, servers=1, command=command) as cluster,
        LocalCluster(1, prefix="peer") as peers,
    ):
        agent = cluster.add()
        await agent.start()
        await eventually(lambda: "held" in agent.process.tail(), within=60, what=agent.process.tail)

        with socket.create_connection(agent.gossip), socket.create_connection(agent.wan):
            agent.process.signal(signal.SIGUSR1)
            await agent.ready(60)
            await peers.agents[0].join([agent.gossip])
