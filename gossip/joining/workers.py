"""Joins and leaves for a member that is one of several worker processes on its host.

The workers of a host, its *siblings*, share a small range of ports. None of them is special, because a
server replaces any of them at any time. Each one listens first, and then joins every port of the range
that is taken. So of two workers that start together, at least one finds the other.

The ports also show that a sibling was killed, which no other host can tell from a pause or a cut.
Its name never returns, so as a failed member it would keep all receipts incomplete for a day. A
worker therefore omits such a sibling from its own calls at once. It removes it from the pool only
after `FAILURE_SHOWN`, so that the crash is still reported as a failure.
"""

import asyncio
import errno
import socket
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import ip_address
from typing import NamedTuple
lazy from collections.abc import Awaitable, Callable, Sequence

from gossip.arguments import checked_seconds
from gossip.errors import ConfigError, GossipError
from gossip.events import MemberStatus
from gossip.joining.seed_membership import PATIENCE, START_TIMEOUT, SeedMembership, checked_seeds
from gossip.serf.tags import is_worker
from gossip.system.forks import NOT_INHERITED
from gossip.wire.address import join_host_port, normal_ip
lazy from gossip.driver.driver import Driver
lazy from gossip.joining.retry import Joiner
lazy from gossip.swim.members import NodeInfo
lazy from gossip.system.machine import Machine
lazy from gossip.view.insight import PoolInsight
lazy from gossip.view.member_index import MemberIndex
lazy from gossip.wire.address import Address

__all__ = ["WorkerMembership", "Workers"]

MAX_PORTS = 256
RETRY_PAUSE = 0.1
"""Seconds between the attempts to join a sibling. One that is starting or closing hangs up."""
CHECK_INTERVAL = 2.0
"""Seconds between two looks at the ports."""
FAREWELL_PAUSES = (0.1, 0.3, 0.5)
"""Seconds before each repetition of the farewell."""
ANSWER_COUNTS = 10.0
"""Seconds for which an answer shows who has a port. One that was leaving has freed it by then."""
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
    timeout: float = START_TIMEOUT

    def __post_init__(self) -> None:
        if not isinstance(self.ports, range):
            raise TypeError(f"ports is {type(self.ports).__name__}, not a range")
        if not 0 < len(self.ports) <= MAX_PORTS:
            raise ConfigError(f"ports has {len(self.ports)} ports, not 1 to {MAX_PORTS}")
        if min(self.ports) < 1 or max(self.ports) > 65535:
            raise ConfigError(f"ports {self.ports} is not within 1 to 65535")
        object.__setattr__(self, "seeds", checked_seeds(self.seeds))
        checked_seconds("timeout", self.timeout)


class _Answer(NamedTuple):
    """When a port last answered our join, and which other members were listed at that port."""

    at: float
    others: set[str]


class WorkerMembership(SeedMembership):
    """Finds one worker's port and its siblings. Call `bind` before `join`.

    `seeds` are the cluster's own, which count besides those of `workers`.
    """

    _KIND = "worker"
    _SLOW_START_ADVICE = "; if the server kills workers that start slowly, lower Workers.timeout"

    def __init__(
        self,
        workers: Workers,
        seeds: Sequence[str],
        view: PoolInsight,
        driver: Driver,
        joiner: Joiner,
        *,
        members: Callable[[], MemberIndex],
        force_leave: Callable[[str], Awaitable[object]],
        wait_for_failures: Callable[[], Awaitable[None]],
    ) -> None:
        if not isinstance(workers, Workers):
            raise TypeError(f"workers is {type(workers).__name__}, not a gossip.Workers")
        if view.config.advertise_port:
            raise ConfigError("advertise_port cannot be used with workers: each has another port")
        super().__init__((*workers.seeds, *seeds), view, joiner, workers.timeout)
        self._workers = workers
        self._driver = driver
        self._members = members
        self._force_leave = force_leave
        self._wait_for_failures = wait_for_failures
        self._joining: dict[int, asyncio.Task[str]] = {}
        self._answers: dict[int, _Answer] = {}  # by port
        joiner.default_ports = workers.ports
        joiner.isolation.sibling_runs = self._sibling_runs

    async def bind(self, machine: Machine) -> int:
        """Listen on the first free port, and return it.

        Raises:
            OSError: all ports are taken, or the address cannot be bound.
        """
        self._machine = machine
        self._ip = normal_ip(self._view.config.bind)
        NOT_INHERITED.add(self._driver)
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

    async def join(self, machine: Machine) -> None:
        """Join the siblings and the seeds, and keep watching the ports."""
        await super().join(machine)
        self._tasks.keep("the other workers", self._watch_ports)

    def _begin_joins(self) -> dict[asyncio.Task[str], str]:
        siblings = {
            self._start_join(port, at_start=True): self._address_of(port)
            for port in self._unknown_ports()
        }
        return siblings | super()._begin_joins()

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
        NOT_INHERITED.discard(self._driver)
        await super().close()

    async def _watch_ports(self) -> None:
        """Remove the siblings that died, and join those that were silent."""
        with suppress(GossipError):  # the cluster is closing
            # A script ends within the first interval, so its first look must see the old failures.
            await self._wait_for_failures()
            while True:
                await self._remove_ended_siblings()
                await asyncio.sleep(CHECK_INTERVAL)
                for port in self._unknown_ports():
                    if port not in self._joining or self._joining[port].done():
                        self._start_join(port, at_start=False)

    async def _remove_ended_siblings(self) -> None:
        """Force them to leave all at once, because a script may end before a broadcast is sent."""
        failed = filter(self._has_failed_for_long, self._listed_in_range(MemberStatus.FAILED))
        names = [one.name for one in failed if self._has_ended(one)]
        await asyncio.gather(*map(self._remove, names))

    async def _remove(self, name: str) -> None:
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
            if not problem:
                self._note_answer(port)
            if not problem or self._machine.clock() >= deadline:
                return problem
            await asyncio.sleep(RETRY_PAUSE)
        return ""

    def _note_answer(self, port: int) -> None:
        listed = {one.name for one in self._siblings() if one.port == port}
        others = listed.difference(self._view.node.members.join_partners)
        self._answers[port] = _Answer(self._machine.clock(), others)

    def _sibling_runs(self, address: Address) -> bool | None:
        """Whether a member still listens at a sibling's address. None for any other address.

        Unlike a member, an unrelated server in the range leaves the UDP port free.
        """
        port = address[1]
        if port in self._joining and join_host_port(*address) == self._address_of(port):
            return self._is_taken(port) and self._is_taken(port, socket.SOCK_DGRAM)
        return None

    def _other_ports(self) -> list[int]:
        """Return the ports that other processes have taken."""
        own = self._view.config.port
        return [port for port in self._workers.ports if port != own and self._is_taken(port)]

    def _unknown_ports(self) -> list[int]:
        """Return the ports that are taken, but not by a live member."""
        live = self._live_ports()
        return [port for port in self._other_ports() if port not in live]

    def ended_siblings(self) -> set[str]:
        """Return the siblings that have not left, and whose port shows that their process has ended."""
        return {one.name for one in self._siblings() if self._has_ended(one)}

    def _siblings(self) -> tuple[NodeInfo, ...]:
        """Return the members of our range that have not left."""
        suspects = (info for info, _ in self._view.node.members.unlisted_suspects())
        return (
            *self._listed_in_range(MemberStatus.ALIVE),
            *self._listed_in_range(MemberStatus.FAILED),
            *filter(self._is_in_range, suspects),
        )

    def _has_ended(self, member: NodeInfo) -> bool:
        """Whether a member of our range is a worker that has lost its port. A paused one keeps it."""
        if member.name == self._view.config.name:
            return False
        if member.port == self._view.config.port:
            has_lost_port = True
        elif self._is_taken(member.port):
            has_lost_port = self._has_successor(member)
        else:
            has_lost_port = not self._is_taken(member.port, socket.SOCK_DGRAM)
        # Any other member may restart under its name, and then still needs events and keys.
        return has_lost_port and is_worker(member.meta)

    def _has_successor(self, member: NodeInfo) -> bool:
        """Whether another member has taken over the port.

        Each worker joins the others at its start, so the last that did so from a port has it now.
        If that one has died too, it still counts, so that no call succeeds on a wrong guess.
        """
        partners = self._view.node.members.join_partners
        if member.name not in partners and self._was_before_answer(member):
            return True
        live = {
            one.name for one in self._listed_in_range(MemberStatus.ALIVE) if one.port == member.port
        }
        if self._has_failed_for_long(member):
            return bool(live)
        holders = live | {member.name}
        latest = next((name for name in reversed(partners) if name in holders), None)
        return latest not in {None, member.name}

    def _was_before_answer(self, member: NodeInfo) -> bool:
        """Whether a member that never joined us had its port before another answered there.

        That other is in no list if it was leaving, as the previous run of a cron job may be.
        A later holder of the port is alive, and about to join us.
        """
        answer = self._answers.get(member.port)
        if answer is None or self._machine.clock() > answer.at + ANSWER_COUNTS:
            return False
        alive = {one.name for one in self._listed_in_range(MemberStatus.ALIVE)}
        return member.name in answer.others or member.name not in alive

    def _has_failed_for_long(self, info: NodeInfo) -> bool:
        member = self._view.member(info.name)
        is_failed = member is not None and member.status is MemberStatus.FAILED
        return is_failed and self._view.gone_for(info.name) >= FAILURE_SHOWN

    def _live_ports(self) -> set[int]:
        return {one.port for one in self._listed_in_range(MemberStatus.ALIVE)}

    def _listed_in_range(self, status: MemberStatus) -> list[NodeInfo]:
        on_host = self._members().at_address(self._view.local_address[0])
        listed = (self._view.node.members.get(one.name) for one in on_host if one.status is status)
        return [one.info for one in listed if one and self._is_in_range(one.info)]

    def _is_in_range(self, member: NodeInfo) -> bool:
        """Whether a member has this host's address, and one of the workers' ports."""
        ports = self._workers.ports
        return member.port in ports and member.address[0] == self._view.local_address[0]

    def _is_taken(self, port: int, kind: socket.SocketKind = socket.SOCK_STREAM) -> bool:
        """Whether a process listens on a port. A bind without a listen keeps nobody from it."""
        try:
            self._machine.bind(kind, self._ip, port).close()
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
