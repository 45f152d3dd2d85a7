"""Tells a new agent whom the other members await after their restart, as after a power cut.

Only their disks remember a machine that is still off, and no push/pull carries it. So the roll call
of a new agent asks a few members, the *witnesses*, with `AWAITED_CALL`.

A witness tells only what its own disk says, and its answer counts only while it is alive. So a name
is never passed on, and cannot outlast the agents that remember it. A witness's list only shrinks:
once it is empty, that witness is not asked again. Serf and Consul tell nothing.
"""

import asyncio
from contextlib import suppress
from itertools import islice

from gossip.errors import AskUnsupportedError, GossipError, NoHandlerError, WireError
from gossip.events import MemberStatus
from gossip.serf.status.awaited import RETURN_TIMEOUT
from gossip.swim.members import NodeInfo
from gossip.wire.failures import Failure, FailureAnswer
from gossip.wire.limits import LIST_MAX
from gossip.wire.serf import decode_serf
lazy from gossip.events import QueryReceived
lazy from gossip.roster.pool import Pool
lazy from gossip.system.tasks import Tasks

__all__ = ["AWAITED_CALL", "AwaitedElsewhere"]

AWAITED_CALL = "_serf_awaited"
MAX_WITNESSES = 8
"""Some may be newcomers too."""
MAX_TOLD = LIST_MAX
"""Most peers in one answer."""
ANSWER_TIME = 0.5
"""Seconds to wait for half of the witnesses."""
LAG = 0.05
"""Seconds to wait for the others then. A hung machine must hardly delay an event."""
NEW_FOR = RETURN_TIMEOUT + 15.0
"""Seconds, beyond any grace, for which an agent asks. Those that started before it wait no longer."""
SPREAD_TIME = 60.0
"""Seconds for which a witness still names a peer that it has presumed failed. Only a push/pull tells
the new agent of that failure, and until then the peer must not drop out of its count."""
_IP_SIZES = (4, 16)


class AwaitedElsewhere:
    """Both sides of `AWAITED_CALL` in one pool."""

    def __init__(self, cluster: Pool, tasks: Tasks) -> None:
        self._cluster = cluster
        self._tasks = tasks
        self._calls: dict[str, asyncio.Task[None]] = {}
        self._told: dict[str, list[NodeInfo]] = {}  # by witness

    def peers(self) -> list[NodeInfo]:
        """Return whom the witnesses awaited at the last `renew`, unless forced to leave since."""
        told = {one.name: one for name in self._informants() for one in self._told[name]}
        return [one for name, one in told.items() if not self._cluster.leave_announced(name)]

    def is_due(self) -> bool:
        """Whether `renew` has anybody to ask."""
        return bool(self._witnesses())

    async def renew(self) -> None:
        """Ask the witnesses. The last answer of a silent one applies, and a late one counts next time."""
        witnesses = self._witnesses()
        for name in witnesses:
            if name not in self._calls:
                self._calls[name] = self._tasks.spawn(self._ask(name))
        calls = {self._calls[name] for name in witnesses}
        may_be_late = len({*witnesses, *self._told}) // 2
        with suppress(TimeoutError):
            async with asyncio.timeout(ANSWER_TIME):
                while len(calls) > may_be_late:
                    _, calls = await asyncio.wait(calls, return_when=asyncio.FIRST_COMPLETED)
        if calls:
            await asyncio.wait(calls, timeout=LAG)

    async def answer(self, _call: QueryReceived) -> bytes:
        """Tell a new agent whom this one awaits."""
        peers = self._cluster.internals.unheard_peers(presumed_within=SPREAD_TIME)[:MAX_TOLD]
        rows = [
            Failure(one.name, 0, 0, addr=one.addr, port=one.port, meta=one.meta, vsn=one.vsn)
            for one in peers
        ]
        return FailureAnswer(rows).encode()

    def _age(self) -> float:
        """Return the seconds since this agent's start, less the grace by which all waits are longer."""
        return self._cluster.internals.reports.uptime - self._cluster.config.silence_grace

    def _informants(self) -> list[str]:
        """Return the live witnesses whose last answer named somebody."""
        if self._age() >= NEW_FOR + SPREAD_TIME:
            return []  # or a runner that begins its wait anew with each job would count for ever
        members = (self._cluster.member(name) for name, peers in self._told.items() if peers)
        return [one.name for one in members if one and one.status is MemberStatus.ALIVE]

    def _witnesses(self) -> list[str]:
        cluster = self._cluster
        room = MAX_WITNESSES - len(self._told)
        if room <= 0 or self._age() >= NEW_FOR:
            return self._informants()
        unasked = (
            name
            for name in cluster.internals.member_index.capable()
            if name != cluster.config.name
            and name not in self._told
            and not cluster.internals.is_worker(name)
        )
        return [*self._informants(), *islice(unasked, room)]

    async def _ask(self, witness: str) -> None:
        try:
            answer = await self._cluster.internals.reports.call(witness, AWAITED_CALL, b"")
            self._told[witness] = _decode(answer)
        except AskUnsupportedError, NoHandlerError, WireError:
            self._told[witness] = []
        except GossipError:
            pass  # it is silent, or this agent stops
        finally:
            del self._calls[witness]


def _decode(payload: bytes) -> list[NodeInfo]:
    answer = decode_serf(payload)
    rows = answer.failures[:MAX_TOLD] if isinstance(answer, FailureAnswer) else []
    return [
        NodeInfo(one.name, one.addr, one.port, one.meta, one.vsn)
        for one in rows
        if len(one.addr) in _IP_SIZES
    ]
