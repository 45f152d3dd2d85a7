"""An agent's stop beside silent peers fits the 10 s that Docker gives it, in virtual time."""

import asyncio
import json
import logging
from logging.handlers import BufferingHandler

import pytest

from gossip.handlers.runner import GRACE
from simulations.virtual import VirtualLoop
from simulations.virtual_agent import VirtualAgent, config_from_flags, simulated_system

pytestmark = pytest.mark.slow

DOCKERS_PATIENCE = 10.0
WAN_LEAVE = 3.0
"""Seconds more for a server that is told to leave. It does so in one pool after the other."""
HOOK_PORT = 9000
PEERS = 3


class Site:
    """Agents on virtual machines of their own."""

    def __init__(self, folder):
        self.loop = asyncio.get_running_loop()
        self.folder = folder
        self.machines = []

    def on(self, name, work):
        with self.loop.on_machine(self.loop.machine_called(name)):
            return asyncio.create_task(work)

    async def start(self, name, **settings):
        self.machines.append(machine := self.loop.machine_called(name))
        (file := self.folder / f"{name}.json").write_text(json.dumps(settings))
        flags = [f"-node={name}", f"-bind={machine.ip}", f"-config-file={file}"]
        flags.append(f"-data-dir={self.folder / name}")

        async def start():
            daemon = VirtualAgent(lambda: config_from_flags(flags))
            await daemon.start()
            return daemon

        return await self.on(name, start())

    async def start_silent_hook(self):
        """Return the URL of a server that never answers, and an event for its first request."""
        self.machines.append(machine := self.loop.machine_called("hook"))
        is_called = asyncio.Event()

        async def serve(reader, writer):
            is_called.set()
            try:
                await reader.read()
            finally:
                writer.close()

        await self.on("hook", asyncio.start_server(serve, machine.ip, HOOK_PORT))
        return f"http://{machine.ip}:{HOOK_PORT}/", is_called


async def seconds_of_the_stop(site, *, server, leaves):
    url, is_called = await site.start_silent_hook()
    hook = {"path": url, "timeout": "1h"}
    watch = {"type": "event", "name": "deploy", "handler_type": "http", "http_handler_config": hook}
    goes = await site.start("goes", server=server, watches=[watch])
    seed = [site.loop.machine_called("goes").ip]
    names = [f"peer-{number}" for number in range(PEERS)]
    for name in names:
        wan = {"start_join_wan": seed} if server else {}
        await site.start(name, server=server, start_join=seed, **wan)
    await asyncio.sleep(30)
    assert [len(pool.cluster.members()) for pool in goes.agent.pools] == [PEERS + 1] * (1 + server)

    for name in names:
        site.loop.machine_called(name).pause()
    assert (await site.on("goes", goes.request("PUT", "/v1/event/fire/deploy"))).status == 200
    await asyncio.wait_for(is_called.wait(), 5)

    began = site.loop.time()
    if leaves:
        await site.on("goes", goes.agent.leave())
    await site.on("goes", goes.close())
    return site.loop.time() - began


@pytest.mark.parametrize("leaves", [True, False], ids=["leave", "stop"])
@pytest.mark.parametrize("server", [False, True], ids=["client", "server"])
def test_silent_peers_and_a_stuck_handler_leave_time_for_the_warning(tmp_path, server, leaves):
    async def run():
        site = Site(tmp_path)
        try:
            return await seconds_of_the_stop(site, server=server, leaves=leaves)
        finally:
            for machine in site.machines:
                await machine.kill()

    log = BufferingHandler(capacity=100_000)
    with (
        asyncio.Runner(loop_factory=VirtualLoop) as runner,
        simulated_system(runner.get_loop(), 1, log),
    ):
        seconds = runner.run(run())

    warnings = [record.getMessage() for record in log.buffer if record.levelno == logging.WARNING]
    assert [text for text in warnings if "has confirmed" in text] == [
        "closing with events that no other member has confirmed count=1 names=deploy"
    ]
    assert GRACE < seconds < DOCKERS_PATIENCE + (WAN_LEAVE if server and leaves else 0)
