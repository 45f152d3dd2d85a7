"""Finds the workers from before this member's restart whose process has ended.

A worker's name never returns, so nobody should await one that has ended. But silence proves nothing:
the worker may be paused or cut off, and then still needs events and keys. Only its port shows its end.
Here W is an awaited worker (see `gossip.serf.status.awaited`), and M is a live member with W's IP address:

    W's port                                  W
    is M's now, and M answers there           has ended
    refuses a connection                      has ended
    accepts a connection, or is silent        may still run
    is not tried, because there is no M       may still run

M may be this member itself. Another M shows that the host can be reached, so that a refusal does not come
from a firewall around the host. After a power cut, M is the first new worker.

A worker that has ended is forgotten. Any other is awaited, and then presumed failed, like all peers.
Its siblings remove it from there; see `gossip.joining.workers`.
"""

import asyncio
import logging
from contextlib import suppress
from itertools import batched
lazy from collections.abc import Callable

from gossip.events import MemberStatus
from gossip.system.dialing import FilteredError
from gossip.system.tasks import Tasks
lazy from gossip.calls.reports import Reports
lazy from gossip.driver.driver import Driver
lazy from gossip.events import Member
lazy from gossip.swim.members import NodeInfo
lazy from gossip.system.machine import Machine
lazy from gossip.view.insight import PoolInsight
lazy from gossip.view.member_index import MemberIndex

__all__ = ["FormerWorkers"]

logger = logging.getLogger(__name__)

PORT_TIME = 1.0
"""Seconds to wait for a port's answer, and the longest time by which a request is delayed."""
MAX_DIALS = 16
"""Ports that are tried at a time."""


class FormerWorkers:
    """Tries the port of each awaited worker, whenever the live members of its host have changed."""

    def __init__(
        self,
        view: PoolInsight,
        driver: Driver,
        reports: Reports,
        *,
        members: Callable[[], MemberIndex],
    ) -> None:
        self._view = view
        self._driver = driver
        self._reports = reports
        self._members = members
        self._tasks = Tasks(logger)
        self._watching: asyncio.Task[None] | None = None
        self._turn = asyncio.Lock()
        self._tried_beside: dict[str, list[Member]] = {}  # by worker, its host's members then

    def start(self, machine: Machine) -> None:
        """Watch the ports for as long as a former worker is awaited."""
        self._machine = machine
        if self._view.node.failures.awaited_workers():
            self._watching = self._tasks.keep("the former workers", self._watch)

    async def close(self) -> None:
        """Stop watching."""
        await self._tasks.cancel()

    async def wait_for_ports(self) -> None:
        """Wait briefly for the ports that are being tried. Without a former worker, do not yield."""
        if self._watching and not self._watching.done():
            await asyncio.sleep(0)  # lets `_watch` see the latest members
            with suppress(TimeoutError):
                async with asyncio.timeout(PORT_TIME), self._turn:
                    pass

    async def _watch(self) -> None:
        view = self._view
        while workers := view.node.failures.awaited_workers():
            version = view.members_version
            async with self._turn:
                due = filter(self._has_new_neighbours, workers)
                for batch in batched(due, MAX_DIALS, strict=False):
                    await asyncio.gather(*map(self._try, batch))
            if await view.members_changed(version) == version:
                return  # the cluster has closed

    def _neighbours(self, worker: NodeInfo) -> list[Member]:
        """Return the other live members of a worker's host."""
        on_host = self._members().at_address(worker.address[0])
        return [
            one for one in on_host if one.status is MemberStatus.ALIVE and one.name != worker.name
        ]

    def _has_new_neighbours(self, worker: NodeInfo) -> bool:
        tried_beside = self._tried_beside.get(worker.name, [])
        return any(one not in tried_beside for one in self._neighbours(worker))

    async def _try(self, worker: NodeInfo) -> None:
        neighbours = self._tried_beside[worker.name] = self._neighbours(worker)
        if await self._has_successor(worker, neighbours) or await self._is_refused(worker):
            self._view.node.forget_worker(worker.name, self._machine.clock())
            self._driver.wake()

    async def _has_successor(self, worker: NodeInfo, neighbours: list[Member]) -> bool:
        """The list is not enough, since it may still show a predecessor of the worker as alive."""
        for one in neighbours:
            if one.port == worker.port:
                is_own = one.name == self._view.config.name
                if is_own or await self._reports.answers_at(one.name, worker.address, PORT_TIME):
                    return True
        return False

    async def _is_refused(self, worker: NodeInfo) -> bool:
        try:
            async with asyncio.timeout(PORT_TIME):
                _, writer = await self._driver.streams.connect(worker.address)
        except OSError as error:
            is_refused = isinstance(error, ConnectionRefusedError)
            return is_refused and not isinstance(error, FilteredError)
        writer.transport.abort()
        return False
