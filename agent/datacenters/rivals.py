"""Finds the events that a late retained event would undo in one datacenter.

A *rival* has the same name and another payload, and selects a member that the late event selects. The
late event must not be fired if a rival is newer. Datacenters share no clock, so ages are compared:

    the east's v2 is 90 s old   the west has v1, 600 s old       v2 is fired there
    the east's v2 is 90 s old   the west has a hotfix, 60 s old  v2 is skipped
    the east's v2 is 90 s old   the west has v1, 5 s old         v2 is fired, if the east had v1 first

The agent's log gives true ages, but reaches back only so far. For an older event, the members are
asked for their last runs, each of which is dated by one clock. The date of a retained event needs two
clocks, so it is used only without those. An event that was fired again, or has arrived late, is
younger in the log than it really is. Its debts keep its first date; see `agent.delivery.debts`.
"""

from base64 import b64decode
from itertools import islice
from typing import NamedTuple
lazy from collections.abc import Iterable, Iterator

from agent.delivery.answers import NOT_JOINED
from agent.delivery.selectors import Selector, SelectorError
from agent.monitoring.conclusions import machine_answers
from agent.monitoring.reach import Reach
from gossip.calls.reports import NoReport
from gossip.consul_events import EVENT_PREFIX, fired_event
from gossip.errors import GossipError, WireError
from gossip.events import MemberStatus
from gossip.retained.table import checksum_of
from gossip.system.machine import machine_of
from gossip.wire.report import Question, Report
from gossip.wire.retained import EventSelector
lazy from agent.agent import Agent
lazy from agent.pools.pool import Pool
lazy from gossip.consul_events import FiredEvent
lazy from gossip.events import Member, UserEvent
lazy from gossip.wire.report import Run

__all__ = ["Late", "Seen", "Survey", "UninformedError", "age_of", "has_changed", "survey"]

MAX_SEEN = 256
"""The newest events of a name that a survey looks at in the log."""
CATCH_UP_TIME = 10.0
"""Seconds after its start in which an agent's clients find it, and its log gets what it has missed."""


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
        has_silent: the log does not reach back far enough, and a selected member has not answered
            or may be unknown yet.
        has_absent: the same, and one that may return has gone down since the late event. It is also
            true while the agent reaches no other member, since its log then lacks their events.
    """

    seen: tuple[Seen, ...] = ()
    clock: int = 0
    is_logged: bool = False
    is_retained: bool = False
    has_silent: bool = False
    has_absent: bool = False

    def find(self, ident: str) -> Seen | None:
        """Return the event with an ID, if this datacenter has had it."""
        return next((one for one in self.seen if one.id == ident), None)

    def older_than(self, ident: str) -> set[str]:
        """Return the IDs that came before an event here."""
        own = self.find(ident)
        return {one.id for one in self.seen if own and (one.ltime, one.id) < (own.ltime, own.id)}

    def newer(self, age: float, older: Iterable[str]) -> str:
        """Return the ID of the newest rival that is younger than `age` and not known to be `older`."""
        known = set(older)
        rivals = (one for one in self.seen if one.is_rival and one.id not in known)
        newest = min(rivals, key=lambda one: one.age, default=None)
        return newest.id if newest and newest.age <= age else ""


async def survey(agent: Agent, late: Late, age: float, join_wait: float = 0.0) -> Survey:
    """Look for the rivals of an event that is `age` seconds old. Raise `UninformedError`."""
    if not await agent.seeds.joined(join_wait):
        raise UninformedError(NOT_JOINED)
    if not await agent.cluster.internals.retained_events.up_to_date():
        raise UninformedError("the agent has yet to fetch the pool's retained events")
    return await _Surveyor(agent, late).take(age)


class _Surveyor:
    """One survey."""

    def __init__(self, agent: Agent, late: Late) -> None:
        self._agent = agent
        self._late = late
        self._internals = agent.cluster.internals
        self._named = _named(agent.cluster.members(), late.selector)
        self._members = self._named  # without those that lack the late event's service
        self._reports: dict[str, Report | NoReport] = {}
        self._with_service: dict[tuple[str, str], set[str]] = {}

    async def take(self, age: float) -> Survey:
        agent, late, internals = self._agent, self._late, self._internals
        clock = internals.event_time
        self._members = await self._having_service(self._named, late.selector)
        is_new = internals.reports.uptime < CATCH_UP_TIME
        is_beyond_log = age > internals.log_reach
        if is_new or is_beyond_log:
            await self._ask(Question(late.name, late.id))
        seen = await self._with_log(await self._from_table(self._runs()))
        for one, _ in self._runs():  # a member may have run an event for a service that it has lost
            if one.is_rival and one.id in seen:
                seen[one.id] = seen[one.id]._replace(is_rival=True)
        reports = [self._reports.get(one.name) for one in self._members]
        is_unfound = is_new and not internals.has_joined and internals.has_new_log
        held = internals.retained_events.table.get((late.name, late.selector))
        return Survey(
            tuple(one._replace(age=self._first_age(one)) for one in seen.values()),
            clock,
            is_logged=agent.user_events.sender.logged(late.name, late.id) is not None,
            is_retained=held is not None and held.id == late.id,
            has_silent=is_beyond_log and (is_unfound or NoReport.SILENT in reports),
            has_absent=_is_cut_off(agent.lan) or (is_beyond_log and self._has_absent(age)),
        )

    def _first_age(self, seen: Seen) -> float:
        return max(seen.age, _since(self._agent.debts.date_of(self._late.name, seen.id)))

    def _has_absent(self, age: float) -> bool:
        cluster = self._agent.cluster
        returning = set(self._agent.lan.absences.returning())
        return any(
            cluster.gone_for(one.name) < age
            for one in self._members
            if one.status is MemberStatus.FAILED or one.name in returning
        )

    async def _ask(self, question: Question) -> dict[str, Report | NoReport]:
        alive = (one.name for one in self._members if one.status is MemberStatus.ALIVE)
        reports = await self._internals.reports.ask_all(alive, question)
        self._reports |= reports
        return reports

    def _runs(self) -> Iterator[tuple[Seen, bool]]:
        reports = (self._reports.get(one.name) for one in self._members)
        return _from_runs((one for one in reports if isinstance(one, Report)), self._late)

    async def _overlaps(self, selector: EventSelector) -> bool:
        """Events for one service overlap even while it is not registered."""
        own = self._late.selector
        if (selector.service, selector.tag) == (own.service, own.tag):
            return bool(_named(self._named, selector))
        return bool(await self._having_service(_named(self._members, selector), selector))

    async def _having_service(self, members: list[Member], selector: EventSelector) -> list[Member]:
        """Return those that may pass the service filters. Only each member knows its services."""
        if not (members and selector.service):
            return members
        filters = selector.service, selector.tag
        if filters not in self._with_service:
            reports = await self._ask(Question(self._late.name, "", *filters))
            self._with_service[filters] = {one.name for one in self._members} - {
                name
                for name, report in reports.items()
                if isinstance(report, Report) and not report.has_service
            }
        return [one for one in members if one.name in self._with_service[filters]]

    async def _from_table(self, runs: Iterable[tuple[Seen, bool]]) -> dict[str, Seen]:
        """Join the runs and the retained events. A run from the table does not show an event's age."""
        late = self._late
        seen: dict[str, Seen] = {}
        dated = set()
        for one, was_logged in runs:
            seen[one.id] = max(one, seen.get(one.id, one), key=lambda one: one.age)
            dated |= {one.id} if was_logged else set()
        for entry in self._internals.retained_events.table.events(late.name):
            if entry.id not in dated:
                # An event with the same selector is replaced even if it selects nobody at present.
                overlaps = entry.selector == late.selector or await self._overlaps(entry.selector)
                is_rival = late.differs(entry.payload) and overlaps
                seen[entry.id] = Seen(entry.id, entry.ltime, _since(entry.fired_at), is_rival)
        return seen

    async def _with_log(self, seen: dict[str, Seen]) -> dict[str, Seen]:
        """Add the log's events. The parts of a selection, and the turns of a rollout, count as one."""
        late, sender = self._late, self._agent.user_events.sender
        held = self._internals.retained_events.table.get((late.name, late.selector))
        logged = list(_logged(self._agent, late.name, limit=MAX_SEEN))
        first_of = {
            part.event.id: event.id for event, _ in logged for part in sender.logged_parts(event)
        }
        overlaps: dict[EventSelector, bool] = {}
        found: dict[str, Seen] = {}
        for event, age in logged:
            filters = EventSelector(
                (), (), (), event.node_filter, event.service_filter, event.tag_filter
            )
            if filters not in overlaps:
                overlaps[filters] = await self._overlaps(filters)
            ident = event.rollout.id if event.rollout else first_of.get(event.id, event.id)
            is_held = held is not None and held.id == ident and late.differs(held.payload)
            is_rival = is_held or (late.differs(event.payload) and overlaps[filters])
            if ident not in found or not found[ident].is_rival:
                ltime = event.rollout.age if event.rollout else event.ltime
                found[ident] = Seen(ident, ltime, age, is_rival and ident != late.id)
        return {ident: one for ident, one in seen.items() if ident not in first_of} | found


def age_of(agent: Agent, name: str, ident: str) -> float | None:
    """Return the seconds since an event was first fired, if this agent has a record of it."""
    ages = []
    if agent.user_events.sender.logged(name, ident):  # that has an index
        ages = [age for event, age in _logged(agent, name, limit=None) if event.id == ident]
    if not ages:
        entries = agent.cluster.internals.retained_events.table.entries()
        ages = [_since(one.fired_at) for one in entries if (one.name, one.id) == (name, ident)]
    return max(*ages, _since(agent.debts.date_of(name, ident))) if ages else None


def has_changed(agent: Agent, name: str, payload: bytes, clock: int) -> bool:
    """Whether the log has an event of a name with another payload, from a Lamport time on."""
    recent = (entry for entry, _ in _entries(agent, name, MAX_SEEN) if entry.ltime >= clock)
    return any(event.payload != payload for event in filter(None, map(_decoded, recent)))


def _since(date: float) -> float:
    return max(machine_of().wall() - date, 0.0)


def _is_cut_off(pool: Pool) -> bool:
    """Whether all other members may still run out of reach. It is not so if their processes have ended."""
    reach = Reach(pool, pool.history.census())
    have_ended = bool(reach.failures) and all(map(machine_answers, reach.failures))
    return reach.has_lost_all_peers and not have_ended


def _named(members: list[Member], selector: EventSelector) -> list[Member]:
    """Return the members whose names and tags a selector takes."""
    try:
        selects = Selector.of_stored(selector).selects
    except SelectorError:  # it is another member's, and selects nobody
        return []
    return [one for one in members if selects(one.name, one.tags)]


def _from_runs(reports: Iterable[Report], late: Late) -> Iterator[tuple[Seen, bool]]:
    """Yield the members' runs, and whether each was of a logged event rather than a retained one."""
    for report in reports:
        for run in filter(None, (report.last, report.asked)):
            ident = run.rollout or run.id
            is_rival = ident != late.id and _may_differ(run, late)
            yield Seen(ident, run.age, max(report.now - run.at, 0.0), is_rival), bool(run.cursor)


def _may_differ(run: Run, late: Late) -> bool:
    """A run may lack its payload, or keep only the start of one that is too long to be retained."""
    try:
        payload = b64decode(run.payload or "")
    except ValueError:
        return True
    return run.payload is None or len(payload) != run.size or late.differs(payload)


def _logged(agent: Agent, name: str, *, limit: int | None) -> Iterator[tuple[FiredEvent, float]]:
    """Yield a name's unexpired events with their ages. A retry's copy has a wrong age, and is left out."""
    for entry, age in _entries(agent, name, limit):
        if (event := _decoded(entry)) and event.ltime == entry.ltime:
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
