"""Announces this agent's planned absence in its pools. `agent.pools.absences` describes the tags.

After a reboot, the time that is left of a hold is read from this machine's clock.

Each update of a tag runs the ``member-update`` handlers of all agents. By default, the announcement
delays a stop by 1 s, or by 2.5 s on a server with WAN peers.
"""

import asyncio
import logging
import os
import time
from functools import partial
from math import ceil, inf
lazy from collections.abc import Callable, Sequence
lazy from pathlib import Path

from agent.durations import format_duration
from agent.logs.lines import Value
from agent.model.tag_room import fitted
from agent.pools.absences import BACK_TAG, HOLD_INTERVAL, HOLD_TAG
from gossip.errors import ConfigError, GossipError
from gossip.events import MemberStatus
from gossip.system.files import remove_private, write_private
from gossip.system.paths import ABSENT, exists
from gossip.system.unreadable import warn_unreadable
lazy from gossip.aio import Cluster
lazy from gossip.system.tasks import Tasks

__all__ = ["MAX_HOLD", "OwnAbsence"]

log = logging.getLogger(__name__)

MAX_HOLD = 23 * 3600.0
"""Seconds. The pool forgets a member a day after it left, and could then no longer report it."""
SPREAD_ROUNDS = 5
"""Gossip rounds between the tag and the stop. A member that hears of the leave first ignores the tag."""
MAX_SPREAD = 3.0
"""Seconds that those rounds may delay the stop."""
FIRST_UPDATE = 1.1
"""Seconds until a hold is announced again, with a second less.

Gossip now and then skips a member, and the machine may be off before a state exchange repairs that.
"""


class OwnAbsence:
    """This agent's promise to return, and its hold on notifications.

    Args:
        clusters: its member of each pool, the one with the longest tags first.
        path: the file that keeps a hold across restarts, if any.
        tasks: runs the countdown of a hold.
        in_maintenance: whether the node is in maintenance mode. A hold does not outlast that.

    Attributes:
        tags: the tags that are announced now.
        is_stopping: `promise_return` was called, so the agent will stop in a moment.
        on_hold: called when a hold has begun, or was changed or cancelled.
    """

    def __init__(
        self,
        clusters: Sequence[Cluster],
        path: Path | None,
        tasks: Tasks,
        in_maintenance: Callable[[], bool],
    ) -> None:
        self.tags: dict[str, str] = {}
        self.is_stopping = False
        self.on_hold: Callable[[], None] = lambda: None
        self._clusters = clusters
        self._path = path
        self._tasks = tasks
        self._in_maintenance = in_maintenance
        self._countdown: asyncio.Task[None] | None = None
        self._changing = asyncio.Lock()
        self._hold_ends_at = inf

    @property
    def is_holding(self) -> bool:
        """Whether notifications are held back now."""
        return HOLD_TAG in self.tags

    def hold_left(self) -> float:
        """Return the seconds until the hold runs out: 0 once it has, and infinite without a hold."""
        return max(self._hold_ends_at - time.monotonic(), 0.0)

    def maintenance_overdue(self) -> float:
        """Return the seconds by which the node's maintenance has outlasted its hold, or 0."""
        return max(time.monotonic() - self._hold_ends_at, 0.0) if self._in_maintenance() else 0.0

    async def promise_return(self, seconds: float) -> None:
        """Tell the pools to expect this agent back within `seconds`, and let the news spread."""
        self.is_stopping = True
        try:
            await self._publish(BACK_TAG, f"{ceil(seconds)}.{os.urandom(4).hex()}")
        except ConfigError as error:
            log.warning("cannot announce that this agent is expected back error=%s", Value(error))
            return
        log.info("expected back within=%s", format_duration(seconds))
        shared = [one for one in self._clusters if one.count(MemberStatus.ALIVE) > 1]
        interval = max((one.config.gossip_interval for one in shared), default=0.0)
        await asyncio.sleep(min(SPREAD_ROUNDS * interval, MAX_SPREAD))

    async def hold(self, seconds: float) -> None:
        """Hold back notifications about this agent for `seconds` from now. 0 ends a hold.

        Raises:
            GossipError: the tags have no room, or the change could not be saved.
        """
        async with self._changing:
            await self._begin(seconds)
            try:
                await asyncio.to_thread(self._save, seconds)
            except OSError as error:
                raise GossipError(f"the hold on notifications was not saved: {error}") from error

    async def resume(self) -> None:
        """Continue the hold of the previous start, if time is left."""
        if self._path is None or not self._in_maintenance():
            return
        try:
            end, length = map(int, (await asyncio.to_thread(self._path.read_bytes)).split())
            # A clock that is not set yet after a reboot must not make it last for years.
            await self._begin(min(end - time.time(), length))
        except ABSENT:
            return
        except OSError as error:
            warn_unreadable("the hold on notifications", self._path, error)
        except (ValueError, ConfigError) as error:
            log.warning("cannot resume the hold on notifications error=%s", Value(error))

    def _save(self, seconds: float) -> None:
        if self._path and seconds:
            write_private(self._path, b"%d %d\n" % (ceil(time.time() + seconds), ceil(seconds)))
        elif self._path and exists(self._path):
            remove_private(self._path)

    async def _begin(self, seconds: float) -> None:
        await self._publish_hold(seconds)
        self._hold_ends_at = time.monotonic() + seconds if seconds else inf
        self.on_hold()
        if self._countdown is not None:
            self._countdown.cancel()
        if seconds > 0:
            self._countdown = self._tasks.keep(
                "the maintenance window", partial(self._count_down, time.monotonic() + seconds)
            )

    async def _count_down(self, end: float) -> None:
        left = end - time.monotonic()
        first_intervals = iter((FIRST_UPDATE, HOLD_INTERVAL - FIRST_UPDATE))
        while HOLD_TAG in self.tags:
            await asyncio.sleep(min(left, next(first_intervals, HOLD_INTERVAL)))
            left = end - time.monotonic() if self._in_maintenance() else 0.0
            await self._publish_hold(left)

    async def _publish_hold(self, left: float) -> None:
        value = f"{ceil(left)}.{int(time.time() + left)}" if left > 0 else ""
        await self._publish(HOLD_TAG, value)

    async def _publish(self, tag: str, value: str) -> None:
        """Set one tag in all pools, or remove it if `value` is empty."""
        if value == self.tags.get(tag, ""):
            return
        change = {tag: value} if value else {}
        for cluster in self._clusters:
            tags = dict(cluster.local_member().tags)
            tags.pop(tag, None)
            await cluster.set_tags(fitted(tags | change))
        self.tags.pop(tag, None)
        self.tags |= change
