"""Read how long real agents go on gossiping their joins after second 0.

An agent reports only Serf's queues. The join intents in those wait behind the news of members, so
they are the last of that gossip.
"""

import asyncio
from math import ceil
lazy from collections.abc import Callable, Sequence

lazy from simulations.cluster.host import Host
lazy from simulations.cluster.results.join_queues import JoinQueues

__all__ = ["JoinGossip"]

MOST_ASKED = 4
"""Agents that stand for all, because the questions take CPU from what is being measured."""
READ_INTERVAL = 0.2
ANSWER_WITHIN = 2.0


class JoinGossip:
    """Fills `queues` from a few of the `hosts`."""

    def __init__(self, hosts: Sequence[Host], queues: JoinQueues) -> None:
        self._hosts = hosts[:: ceil(len(hosts) / MOST_ASKED) or 1]
        self._queues = queues

    async def prepare(self) -> None:
        """Take a reading just before second 0, when no step has queued anything."""
        await asyncio.gather(*(self._read(host, 0.0) for host in self._hosts))

    async def follow(self, clock: Callable[[], float]) -> None:
        """Take readings until the queues have drained. Start this at second 0."""
        while hosts := [host for host in self._hosts if host.name in self._queues.draining]:
            await asyncio.sleep(READ_INTERVAL)
            await asyncio.gather(*(self._read(host, clock()) for host in hosts))

    async def _read(self, host: Host, at: float) -> None:
        try:
            answer = await host.agent.call("GET", "/v1/agent/overview", within=ANSWER_WITHIN)
            length = answer.json()["Health"]["Queued"]
        except OSError:  # a step has stopped or paused the agent, so it sends nothing
            length = 0
        self._queues.note(host.name, at, length)
