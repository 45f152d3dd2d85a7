"""The life of a member that is one of several worker processes on its host.

The workers of a host, its *siblings*, share a small range of ports. None of them is special, because a
server replaces any of them at any time. Each one listens first, and then joins every port of the range
that is taken. So of two workers that start together, at least one finds the other.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import socket
from collections.abc import Sequence  # noqa: TC003 - `typing.get_type_hints` needs it
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import ip_address
from typing import TYPE_CHECKING

from gossip.arguments import checked_names, checked_seconds
from gossip.errors import ConfigError, GossipError, JoinError
from gossip.events import MemberStatus
from gossip.system.discovery.forms import check_seed, shown_seed
from gossip.system.forks import NOT_INHERITED
from gossip.system.log_values import Value
from gossip.system.tasks import Tasks
from gossip.wire.address import join_host_port, normal_ip

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from gossip.api.insight import PoolInsight
    from gossip.api.retry import Joiner
    from gossip.driver.driver import Driver
    from gossip.system.machine import Machine

__all__ = ["WorkerLife", "Workers"]

logger = logging.getLogger(__name__)

MAX_PORTS = 256
PATIENCE = 1.0
"""Seconds that a start waits for further answers once it has company, and retries a refusal."""
SLOW_START = 2.0
"""Seconds after which a start says what it waits for. Celery kills a new worker after 4 s."""
RETRY_PAUSE = 0.1
"""Seconds between the attempts to join a sibling. One that is starting or closing hangs up."""
CHECK_INTERVAL = 2.0
"""Seconds between two looks at the ports."""
FAREWELL_PAUSES = (0.1, 0.3, 0.5)
"""Seconds before each repetition of the farewell."""
FAILURE_SHOWN = 10.0
"""Seconds for which a dead sibling is listed as failed, before it is declared to have left."""


@dataclass(frozen=True)
class Workers:
    """Makes a `gossip.Cluster` one of the worker processes of a service.

    Its `start` then takes a free port and joins the pool, and its `close` leaves the pool.

    Attributes:
        ports: the gossip ports of the workers, the same on every host. They replace `Config.port`.
            Allow several for each worker, since old and new workers overlap in a reload.
        seeds: other hosts, as for `gossip.Cluster.retry_join`. One without a port stands for all
            of `ports`.
        timeout: seconds that `start` waits for silent workers and seeds, while it has found nobody.
            Keep it below the time that the server allows a new worker, which is 4 s in Celery.
    """

    ports: range
    seeds: Sequence[str] = ()
    timeout: float = 10.0

    def __post_init__(self) -> None:
        if not isinstance(self.ports, range):
            raise TypeError(f"ports is {type(self.ports).__name__}, not a range")
        if not 0 < len(self.ports) <= MAX_PORTS:
            raise ConfigError(f"ports has {len(self.ports)} ports, not 1 to {MAX_PORTS}")
        if min(self.ports) < 1 or max(self.ports) > 65535:
            raise ConfigError(f"ports {self.ports} is not within 1 to 65535")
        # An unset variable that is split at commas gives one empty text.
        seeds = tuple(seed.strip() for seed in checked_names("seeds", self.seeds) if seed.strip())
        for seed in seeds:
            check_seed(seed)
        object.__setattr__(self, "seeds", seeds)
        checked_seconds("timeout", self.timeout)


class WorkerLife:
    """Finds one worker's port and its pool. Call `bind`, `join`, `leave` and `close`, in this order."""

    def __init__(
        self,
        workers: Workers,
        view: PoolInsight,
        driver: Driver,
        joiner: Joiner,
        force_leave: Callable[[str], Awaitable[object]],
    ) -> None:
        if not isinstance(workers, Workers):
            raise TypeError(f"workers is {type(workers).__name__}, not a gossip.Workers")
        if view.config.advertise_port:
            raise ConfigError("advertise_port cannot be used with workers: each has another port")
        self._workers = workers
        self._view = view
        self._driver = driver
        self._joiner = joiner
        self._force_leave = force_leave
        self._tasks = Tasks(logger)
        self._joining: dict[int, asyncio.Task[str]] = {}
        joiner.default_ports = workers.ports

    async def bind(self, machine: Machine) -> int:
        """Listen on the first free port, and return it.

        Raises:
            OSError: all ports are taken, or the address cannot be bound.
        """
        self._machine = machine
        self._ip = normal_ip(self._view.config.bind)
        NOT_INHERITED.add(self._driver.descriptors)
        ports = self._workers.ports
        for port in ports:
            try:
                return await self._driver.bind(machine, self._ip, port)
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
        raise OSError(
            errno.EADDRINUSE,
            f"the ports {ports[0]} to {ports[-1]} of {self._ip} are all taken;"
            " widen the range, since old and new workers overlap in a reload",
        )

    async def join(self) -> None:
        """Join the siblings and the seeds. Those that do not answer are logged, and tried later."""
        self._joiner.skip_old_events()
        joins = {
            self._start_join(port, at_start=True): self._address_of(port)
            for port in self._unknown_ports()
        }
        if seeds := self._workers.seeds:
            self._joiner.keep(seeds)
            for seed in seeds:
                joins[self._tasks.spawn(self._try_join(seed, at_start=True))] = shown_seed(seed)
        await self._wait_for_company(joins)
        if any(task.cancelled() for task in joins):
            raise GossipError("the cluster was closed while it started")
        level = logging.WARNING if self._is_alone else logging.INFO
        for task, address in joins.items():
            if problem := task.result() if task.done() else "no answer yet":
                text = "worker starts without this address, and keeps trying address=%s error=%s"
                logger.log(level, text, Value(address), Value(problem))
        self._tasks.spawn(self._watch_ports())

    async def _wait_for_company(self, joins: dict[asyncio.Task[str], str]) -> None:
        """Wait until all joins have ended, another member is known, or the timeout expires."""
        timeout = self._workers.timeout
        deadline = self._machine.clock() + timeout
        waiting = set(joins)
        warned = False
        while waiting and (left := deadline - self._machine.clock()) > 0:
            # A server may kill this worker before the timeout, and its log must show the reason.
            if timeout - left >= SLOW_START and not warned:
                warned = True
                silent = ",".join(address for task, address in joins.items() if task in waiting)
                logger.warning(
                    "worker has found nobody yet and still waits; if the server kills workers that"
                    " start slowly, lower Workers.timeout timeout=%gs address=%s",
                    timeout,
                    Value(silent),
                )
            _, waiting = await asyncio.wait(waiting, timeout=min(left, PATIENCE))
            if not self._is_alone:
                break

    async def leave(self, leave: Callable[[], Awaitable[None]]) -> None:
        """Leave, and make sure that the workers which start meanwhile hear of it.

        In a reload, all who could pass on the news are leaving too.
        """
        await self._tasks.cancel()
        repeating = self._tasks.spawn(self._repeat_farewell())
        await leave()
        await asyncio.wait([repeating])

    async def _repeat_farewell(self) -> None:
        for pause in FAREWELL_PAUSES:
            if not self._other_ports() and not self._view.count(MemberStatus.ALIVE):
                return
            await asyncio.sleep(pause)
            self._view.node.repeat_farewell(self._other_ports(), self._machine.clock())
            self._driver.wake()

    async def close(self) -> None:
        """Stop looking for siblings."""
        NOT_INHERITED.discard(self._driver.descriptors)
        await self._tasks.cancel()

    @property
    def _is_alone(self) -> bool:
        return self._view.count(MemberStatus.ALIVE) <= 1

    async def _watch_ports(self) -> None:
        """Join the siblings that were silent, and remove those that died."""
        with suppress(GossipError):  # the cluster is closing
            while True:
                await asyncio.sleep(CHECK_INTERVAL)
                for port in self._unknown_ports():
                    if port not in self._joining or self._joining[port].done():
                        self._start_join(port, at_start=False)
                for name in self._dead_siblings():
                    with suppress(TimeoutError):  # the broadcast stays queued
                        await self._force_leave(name)

    def _start_join(self, port: int, *, at_start: bool) -> asyncio.Task[str]:
        self._joining[port] = self._tasks.spawn(self._join_sibling(port, at_start=at_start))
        return self._joining[port]

    async def _join_sibling(self, port: int, *, at_start: bool) -> str:
        """Return why the process on a port was not joined, or "" if it was or has ended."""
        deadline = self._machine.clock() + (PATIENCE if at_start else 0)
        while self._is_taken(port):
            problem = await self._try_join(self._address_of(port), at_start=at_start)
            if not problem or self._machine.clock() >= deadline:
                return problem
            await asyncio.sleep(RETRY_PAUSE)
        return ""

    async def _try_join(self, address: str, *, at_start: bool) -> str:
        try:
            await self._joiner.join([address], at_start=at_start, configured=True)
        except JoinError as error:  # a line for each port; the first is the likeliest to be used
            return str(error).splitlines()[:2][-1].lstrip("\t* ")
        except GossipError as error:
            return str(error)
        return ""

    def _other_ports(self) -> list[int]:
        """Return the ports that other processes have taken."""
        own = self._view.config.port
        return [port for port in self._workers.ports if port != own and self._is_taken(port)]

    def _unknown_ports(self) -> list[int]:
        """Return the ports that are taken, but not by a live member."""
        live = self._siblings(MemberStatus.ALIVE).values()
        return [port for port in self._other_ports() if port not in live]

    def _dead_siblings(self) -> list[str]:
        """Return the failed siblings whose port shows that their process has ended.

        Their names never return. As failed members, they would keep all receipts incomplete for a day.
        """
        live = self._siblings(MemberStatus.ALIVE).values()
        return [
            name
            for name, port in self._siblings(MemberStatus.FAILED).items()
            if self._view.gone_for(name) >= FAILURE_SHOWN
            and (port in live or not self._is_taken(port))
        ]

    def _siblings(self, status: MemberStatus) -> dict[str, int]:
        """Return the ports of this host's workers that have a status, by name."""
        ip = self._view.local_address[0]
        return {
            member.info.name: member.info.port
            for member in self._view.node.members.with_status(status)
            if member.info.address[0] == ip and member.info.port in self._workers.ports
        }

    def _is_taken(self, port: int) -> bool:
        """Whether a process listens on a port. A bind without a listen keeps nobody from it."""
        try:
            self._machine.bind(socket.SOCK_STREAM, self._ip, port).close()
        except OSError:
            return True
        return False

    def _address_of(self, port: int) -> str:
        bound = ip_address(self._ip)
        if not bound.is_unspecified:
            return join_host_port(self._ip, port)
        if self._view.config.advertise:  # it may be that of a router
            return join_host_port("::1" if bound.version == 6 else "127.0.0.1", port)
        return join_host_port(self._view.local_address[0], port)
