"""The webhook that lets a user try notifications on ``make run``: it prints what a chat would show.

Agents learn of it by a reload, once the cluster has been shown. With ``-notify``, loading the
server and each agent's client would nearly double the CPU time of the start.
"""

import contextlib
import json
lazy from collections.abc import AsyncIterator, Sequence
lazy from pathlib import Path

lazy from aiohttp import web

from simulations.cluster.screen import clock
from simulations.local.agent import HOST
lazy from simulations.cluster.cluster import LocalCluster
lazy from simulations.cluster.screen import Screen

__all__ = ["prepare_receiver", "printing_receiver"]

FILE = "demo-receiver.json"
SENDERS = 3
"""The agents of each datacenter that get the receiver, as docs/reference/notifications.md advises."""


def prepare_receiver(folder: Path) -> str:
    """Write a configuration without a receiver, and return the flag that makes agents read it."""
    file = folder.absolute() / FILE
    file.write_text("{}")
    return f"-config-file={file}"


@contextlib.asynccontextmanager
async def printing_receiver(
    clusters: Sequence[LocalCluster], screen: Screen
) -> AsyncIterator[None]:
    """Serve the webhook on loopback, and give it to agents that have the flag above."""

    async def receive(request: web.BaseRequest) -> web.Response:
        try:
            text = (await request.json())["text"]
        except ValueError, LookupError, TypeError:
            text = None
        # An agent sends one printable line. Anything else could control the terminal.
        if not isinstance(text, str) or not text.isprintable():
            return web.Response(status=400, text="not a notification")
        screen.say("notification", f"{clock()}  notification: {text}", message=text)
        return web.Response()

    runner = web.ServerRunner(web.Server(receive))
    await runner.setup()
    try:
        await web.TCPSite(runner, HOST, 0).start()
        _, port = runner.addresses[0]
        settings = {"notify": [f"http://{HOST}:{port}/"]}
        (clusters[0].folder / FILE).write_text(json.dumps(settings))
        for cluster in clusters:
            for agent in cluster.running()[:SENDERS]:
                with contextlib.suppress(OSError):  # the user has the pids, and may have killed it
                    await agent.call("PUT", "/v1/agent/reload")
        yield
    finally:
        await runner.cleanup()
