"""The read barrier: reads the head from a quorum and waits until the replica has it.

Requests that arrive during one barrier share the next. An idle server runs one per second, which
also detects outages and silent watches.
"""

import asyncio
import logging
from collections import deque

from agent.clock import now
from agent.logs.lines import Value
from agent.store.engine import NoLeaderError
from agent.store.etcd.client import OUTAGE, EtcdClient, EtcdError
from agent.store.etcd.snapshot import read_head
from agent.store.regroup import Regroup
from gossip.system.waiters import Waiters
lazy from agent.store.etcd.follower import Follower
lazy from agent.store.etcd.replica import Replica

__all__ = ["Barrier"]

log = logging.getLogger(__name__)

HEARTBEAT = 1.0
PROBE_INTERVAL = 0.25
"""Seconds between barriers during an outage."""
MAX_CAUSES = 16
"""Causes of one outage that are not logged again. Each member of etcd can have its own."""
MAX_LOG_PAUSE = 600.0
"""The pause between the logged causes of an outage doubles up to this many seconds."""


class Barrier:
    """Runs the barriers of one server.

    Attributes:
        passed_at: start of the last successful barrier, on `agent.clock`.
        is_down: the last one failed. Requests then fail at once instead of waiting.
    """

    def __init__(self, client: EtcdClient, replica: Replica, follower: Follower) -> None:
        self.passed_at = 0.0
        self.is_down = False
        self._client = client
        self._replica = replica
        self._follower = follower
        self._next = 0
        self._readers: Waiters[int] = Waiters()
        self._demand: Waiters[None] = Waiters()
        self._regroup = Regroup()
        self._waiting = 0  # for the next barrier
        self._causes: deque[str] = deque(maxlen=MAX_CAUSES)  # logged in this outage
        self._logged_at = 0.0
        self._log_pause = 0.0

    async def cross(self) -> None:
        """Wait for a barrier that starts after this call. Raises `NoLeaderError`."""
        if self.is_down:
            raise NoLeaderError
        self._waiting += 1
        self._demand.wake(None)
        self._regroup.arrive()
        await self._readers.wait(self._next)

    async def run(self) -> None:
        """Run barriers until cancelled."""
        clock = asyncio.get_running_loop().time
        try:
            while True:
                if self._next and not self._waiting:
                    await self._demand.wait(
                        None, clock() + (PROBE_INTERVAL if self.is_down else HEARTBEAT)
                    )
                began, known, readers = now(), self._replica.head, self._waiting
                self._waiting, self._next = 0, self._next + 1
                try:
                    head = await read_head(self._client, 0 if self.is_down else OUTAGE)
                    await self._follower.reach(head, known, clock() + OUTAGE)
                except EtcdError as error:
                    self.fail(error)
                    continue
                if self.is_down:
                    log.info("etcd is available again")
                    self._causes.clear()
                self.is_down, self.passed_at = False, began
                self._readers.wake(self._next - 1)
                await self._regroup.pause(readers, now() - began)
        finally:
            self.is_down = True
            self._readers.fail_all(NoLeaderError)

    def fail(self, error: EtcdError) -> None:
        """Begin an outage. Blocking queries end too, so that their clients can try another server."""
        if not self._causes:  # `is_down` is also set while a failed `run` waits for its restart
            self._note_cause(error, PROBE_INTERVAL)
            log.error("etcd is unavailable; serving only stale reads error=%s", Value(error))
            self._client.forget_login()
            self.is_down = True
            self._readers.fail_all(NoLeaderError)
            self._replica.mirror.watch.interrupt(NoLeaderError)
        elif str(error) not in self._causes and now() - self._logged_at >= self._log_pause:
            self._note_cause(error, min(2 * self._log_pause, MAX_LOG_PAUSE))
            log.error("etcd is still unavailable, for another reason error=%s", Value(error))

    def _note_cause(self, error: EtcdError, pause: float) -> None:
        self._causes.append(str(error))
        self._logged_at = now()
        self._log_pause = pause
