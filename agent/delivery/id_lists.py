"""Spares a fire with a new ID the question to the witnesses, by keeping a list of the IDs in their logs.

An agent lacks the events from before its join or restart. That set does not grow, so a witness needs
to list it only once. Here N has joined A and B, and only A has the ID X:

    N gets a fire with    N asks    and then
    the new ID P          A and B   fires P, and fetches both lists in the background
    the new ID Q          nobody    fires Q, even if A has died meanwhile
    X                     A and B   compares the request with A's event

A list only says when to ask. It has short hashes, and its witness may have dropped an ID since.
A witness without a list is asked at each fire: it runs release 0.9.9, or its log exceeds `MAX_IDS`.

The lists are discarded when the agent skips or misses further events, as when its pool merges with
another. A witness may itself still lack some of those events, so each list is fetched a second time
after `SPREAD_TIME`. An agent that gets no fire with an ID fetches nothing.

A witness keeps its *place* until it fails or leaves. In a pool with more agents than `PLACES`, the
witnesses are only a sample. After an outage, each replacement may be dead too, so no fire waits for
the first answer of a replacement while another witness has answered.
"""

import asyncio
from random import Random
from zlib import crc32
lazy from collections.abc import Iterable

from gossip.consul_events import EVENT_PREFIX, id_of
from gossip.events import MemberStatus
from gossip.swim.addresses.claims import ID_TAG
from gossip.wire.report import Question
lazy from agent.delivery.witnesses import Witnesses
lazy from gossip.aio import Cluster
lazy from gossip.events import UserEvent
lazy from gossip.system.tasks import Tasks
lazy from gossip.wire.report import InLog

__all__ = ["IdLists", "list_ids"]

PLACES = 8
"""Witnesses whose lists are kept. If none of them answers, as many others are tried."""
MAX_IDS = 1 << 16
"""Most IDs in a list. A full log of the default size has fewer."""
HASH_SIZE = 4
FETCH_TIME = 2.5
"""Seconds for a list, which may be large. A witness that takes longer is silent, so this must be below
`gossip.calls.reports.TIMEOUT`."""
SPREAD_TIME = 60.0
"""Seconds in which a witness catches up on the pool's events. That is two push/pulls in a LAN."""


def list_ids(events: Iterable[UserEvent]) -> bytes | None:
    """Return the joined hashes of the events' names and IDs, or None if they exceed `MAX_IDS`."""
    hashes = bytearray()
    for event in events:
        if ident := id_of(event):
            if len(hashes) >= MAX_IDS * HASH_SIZE:
                return None
            hashes += _hash(event.name, ident)
    return bytes(hashes)


def _hash(gossiped_name: str, ident: bytes) -> bytes:
    return crc32(gossiped_name.encode(errors="surrogateescape") + ident).to_bytes(HASH_SIZE)


class _Place:
    """What this agent knows of one witness.

    Attributes:
        is_awaited: a fire may wait for it. False for a replacement, until its first fetch has ended.
        was_asked: a question to it has ended, with or without an answer.
        has_answered: it has answered a question.
        hashes: its list, or None.
        fetching: the task that fetches its list.
    """

    def __init__(self, *, is_awaited: bool) -> None:
        self.is_awaited = is_awaited
        self.was_asked = False
        self.has_answered = False
        self.hashes: bytes | None = None
        self.fetching: asyncio.Task[None] | None = None


class IdLists:
    """Chooses one agent's witnesses, keeps their lists, and asks those that may have an ID."""

    def __init__(self, cluster: Cluster, witnesses: Witnesses, tasks: Tasks) -> None:
        self._cluster = cluster
        self._witnesses = witnesses
        self._tasks = tasks
        self._places: dict[str, _Place] = {}
        self._gaps_version = (0, 0)  # `Internals.event_gaps_version` when the places were empty
        self._agents: list[str] = []
        self._agents_version = -1  # `Cluster.members_version` for `_agents`

    async def find(self, name: str, ident: str) -> list[InLog]:
        """Return the events that the witnesses have logged under a name and ID."""
        self._free_places()
        self._fill_places()
        places = dict(self._places)
        wanted = _hash(EVENT_PREFIX + name, ident.encode())
        # A match across two neighbouring hashes is rare, and costs only a question.
        is_listed = any(wanted in place.hashes for place in places.values() if place.hashes)
        asked = [
            witness
            for witness, place in places.items()
            if is_listed or (place.hashes is None and place.is_awaited)
        ]
        reports = await self._witnesses.ask(asked, Question(name, ident, wants_log=True))
        for witness in asked:
            places[witness].was_asked = True
            places[witness].has_answered |= witness in reports
        self._fetch_missing_lists(name)
        return [one.in_log for one in reports.values() if one.in_log and one.in_log.ltime]

    def _free_places(self) -> None:
        """Dismiss the witnesses that are gone, or all of them if their lists may be outdated."""
        version = self._cluster.internals.event_gaps_version
        is_outdated = version != self._gaps_version
        self._gaps_version = version
        for witness, place in list(self._places.items()):
            if is_outdated or not self._is_useful(witness, place):
                del self._places[witness]
                if place.fetching:
                    place.fetching.cancel()

    def _is_useful(self, witness: str, place: _Place) -> bool:
        member = self._cluster.member(witness)
        if member is None or member.status is not MemberStatus.ALIVE:
            return False
        return place.hashes is not None or not self._cluster.internals.suspects(witness)

    def _fill_places(self) -> None:
        places = self._places.values()
        has_answer = any(place.has_answered for place in places)
        has_asked_in_vain = places and not has_answer and all(place.was_asked for place in places)
        wanted = 2 * PLACES if has_asked_in_vain else PLACES
        if len(places) >= wanted:
            return
        agents = self._other_agents()
        is_awaited = not has_answer or len(agents) <= PLACES
        for agent in agents:
            if agent not in self._places and not self._witnesses.is_slow(agent):
                self._places[agent] = _Place(is_awaited=is_awaited)
                if len(places) >= wanted:
                    return

    def _other_agents(self) -> list[str]:
        """Return the other live agents of our kind, in an order that differs from agent to agent.

        Library members, which have no node ID, do not report their logs.
        """
        cluster = self._cluster
        if self._agents_version != cluster.members_version:
            self._agents_version = cluster.members_version
            with_id = {one.name for one in cluster.members() if ID_TAG in one.tags}
            with_id.discard(cluster.config.name)
            self._agents = sorted(with_id.intersection(cluster.internals.member_index.capable()))
            Random(cluster.config.name.encode(errors="surrogateescape")).shuffle(self._agents)
        return self._agents

    def _fetch_missing_lists(self, event_name: str) -> None:
        for witness, place in self._places.items():
            is_fetching = place.fetching is not None and not place.fetching.done()
            if place.hashes is None and not is_fetching:
                question = Question(event_name, wants_ids=True)
                place.fetching = self._tasks.spawn(self._fetch_twice(witness, place, question))

    async def _fetch_twice(self, witness: str, place: _Place, question: Question) -> None:
        if await self._fetch(witness, place, question):
            await asyncio.sleep(SPREAD_TIME)
            await self._fetch(witness, place, question)

    async def _fetch(self, witness: str, place: _Place, question: Question) -> bool:
        """Store a witness's list if it sends one. Return whether it has answered."""
        report = (await self._witnesses.ask([witness], question, FETCH_TIME)).get(witness)
        place.is_awaited = place.was_asked = True
        if report is None:
            return False
        place.has_answered = True
        if report.ids is not None and len(report.ids) <= MAX_IDS * HASH_SIZE:
            place.hashes = report.ids
        return True
