"""While the agent loads, its gossip ports accept connections, and SIGTERM ends it."""

import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from simulations.cluster import LocalCluster
from simulations.local.wait import eventually
from tests.support.prerequisites import require_process_namespace

HELD_AT_AIOHTTP = """
import select, signal, sys
from agent.cli import main

def hold(event, arguments):
    if event == "import" and arguments[0] == "aiohttp":
        signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGUSR1})
        print("held", flush=True)
        signal.sigwait({signal.SIGUSR1})

sys.addaudithook(hold)
sys.exit(main())
"""
# Python runs no handler for a signal that comes just before a call blocks, until that call returns.
HELD_AT_CONFIG = HELD_AT_AIOHTTP.replace("aiohttp", "agent.config.parse").replace(
    "signal.sigwait({signal.SIGUSR1})", "while not select.select([0], [], [], 0.05)[0]: pass"
)
LOADING_AGENT = [sys.executable, "-c", HELD_AT_CONFIG, "agent", "-dev"]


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


@pytest.mark.system
def test_sigterm_ends_an_agent_that_loads_as_process_1():
    command = [*require_process_namespace(), *LOADING_AGENT]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as unshare:
        try:
            assert unshare.stdout.readline() == b"held\n"
            children = Path(f"/proc/{unshare.pid}/task/{unshare.pid}/children")
            os.kill(int(children.read_text()), signal.SIGTERM)
            assert unshare.wait(30) == 0
        finally:
            unshare.kill()


@pytest.mark.parametrize(("value", "status"), [("", -signal.SIGTERM), ("1", 0)])
def test_another_process_dies_by_an_early_sigterm_unless_the_variable_is_set(value, status):
    command = ["env", f"GOSSIP_EARLY_SIGTERM={value}", *LOADING_AGENT]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as agent:
        try:
            assert agent.stdout.readline() == b"held\n"
            agent.terminate()
            assert agent.wait(30) == status
        finally:
            agent.kill()
