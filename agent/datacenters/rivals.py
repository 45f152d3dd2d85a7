"""Finds the events that a late retained event would undo in one datacenter.

A *rival* has the same name and another payload, and selects a member that the late event selects. The
late event must not be fired if a rival is newer. Datacenters share no clock, so ages are compared:

    the east's v2 is 90 s old   the west has v1, 600 s old       v2 is fired there
    the east's v2 is 90 s old   the west has a hotfix, 60 s old  v2 is skipped
    the east's v2 is 90 s old   the west has v1, 5 s old         v2 is fired, if the east had v1 first

In the last row v1 was late too. Services count as overlapping, because only each member knows its own.

The agent's log gives true ages, but reaches back only so far. The members' last runs give lower bounds,
each by one clock. The date of a retained event needs two clocks, so it is used only without those.
"""

from base64 import b64decode
from itertools import islice
from typing import NamedTuple
lazy from collections.abc import Collection, Iterator

from agent.delivery.answers import NOT_JOINED
from agent.delivery.selectors import Selector, SelectorError
from agent.pools.seeds import FOUND_WITHIN
from gossip.calls.reports import NoReport
from gossip.consul_events import EVENT_PREFIX, fired_event
from gossip.errors import GossipError, WireError
from gossip.events import MemberStatus
from gossip.retained.table import checksum_of
from gossip.system.machine import machine_of
from gossip.wire.report import Question, Report
lazy from agent.agent import Agent
lazy from gossip.aio import Cluster
lazy from gossip.consul_events import FiredEvent
lazy from gossip.events import Member, UserEvent
lazy from gossip.wire.report import Run
lazy from gossip.wire.retained import EventSelector, RetainedEvent

__all__ = ["Late", "Seen", "Survey", "UninformedError", "age_of", "has_changed", "survey"]

MAX_SEEN = 256
"""The newest events of a name that a survey looks at in the log."""


class UninformedError(GossipError):
    """The agent cannot tell yet what its datacenter has fired."""


class Late(NamedTuple):
    """The event about which a survey asks. `checksum` is that of its payload."""

    name: str
    id: str
    checksum: int
    selector: EventSelector

    @classmethod
    def of(cls, name: str, ident: str, payload: bytes, selector: EventSelector) -> Late:
        """Describe an event."""
        return cls(name, ident, checksum_of(payload), selector)

    def differs(self, payload: bytes) -> bool:
        """Whether it has another payload than this one."""
        return checksum_of(payload) != self.checksum


class Seen(NamedTuple):
    """An event of the name. A rollout counts as one. `age` is in seconds."""

    id: str
    ltime: int
    age: float
    is_rival: bool = False


class Survey(NamedTuple):
    """What one datacenter knows of an event's name. It travels as JSON, so rename no field.

    Attributes:
        clock: the next Lamport time when the survey began; see `has_changed`.
        is_logged: the agent's log has the ID, so a request with it would be a repeat.
        is_retained: the event is the retained one of its selector.
        reach: None, or the seconds beyond which rivals may be missing, because a member is silent or unknown.
    """

    seen: tuple[Seen, ...] = ()
    clock: int = 0
    is_logged: bool = False
    is_retained: bool = False
    reach: float | None = None

    def find(self, ident: str) -> Seen | None:
        """Return the event with an ID, if this datacenter has had it."""
        return next((one for one in self.seen if one.id == ident), None)

    def older_than(self, ident: str) -> set[str]:
        """Return the IDs that came before an event here."""
        own = self.find(ident)
        return {one.id for one in self.seen if own and (one.ltime, one.id) < (own.ltime, own.id)}

    def newer(self, age: float, older: Collection[str]) -> str:
        """Return the ID of the newest rival that is younger than `age` and not known to be `older`."""
        rivals = (one for one in self.seen if one.is_rival and one.id not in older)
        newest = min(rivals, key=lambda one: one.age, default=None)
        return newest.id if newest and newest.age <= age else ""


async def survey(agent: Agent, late: Late, join_wait: float = 0.0) -> Survey:
    """Ask this agent's log, its retained events and all live members. Raise `UninformedError`."""
    await _require_pool(agent, join_wait)
    cluster = agent.cluster
    clock = cluster.internals.event_time
    members = _selected(cluster.members(), late.selector)
    alive = (one.name for one in members if one.status is MemberStatus.ALIVE)
    reports = await cluster.internals.reports.ask_all(alive, Question(late.name, late.id))
    seen: dict[str, Seen] = {}
    for one in _from_runs(reports.values(), late):
        seen[one.id] = max(one, seen.get(one.id, one), key=lambda one: one.age)
    table = cluster.internals.retained_events.table
    for entry in table.events(late.name):
        if entry.id not in seen:
            is_rival = late.differs(entry.payload) and _overlaps(entry, late, members)
            seen[entry.id] = Seen(entry.id, entry.ltime, _since(entry), is_rival)
    seen = await _with_log(agent, late, members, seen)
    held = table.get((late.name, late.selector))
    reach = min(cluster.internals.reports.uptime, cluster.config.event_retention)
    return Survey(
        tuple(seen.values()),
        clock,
        is_logged=agent.user_events.sender.logged(late.name, late.id) is not None,
        is_retained=held is not None and held.id == late.id,
        reach=reach if NoReport.SILENT in reports.values() or _may_be_found(cluster) else None,
    )


def age_of(agent: Agent, name: str, ident: str) -> float | None:
    """Return the seconds since this datacenter fired an event, if this agent has a record of it."""
    if agent.user_events.sender.logged(name, ident):  # that has an index
        ages = (age for event, age in _logged(agent, name, limit=None) if event.id == ident)
        if (age := max(ages, default=None)) is not None:
            return age
    entries = agent.cluster.internals.retained_events.table.entries()
    return max(
        (_since(one) for one in entries if (one.name, one.id) == (name, ident)), default=None
    )


def has_changed(agent: Agent, name: str, payload: bytes, clock: int) -> bool:
    """Whether the log has an event of a name with another payload, from a Lamport time on."""
    recent = (entry for entry, _ in _entries(agent, name, MAX_SEEN) if entry.ltime >= clock)
    return any(event.payload != payload for event in filter(None, map(_decoded, recent)))


async def _require_pool(agent: Agent, join_wait: float) -> None:
    if not await agent.seeds.joined(join_wait):
        raise UninformedError(NOT_JOINED)
    if not await agent.cluster.internals.retained_events.up_to_date():
        raise UninformedError("the agent has yet to fetch the pool's retained events")


def _may_be_found(cluster: Cluster) -> bool:
    """A server that has lost its disk knows no member at first, until its clients find it again."""
    is_young = cluster.internals.reports.uptime < FOUND_WITHIN
    return cluster.internals.has_new_log and is_young and not cluster.internals.has_joined


def _selected(members: list[Member], selector: EventSelector) -> list[Member]:
    try:
        wanted = Selector(
            selector.member_tag, selector.node, where=selector.where, members=selector.member
        )
    except SelectorError:  # that of another member's retained event; it selects nobody
        return []
    return [one for one in members if wanted.selects(one.name, one.tags)]


def _overlaps(entry: RetainedEvent, late: Late, members: list[Member]) -> bool:
    """An event with the same selector is replaced even if it selects nobody at present."""
    return entry.selector == late.selector or bool(_selected(members, entry.selector))


def _since(entry: RetainedEvent) -> float:
    return max(machine_of().wall() - entry.fired_at, 0.0)


def _from_runs(reports: Collection[Report | NoReport], late: Late) -> Iterator[Seen]:
    for report in reports:
        if isinstance(report, Report):
            for run in filter(None, (report.last, report.asked)):
                ident = run.rollout or run.id
                age = max(report.now - run.at, 0.0)
                yield Seen(ident, run.age, age, ident != late.id and _may_differ(run, late))


def _may_differ(run: Run, late: Late) -> bool:
    """A run may lack its payload, or keep only the start of one that is too long to be retained."""
    try:
        payload = b64decode(run.payload or "")
    except ValueError:
        return True
    return run.payload is None or len(payload) != run.size or late.differs(payload)


async def _with_log(
    agent: Agent, late: Late, members: list[Member], seen: dict[str, Seen]
) -> dict[str, Seen]:
    """Add the log's events. The parts of a selection, and the turns of a rollout, count as one."""
    sender = agent.user_events.sender
    held = agent.cluster.internals.retained_events.table.get((late.name, late.selector))
    logged = list(_logged(agent, late.name, limit=MAX_SEEN))
    first_of = {
        part.event.id: event.id for event, _ in logged for part in sender.logged_parts(event)
    }
    overlaps: dict[str, bool] = {}
    found: dict[str, Seen] = {}
    for event, age in logged:
        if event.node_filter not in overlaps:
            overlaps[event.node_filter] = len(await sender.excluded(event, members)) < len(members)
        ident = event.rollout.id if event.rollout else first_of.get(event.id, event.id)
        is_held = held is not None and held.id == ident and late.differs(held.payload)
        is_rival = is_held or (late.differs(event.payload) and overlaps[event.node_filter])
        earlier = found.get(ident)
        if earlier is None or not earlier.is_rival:
            ltime = event.rollout.age if event.rollout else event.ltime
            found[ident] = Seen(ident, ltime, age, is_rival and ident != late.id)
    return {ident: one for ident, one in seen.items() if ident not in first_of} | found


def _logged(agent: Agent, name: str, *, limit: int | None) -> Iterator[tuple[FiredEvent, float]]:
    """Yield a name's unexpired events with their ages."""
    for entry, age in _entries(agent, name, limit):
        if event := _decoded(entry):
            yield event, age


def _entries(agent: Agent, name: str, limit: int | None) -> Iterator[tuple[UserEvent, float]]:
    """Yield the newest events in each format, since handlers take both."""
    for gossiped in (EVENT_PREFIX + name, name):
        yield from islice(agent.cluster.internals.with_ages(gossiped), limit)


def _decoded(entry: UserEvent) -> FiredEvent | None:
    try:
        return fired_event(entry)
    except WireError:  # no handler has run it either
        return None
