"""Probes whether a server's requests reach the other datacenters.

Gossip cannot tell: it has its own port, and a third datacenter relays it around a cut link. The
probes run without a reader, so that a single ``gossip explain`` has their result and need not wait.
`agent.monitoring.incidents.unreachable` opens an incident if they keep failing.
"""

import asyncio
import time
from typing import NamedTuple
from urllib.parse import quote
lazy from collections.abc import Callable

from agent.forward.forwarder import ACROSS, UNREACHED
from gossip.errors import GossipError
from gossip.swim.evidence import State
lazy from agent.forward.forwarder import Forwarder
lazy from agent.pools.servers import Server
lazy from agent.pools.wan import WanPool
lazy from gossip.system.tasks import Tasks

__all__ = ["Failure", "Links"]

INTERVAL = 30.0
"""Seconds between two probes of one datacenter at least."""
LOOK_INTERVAL = 5.0
"""Seconds between looks for datacenters that are new, or due."""
TIMEOUT = 10.0
"""Seconds for a probe, as for a user's request."""
MAX_PROBED = 64
"""Datacenters that are probed within one `INTERVAL`."""


class Failure(NamedTuple):
    """The probes of one datacenter that have failed in a row.

    Attributes:
        port: that of the datacenter's first server.
        error: why the last probe got no answer.
        since: the monotonic time at which the first one failed.
        lasted: the seconds from then until the last one failed.
        probes: their number.
        was_suspected: the WAN pool had no answer from any server there either, when the last began.
    """

    port: int
    error: str
    since: float
    lasted: float
    probes: int
    was_suspected: bool


class Links:
    """The links from one server to the other datacenters.

    Attributes:
        failures: by datacenter, if its last probe has failed.
        answering: the datacenters whose last probe was answered.
        listeners: called after a probe that has failed, or that has ended a failure.
    """

    def __init__(self, forwarder: Forwarder, tasks: Tasks) -> None:
        self._forwarder = forwarder
        self._tasks = tasks
        self._recent: set[str] = set()
        self.failures: dict[str, Failure] = {}
        self.answering: set[str] = set()
        self.listeners: list[Callable[[], None]] = []

    async def watch(self, wan: WanPool) -> None:
        """Keep probing each other datacenter that has a live server of ours."""
        while True:
            await asyncio.sleep(LOOK_INTERVAL)
            targets = self._targets(wan)
            # A datacenter that was lost must not return with a failure from before.
            self.failures = {name: one for name, one in self.failures.items() if name in targets}
            self.answering.intersection_update(targets)
            for name, server in targets.items():
                if name not in self._recent and len(self._recent) < MAX_PROBED:
                    self._recent.add(name)
                    self._tasks.spawn(self._take_turn(server))

    def _targets(self, wan: WanPool) -> dict[str, Server]:
        """Return a server of each datacenter. Consul's speak another protocol on that port."""
        servers = self._forwarder.servers
        targets: dict[str, Server] = {}
        for name in sorted(wan.datacenters() - {servers.datacenter}):
            if ours := [server for server in servers.of(name) if server.ours]:
                targets[name] = ours[0]
        return targets

    async def _take_turn(self, server: Server) -> None:
        try:
            was_suspected = self._is_suspected(server.dc)
            if error := await self._probe(server.dc):
                self._note_failure(server, error, was_suspected=was_suspected)
            else:
                self._note_answer(server.dc)
            await asyncio.sleep(INTERVAL)
        finally:
            self._recent.discard(server.dc)

    def _is_suspected(self, name: str) -> bool:
        servers = self._forwarder.servers
        state_of = servers.cluster_of(name).state_of
        return all(state_of(server.name) is State.SUSPECT for server in servers.of(name))

    def _note_failure(self, server: Server, error: str, *, was_suspected: bool) -> None:
        now = time.monotonic()
        earlier = self.failures.get(server.dc)
        since = earlier.since if earlier else now
        probes = earlier.probes + 1 if earlier else 1
        self.failures[server.dc] = Failure(
            server.address[1], error, since, now - since, probes, was_suspected
        )
        self.answering.discard(server.dc)
        self._call_listeners()

    def _note_answer(self, name: str) -> None:
        self.answering.add(name)
        if self.failures.pop(name, None):
            self._call_listeners()

    def _call_listeners(self) -> None:
        for listener in self.listeners:
            listener()

    async def _probe(self, name: str) -> str:
        """Return the error of a request to a datacenter, or "" if a server has answered."""
        # A probe must leave no idle connection. After a cut or a reboot, a user's write on it
        # would end with an unknown outcome, where a new connection gives a certain one.
        forwarder = self._forwarder.separate()
        target = f"/v1/status/leader?dc={quote(name, safe='', errors='surrogateescape')}"
        deadline = asyncio.get_running_loop().time() + TIMEOUT
        try:
            await forwarder.request(name, "GET", target, deadline=deadline, from_client=False)
        except GossipError as error:
            return str(error).removeprefix(UNREACHED).removeprefix(ACROSS)
        finally:
            await forwarder.close()
        return ""
