"""Asks other members what a `Roster` cannot learn from this member's own state.

The state received in a join includes the suspects, but does not show which of them were forced to
leave. The *roll call* therefore asks other members, the *witnesses*, for their record of each
suspect. If the witnesses do not answer, or the roll call times out, their last answer applies.
Without one, the suspect counts: the member that sent the state has vouched for it, and no member
has contradicted that. A suspect whose node ID is alive under another name was renamed, and is not
vouched for. If there are no unlisted suspects, the roll call asks about none.

Right after a join, it also waits for the members that had failed before, which are fetched then.
`Roster.lacks_failures` tells if they have not come.
"""

import asyncio
from contextlib import suppress
from math import inf
from typing import NamedTuple
lazy from collections.abc import Iterator

from gossip.delivery.early_leavers import AWAY
from gossip.errors import LimitError
from gossip.events import MemberStatus
from gossip.roster.look_up import look_up
from gossip.roster.roster import Roster, remaining_suspects
from gossip.serf.tags import is_worker
from gossip.swim.addresses.claims import ID_TAG
lazy from gossip.events import Member
lazy from gossip.roster.awaited_elsewhere import AwaitedElsewhere
lazy from gossip.roster.pool import Pool
lazy from gossip.wire.serf import MemberInfo

__all__ = ["SuspectRollCall"]

FIRST_WITNESSES = 8
"""How many witnesses are asked first. The others are asked only if none of these knows the suspect."""
MAX_QUESTIONS = 16
"""Limit on the suspects that are looked up concurrently."""
QUESTION_TIME = 1.0
"""Seconds to wait for a witness to answer."""
ROLL_CALL_TIME = 2.0
"""The longest time, in seconds, by which a roll call delays a request."""
ANSWER_LIFETIME = 1.0
"""Seconds for which an answer is reused, so that concurrent requests share their questions."""


class _Answer(NamedTuple):
    """Whether a suspect counts, and the loop's time at which the witnesses said so."""

    counts: bool
    at: float


_UNASKED = _Answer(counts=True, at=-inf)


class SuspectRollCall:
    """Asks the witnesses of one pool which unlisted suspects still count, and whom they await."""

    def __init__(self, cluster: Pool, elsewhere: AwaitedElsewhere | None = None) -> None:
        self._cluster = cluster
        self._elsewhere = elsewhere
        self._answers: dict[str, _Answer] = {}
        self._turn = asyncio.Lock()

    async def take(self, *, for_keys: bool = False) -> Roster:
        """Return the members as of now. Call this after any wait for the agent's join.

        A worker that only other members await counts only `for_keys`, which could lock it out.

        Raises:
            GossipError: the cluster is closed.
        """
        deadline = asyncio.get_running_loop().time() + ROLL_CALL_TIME
        await self._cluster.internals.wait_for_failures(ROLL_CALL_TIME)
        with suppress(TimeoutError):
            async with asyncio.timeout_at(deadline):
                await self._cluster.internals.former_workers.wait_for_ports()
        elsewhere = self._elsewhere
        if elsewhere and elsewhere.is_due():
            with suppress(TimeoutError):
                async with asyncio.timeout_at(deadline):
                    await elsewhere.renew()
        if self._suspects():
            with suppress(TimeoutError):
                async with asyncio.timeout_at(deadline), self._turn:
                    await self._renew_answers()
        vouched = (one for one in self._suspects() if self._answer(one.name).counts)
        peers = elsewhere.peers() if elsewhere else []
        told = [one for one in peers if for_keys or not is_worker(one.meta)]
        return Roster(self._cluster, vouched, told)

    def _suspects(self) -> list[Member]:
        """Return the unlisted suspects, except those that have left or were renamed since."""
        internals = self._cluster.internals
        return [
            one
            for one in remaining_suspects(self._cluster)
            if not internals.member_index.has_live_node_id(one.tags.get(ID_TAG))
        ]

    def _answer(self, name: str) -> _Answer:
        return self._answers.get(name, _UNASKED)

    async def _renew_answers(self) -> None:
        """Renew the expired answers, oldest first, so that a roll call resumes one that timed out."""
        self._answers = {one.name: self._answer(one.name) for one in self._suspects()}
        expired_at = asyncio.get_running_loop().time() - ANSWER_LIFETIME
        expired = [name for name, answer in self._answers.items() if answer.at < expired_at]
        waiting = iter(sorted(expired, key=lambda name: self._answers[name].at))
        await asyncio.gather(*(self._ask_about(waiting) for _ in expired[:MAX_QUESTIONS]))

    async def _ask_about(self, names: Iterator[str]) -> None:
        for name in names:
            counts = await self._is_vouched_for(name)
            if counts is None:
                counts = self._answer(name).counts
            self._answers[name] = _Answer(counts, asyncio.get_running_loop().time())

    async def _is_vouched_for(self, name: str) -> bool | None:
        """Return the witnesses' answer, or None if those that may know the suspect are silent."""
        cluster = self._cluster
        alive = (one.name for one in cluster.members() if one.status is MemberStatus.ALIVE)
        witnesses = [one for one in alive if one != cluster.config.name]
        if not witnesses:
            return False
        try:
            records = await self._records(name, witnesses[:FIRST_WITNESSES])
            if len(witnesses) > FIRST_WITNESSES and not any(records.values()):
                records |= await self._records(name, [])  # they may all be newcomers too
        except LimitError:  # too many queries are open
            return None
        if known := [record for record in records.values() if record]:
            return any(map(_is_present, known))
        return False if records.keys() >= set(witnesses) else None

    async def _records(self, name: str, witnesses: list[str]) -> dict[str, MemberInfo | None]:
        return await look_up(
            self._cluster, name, by=witnesses, until=_is_present, within=QUESTION_TIME
        )


def _is_present(record: MemberInfo) -> bool:
    """Whether a witness's record shows a member that is not away.

    This includes a failed member, because an agent that lists it reports it as down.
    """
    return record.status not in AWAY
