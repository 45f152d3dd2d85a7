"""Agreement: whether the members of a pool consider the same members alive.

Route, command, overview and metric all read the last `Comparison`. Its query is internal, so no
query handler runs. A tag filter excludes genuine agents, which would log an unknown internal query.

Suspects count as alive. Failed and left members are not compared, because Serf and Consul do not
report them to a member that joins later.

All callers share one query. It is sent no sooner than ten gossip intervals after the newest change,
and its result is dropped when this agent's own view changes. An idle agent asks nothing. While a
stream carries the overview, it asks every minute, after its view changes, and every 10 s during a
difference. Without a stream, it follows up on a difference every minute until that ends.
"""

import asyncio
import logging
import random
import time
from math import inf
from typing import Any, NamedTuple
lazy from collections.abc import Callable

from agent.overload import OverloadError
from agent.pools.phrases import members_that, some_names
from agent.version import REVISION
from gossip.errors import GossipError
from gossip.events import MemberStatus, QueryAnswer
from gossip.serf.queries.views import ANSWER, COUNTED, MARK, VIEW_QUERY, ticket
from gossip.swim.evidence import State
from gossip.system.tasks import shield
lazy from gossip.aio import Cluster
lazy from gossip.system.tasks import Tasks

__all__ = ["Agreement", "Comparison"]

log = logging.getLogger(__name__)

MAX_ASKED = 100
"""Members per comparison. A larger pool is sampled."""
MIN_INTERVAL = 10.0
"""Seconds between two queries at least."""
REPEAT_INTERVAL = 60.0
"""Seconds until a comparison is repeated, if it is being watched or found a difference."""
MAX_AGE = 150.0
"""Seconds after which a difference is no longer shown."""
MAX_AGE_AGREED = 80.0
"""The same for a comparison without a difference. A watcher has its successor by then."""
SETTLE_ROUNDS = 10
"""Gossip rounds that our newest change gets to reach the others before they are asked."""
MAX_TIMEOUT = 10.0
"""Seconds to wait for answers at most."""


class Comparison(NamedTuple):
    """The result of one query, by member name.

    Attributes:
        digest: our own view when the query was sent.
        asked_at: the loop's time then.
        number: that of the journal's newest change then.
        agree: includes this agent.
        differ: how many members of each status those members see.
        unable: alive members that run other software, and were not asked.
    """

    digest: bytes
    asked_at: float
    number: int
    agree: list[str]
    differ: dict[str, dict[str, int]]
    silent: list[str]
    unable: list[str]

    def render(self, shows: Callable[[str], bool] | None) -> dict[str, Any]:
        """Return the JSON. If `shows` hides members, the counts of other views are omitted."""
        agree, differ, silent, unable = (
            sorted(filter(shows, names))
            for names in (self.agree, self.differ, self.silent, self.unable)
        )
        asked = len(agree) + len(differ) + len(silent)
        text = f"{len(agree)} of {asked} agree."
        if differ:
            seen = [n if shows else f"{n} ({self.differ[n]['alive']} alive)" for n in differ]
            text += f" The view differs at {some_names(seen)}."
        if silent:
            text += f" No answer from {some_names(silent)}."
        if unable:
            text += f" {members_that(len(unable), 'runs', 'run')} other software"
            text += " and cannot be asked."
        return {
            "Asked": asked,
            "Agree": len(agree),
            "Differ": [{"Name": n, "Counts": {} if shows else self.differ[n]} for n in differ],
            "Silent": silent,
            "Text": text,
        }


class Agreement:
    """Compares views on demand. All callers share one query, which runs in `tasks`."""

    def __init__(self, cluster: Cluster, tasks: Tasks) -> None:
        self._cluster = cluster
        self._tasks = tasks
        self._last: Comparison | None = None
        self._asked_at = -inf
        self._asking: asyncio.Task[None] | None = None

    @property
    def current(self) -> Comparison | None:
        """The last comparison, unless it is too old or our own view has changed since."""
        return self._recent(MAX_AGE if self._last and self._last.differ else MAX_AGE_AGREED)

    @property
    def differing(self) -> int:
        """The number of members whose view differs in `current`."""
        return len(current.differ) if (current := self.current) else 0

    async def compare(self) -> Comparison:
        """Return a fresh comparison. Raise `OverloadError` if no query can be sent."""
        if self._recent(MIN_INTERVAL) is None:
            await shield(self._start())
        if self._last is None:
            raise OverloadError("the members cannot be asked at the moment")
        return self._last

    def refresh(self) -> None:
        """Start a comparison in the background if one is due for a watcher."""
        if self._recent(MIN_INTERVAL if self.differing else REPEAT_INTERVAL) is None:
            self._start()

    def _recent(self, seconds: float) -> Comparison | None:
        last = self._last
        if (
            not last
            or _now() - last.asked_at >= seconds
            or last.digest != self._cluster.view_digest()
        ):
            return None
        # A member that failed and returned restores our digest, but perhaps not that of the others.
        changes = self._cluster.changes(last.number)
        return None if any(one.after in {State.FAILED, State.LEFT} for one in changes) else last

    def _start(self) -> asyncio.Task[None]:
        if self._asking is None or self._asking.done():
            self._asking = self._tasks.spawn(self._run())
        return self._asking

    async def _run(self) -> None:
        await asyncio.sleep(max(self._asked_at + MIN_INTERVAL - _now(), 0))
        cluster = self._cluster
        for newest in cluster.changes(cluster.changes_version - 1):
            settled_at = newest.at + SETTLE_ROUNDS * cluster.config.gossip_interval
            await asyncio.sleep(max(settled_at - time.monotonic(), 0))
        try:
            self._last = await self._ask()
        except GossipError as error:
            self._last = None
            log.debug("cannot compare views: %s", error)
        if self.differing:
            self._tasks.spawn(self._repeat(self._last))

    async def _repeat(self, last: Comparison | None) -> None:
        """Follow up on a difference, so that the metric stays true without a watcher."""
        await asyncio.sleep(REPEAT_INTERVAL)
        if self._last is last:
            self._start()

    async def _ask(self) -> Comparison:
        cluster, own = self._cluster, self._cluster.config.name
        result = Comparison(
            self._cluster.view_digest(), _now(), cluster.changes_version, [own], {}, [], []
        )
        able: list[str] = []
        for member in cluster.members():
            if member.status is MemberStatus.ALIVE and member.name != own:
                is_ours = REVISION in member.tags.get("build", "")
                (able if is_ours else result.unable).append(member.name)
        if not able:
            return result
        salt = random.randbytes(8)
        result.silent.extend(sorted(able, key=lambda name: ticket(salt, name))[: MAX_ASKED - 1])
        self._asked_at = result.asked_at
        async with cluster.query(
            VIEW_QUERY,
            MARK + salt + ticket(salt, result.silent[-1]),
            tags={"build": REVISION},
            timeout=min(cluster.query_timeout(), MAX_TIMEOUT),
        ) as replies:
            async for reply in replies:
                if isinstance(reply, QueryAnswer):
                    self._count(result, reply)
                if not result.silent:
                    break
        return result

    def _count(self, result: Comparison, answer: QueryAnswer) -> None:
        if answer.node not in result.silent or len(answer.payload) < ANSWER.size:
            return
        result.silent.remove(answer.node)
        _, digest, *counts = ANSWER.unpack_from(answer.payload)
        if digest in {
            result.digest,
            self._cluster.view_digest(),
        }:  # news may have overtaken the query
            result.agree.append(answer.node)
        else:
            words = (status.name.lower() for status in COUNTED)
            result.differ[answer.node] = dict(zip(words, counts, strict=True))


def _now() -> float:
    return asyncio.get_running_loop().time()
