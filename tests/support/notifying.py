"""Agents with receivers in virtual time, to which a test reports incidents itself."""

import asyncio
import random
import time
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace

from agent.model.receivers import Format, Receiver
from agent.monitoring.incidents.incident import Ending, Incident, Kind
from agent.monitoring.notifications import election
from tests.support.agents import running
from tests.support.receivers import hook
from tests.support.wall_clock import set_wall_clock

CALM = {"gossip_interval": 0.2, "probe_interval": 30, "query_timeout_mult": 16}
"""Few probes, so that minutes are cheap. The tests report incidents themselves."""
WATCHFUL = CALM | {"probe_interval": 1, "probe_timeout": 0.5, "suspicion_mult": 4}
QUIET = 60
"""Virtual seconds in which a repeat would come."""
OPEN, RESOLVED = ("open", "failed", "db"), ("resolved", "failed", "db")


class Scene:
    def __init__(self, stack):
        self.stack, self.agents = stack, {}

    async def hook(self):
        return await self.stack.enter_async_context(hook())

    async def start(self, names, *hooks, pool=CALM, form=Format.JSON, **settings):
        notify = tuple(Receiver(one.url, form) for one in hooks)
        for name in names:
            started = running(name, pool=pool, notify=notify, **settings)
            one = await self.stack.enter_async_context(started)
            await one.monitor.start()
            if seeds := [other.gossip for other in self.agents.values()]:
                await one.agent.cluster.join(seeds)
            self.agents[name] = one
        await asyncio.sleep(6)

    async def stop(self, name):
        one = self.agents.pop(name)
        await one.monitor.close()
        await one.agent.stop()

    def report(self, incident, names=None):
        for name in names or self.agents:
            for listener in self.agents[name].monitor.incidents.listeners:
                listener(incident)
        return incident

    def open(self, member="db", names=None):
        text = f"{member}: its process ended"
        one = Incident(member, Kind.FAILED, "lan", (member,), time.time(), None, text, "R.", "N.")
        return self.report(one, names)

    def end(self, incident, names=None):
        self.report(replace(incident, end=time.time(), ending=Ending.RETURNED, news="Back."), names)

    async def overview(self, name):
        return (await self.agents[name].get("/v1/agent/overview")).json


@asynccontextmanager
async def notifying(monkeypatch):
    set_wall_clock(monkeypatch, asyncio.get_running_loop().here().wall)
    monkeypatch.setattr(election, "random", random.Random(1))
    async with AsyncExitStack() as stack:
        yield Scene(stack)
