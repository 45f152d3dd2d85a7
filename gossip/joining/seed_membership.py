"""Joins a member's pool at its start, and leaves it at its close.

This serves the argument `seeds` of a cluster. `gossip.joining.workers` extends it for worker processes.
"""

import asyncio
import logging
lazy from collections.abc import Awaitable, Callable, Sequence

from gossip.errors import GossipError, JoinError
from gossip.events import MemberStatus
from gossip.joining.addresses import Addresses, checked_addresses
from gossip.system.discovery.forms import check_seed, shown_seed
from gossip.system.log_values import Value
from gossip.system.tasks import Tasks
lazy from gossip.joining.retry import Joiner
lazy from gossip.system.machine import Machine
lazy from gossip.view.insight import PoolInsight

__all__ = ["PATIENCE", "START_TIMEOUT", "SeedMembership", "checked_seeds"]

logger = logging.getLogger(__name__)

START_TIMEOUT = 10.0
"""Seconds that a start waits for silent addresses, while it has found nobody."""
PATIENCE = 1.0
"""Seconds that a start waits for further answers once it has company, and retries a refusal."""
SLOW_START = 2.0
"""Seconds after which a start says what it waits for. Celery kills a new worker after 4 s."""


def checked_seeds(given: Addresses) -> tuple[str, ...]:
    """Return the seeds that are not blank. Raise `TypeError` or `ConfigError` for a wrong one."""
    # An unset variable that is split at commas gives one empty text.
    seeds = tuple(seed.strip() for seed in checked_addresses("seeds", given) if seed.strip())
    for seed in seeds:
        check_seed(seed)
    return seeds


class SeedMembership:
    """Joins and leaves for one member. Make it before the start, then `join`, `leave` and `close`."""

    _KIND = "member"
    _SLOW_START_ADVICE = ""

    def __init__(
        self,
        seeds: Sequence[str],
        view: PoolInsight,
        joiner: Joiner,
        timeout: float = START_TIMEOUT,
    ) -> None:
        self.seeds = seeds
        self._view = view
        self._joiner = joiner
        self._timeout = timeout
        self._tasks = Tasks(logger)

    async def join(self, machine: Machine) -> None:
        """Join the pool. The addresses that do not answer are logged, and tried later."""
        joins = self._begin_joins()
        await self._wait_for_company(joins, machine.clock)
        if any(task.cancelled() for task in joins):
            raise GossipError("the cluster was closed while it started")
        level = logging.WARNING if self._is_alone else logging.INFO
        for task, address in joins.items():
            if problem := task.result() if task.done() else "no answer yet":
                text = "%s starts without this address, and keeps trying address=%s error=%s"
                logger.log(level, text, self._KIND, Value(address), Value(problem))

    async def leave(self, leave: Callable[[], Awaitable[None]]) -> None:
        """Give up the joins of the start, and leave. A seed whose answer is cut off sees a failure."""
        await self._tasks.cancel()
        await self._joiner.isolation.wait_for_first_answer(PATIENCE)
        await leave()

    async def close(self) -> None:
        """End all tasks."""
        await self._tasks.cancel()

    @property
    def _is_alone(self) -> bool:
        return self._view.count(MemberStatus.ALIVE) <= 1

    def _begin_joins(self) -> dict[asyncio.Task[str], str]:
        """Return a task for each join of the start, with its address for the log."""
        if self.seeds:
            self._joiner.keep(self.seeds)
        return {
            self._tasks.spawn(self._try_join(seed, at_start=True)): shown_seed(seed)
            for seed in self.seeds
        }

    async def _wait_for_company(
        self, joins: dict[asyncio.Task[str], str], clock: Callable[[], float]
    ) -> None:
        """Wait until all joins have ended, another member is known, or the timeout expires."""
        deadline = clock() + self._timeout
        waiting = set(joins)
        warned = False
        while waiting and (left := deadline - clock()) > 0:
            # A server may kill this process before the timeout, and its log must show the reason.
            if self._timeout - left >= SLOW_START and not warned:
                warned = True
                silent = ",".join(address for task, address in joins.items() if task in waiting)
                text = "%s has found nobody yet and still waits%s timeout=%gs address=%s"
                advice = self._SLOW_START_ADVICE
                logger.warning(text, self._KIND, advice, self._timeout, Value(silent))
            _, waiting = await asyncio.wait(waiting, timeout=min(left, PATIENCE))
            if not self._is_alone:
                break

    async def _try_join(self, address: str, *, at_start: bool) -> str:
        """Return why an address was not joined, or "" if it was."""
        try:
            await self._joiner.join([address], at_start=at_start, configured=True)
        except JoinError as error:  # a line for each port; the first is the likeliest to be used
            return str(error).splitlines()[:2][-1].lstrip("\t* ")
        except GossipError as error:
            return str(error)
        return ""
