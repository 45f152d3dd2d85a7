"""Whole agents in virtual time, whose metrics are kept as Prometheus would store them."""

import asyncio
import json
import re
from contextlib import asynccontextmanager

from simulations.virtual_agent import VirtualAgent, config_from_flags
from tests.support.metrics import TEXT

INTERVAL = 15
"""Seconds between two scrapes, as in the manual's job."""

_SAMPLE = re.compile(r"^(gossip_\w+)(?:\{(.*)\})? (\S+)$", re.MULTILINE)


class ScrapedPool:
    """Agents by machine. Each joins through the machine "a".

    Attributes:
        scrapes: for each scrape, the samples by machine, or None for an agent that did not answer.
            A sample's key is the metric and its labels.
    """

    def __init__(self, folder):
        self.loop = asyncio.get_running_loop()
        self.folder = folder
        self.agents = {}
        self.silent = set()
        self.scrapes = []

    def machine(self, host):
        return self.loop.machine_called(host)

    def on(self, host, work):
        with self.loop.on_machine(self.machine(host)):
            return asyncio.create_task(work)

    async def start(self, host, *flags, name=None):
        name = name or host
        flags = [f"-node={name}", f"-data-dir={self.folder / host / name}", *flags]
        flags += [f"-bind={self.machine(host).ip}", f"-retry-join={self.machine('a').ip}"]

        async def start():
            self.agents[host] = VirtualAgent(lambda: config_from_flags(flags))
            await self.agents[host].start()

        await self.on(host, start())
        self.silent.discard(host)

    async def kill(self, host):
        self.silent.add(host)
        await self.machine(host).kill()

    async def terminate(self, host):
        """Stop an agent as SIGTERM does."""
        process = self.agents[host]
        await self.on(host, process.promise_return())
        await self.on(host, process.agent.leave())
        await self.on(host, process.close())
        await self.kill(host)

    def pause(self, host):
        self.silent.add(host)
        self.machine(host).pause()

    def resume(self, host):
        self.machine(host).resume()
        self.silent.discard(host)

    def split(self, *sides):
        self.loop.network.partition("split", sides)

    def heal(self):
        self.loop.network.mend("split")

    async def request(self, host, method, target):
        answer = await self.on(host, self.agents[host].request(method, target))
        assert answer.status == 200, answer.body
        return answer.body.decode()

    async def get(self, host, target):
        return json.loads(await self.request(host, "GET", target))

    async def samples(self, host):
        found = _SAMPLE.findall(await self.request(host, "GET", TEXT))
        return {(metric, labels): float(value) for metric, labels, value in found}

    async def named(self, host, metric):
        """Return the members that a gauge of an agent names."""
        labels = "".join(labels for name, labels in await self.samples(host) if name == metric)
        return set(re.findall(r'member="([^"]+)"', labels))

    async def watch(self, seconds):
        """Scrape all agents for this long. Return the time of the last scrape, as promtool counts."""
        for _ in range(seconds // INTERVAL):
            await asyncio.sleep(INTERVAL)
            self.scrapes.append(
                {
                    host: None if host in self.silent else await self.samples(host)
                    for host in self.agents
                }
            )
        return (len(self.scrapes) - 1) * INTERVAL


@asynccontextmanager
async def scraped_pool(folder, hosts, *flags):
    """Provide a `ScrapedPool` whose agents have met, and kill them at the end."""
    pool = ScrapedPool(folder)
    try:
        for host in hosts:
            await pool.start(host, *flags)
        await asyncio.sleep(10)
        yield pool
    finally:
        for host in pool.agents:
            await pool.kill(host)
