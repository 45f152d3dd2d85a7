"""Repeatable requests that wait for a server's answer, and when to stop waiting.

A server that hangs keeps its connections open. Without this, its requests would wait for their
timeout although gossip has already named another server.
"""

import asyncio
from contextlib import asynccontextmanager
from typing import NamedTuple
lazy from collections.abc import AsyncIterator, Callable

from agent.pools.servers import leader_of
lazy from agent.pools.servers import Server, Servers

__all__ = ["Holder", "PendingRequests", "SupersededError"]


class SupersededError(Exception):
    """The server that holds a request has failed or was replaced, and another one can take it."""


class Holder(NamedTuple):
    """A server that holds requests.

    Attributes:
        as_leader: it was chosen because it leads.
        only_leader: only a new leader can take the requests.
    """

    server: Server
    as_leader: bool
    only_leader: bool


class PendingRequests:
    """The repeatable requests of one forwarder. `is_ourselves` recognizes this agent."""

    def __init__(self, servers: Servers, is_ourselves: Callable[[Server], bool]) -> None:
        self._servers = servers
        self._is_ourselves = is_ourselves
        self._waits: dict[Holder, set[asyncio.Timeout]] = {}

    @asynccontextmanager
    async def held_by(self, holder: Holder) -> AsyncIterator[None]:
        """Run a block that waits for a server. `review` interrupts it with `SupersededError`."""
        waits, wait = self._waits.setdefault(holder, set()), asyncio.timeout(None)
        try:
            async with wait:
                waits.add(wait)
                yield
        except TimeoutError:
            if wait.expired():
                raise SupersededError from None
            raise
        finally:
            waits.discard(wait)
            if not waits:
                del self._waits[holder]

    def review(self) -> None:
        """Interrupt the requests whose server is superseded. Call this after a member change."""
        for holder, waits in self._waits.items():
            if self._is_superseded(holder):
                for wait in waits:
                    if not wait.expired():
                        wait.reschedule(0)

    def _is_superseded(self, holder: Holder) -> bool:
        held = holder.server
        alive = [one for one in self._servers.of(held.dc) if one.ours]
        others = [one for one in alive if (one.name, one.address) != (held.name, held.address)]
        if (holder.as_leader or holder.only_leader) and leader_of(alive) in others:
            return True
        failed = len(others) == len(alive)
        return failed and not holder.only_leader and not all(map(self._is_ourselves, others))
