"""Whole agents in virtual time that notify a webhook and a stand-in for Alertmanager."""

import asyncio
import json
import re
import time
from contextlib import asynccontextmanager, closing, suppress
from datetime import datetime

from simulations.virtual_agent import VirtualAgent, config_from_flags
from tests.support.receivers import Hook
from tests.support.wall_clock import set_wall_clock

TOLD = 100
"""Seconds within which an agent that has just started has sent what it has to send."""


class Manager:
    """Merges alerts by their labels. `pages` has the members of each alert that began to fire."""

    def __init__(self):
        self.alerts = {}
        self.pages = []

    def firing(self):
        return [one for one in self.alerts.values() if _is_firing(one)]

    async def serve(self, reader, writer):
        with closing(writer), suppress(OSError, EOFError):
            head = await reader.readuntil(b"\r\n\r\n")
            if size := re.search(rb"Content-Length: ([1-9]\d*)", head):
                for alert in json.loads(await reader.readexactly(int(size[1]))):
                    self._take(alert)
            wanted = re.search(rb"filter=(\w+)%3D%22(\w+)", head)
            found = [
                one
                for one in self.firing()
                if wanted and one["labels"][wanted[1].decode()] == wanted[2].decode()
            ]
            body = json.dumps(found).encode()
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body))

    def _take(self, alert):
        key = frozenset(alert["labels"].items())
        if _is_firing(alert) and not (key in self.alerts and _is_firing(self.alerts[key])):
            self.pages.append(alert["annotations"]["members"])
        self.alerts[key] = alert


def _is_firing(alert):
    return datetime.fromisoformat(alert["endsAt"]).timestamp() > time.time()


class Site:
    """Agents by machine. Each joins through the machines "a" and "b"."""

    def __init__(self, folder):
        self.loop = asyncio.get_running_loop()
        self.folder = folder
        self.agents = {}
        self.chat = Hook()
        self.manager = Manager()

    def ip(self, host):
        return self.loop.machine_called(host).ip

    def on(self, host, work):
        with self.loop.on_machine(self.loop.machine_called(host)):
            return asyncio.create_task(work)

    async def start(self, host, *more, name=None):
        name = name or host
        manager = f'{{ url = "http://{self.ip("chat")}:81", format = "alertmanager" }}'
        flags = [
            f"-node={name}",
            f"-bind={self.ip(host)}",
            f"-data-dir={self.folder / name}",
            *(f"-retry-join={self.ip(seed)}" for seed in "ab"),
            f'-hcl=notify = ["http://{self.ip("chat")}:80/hook", {manager}]',
            *more,
        ]

        async def start():
            self.agents[host] = VirtualAgent(lambda: config_from_flags(flags))
            await self.agents[host].start()

        await self.on(host, start())

    async def kill(self, *hosts):
        for host in hosts:
            await self.loop.machine_called(host).kill()

    async def history(self, host):
        answer = await self.on(host, self.agents[host].request("GET", "/v1/agent/history", b""))
        return [one for one in json.loads(answer.body)["Entries"] if one["Incident"]]

    async def told(self, seconds=TOLD):
        """Wait, and return the state and the members of each message so far."""
        await asyncio.sleep(seconds)
        return [" ".join([one["state"], *one["members"]]) for one in self.chat.bodies]


@asynccontextmanager
async def notified_site(folder, monkeypatch, hosts, *flags):
    """Yield a calm pool."""
    site = Site(folder)
    set_wall_clock(monkeypatch, site.loop.here().wall)
    for serve, port in ((site.chat.serve, 80), (site.manager.serve, 81)):
        await site.on("chat", asyncio.start_server(serve, site.ip("chat"), port))
    try:
        for host in hosts:
            await site.start(host, *flags)
        await asyncio.sleep(20)
        yield site
    finally:
        await site.kill(*site.agents, "chat")
