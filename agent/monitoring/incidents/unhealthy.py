"""Keeps an incident open for each incident ID in the members' tags; see `agent.model.fail_tag`.

The members do the grouping, so `Entry.subject` is that ID, from which alone `Entry.id` derives.
Only a live member can say that it has recovered. While it is failed or expected back, its incident
stays open beside any other about it.

A length runs from the report to the recovery, each a delay after its cause. An agent that learned
of the incident late says "at least". One whose clock was set back while it was off may state a
wrong length or ending. A member that is away when its group's message is made joins the incident on
its return.

An agent asks at most `MAX_NAMED` members of each incident for the names of their checks.
"""

from agent.model.fail_tag import KeyState, keys_in, may_omit
from agent.monitoring.conclusions import MAX_NAMED
from agent.monitoring.incidents.entry import identify
from agent.monitoring.incidents.incident import Ending, Kind
from agent.pools.phrases import shorten
from gossip.events import MemberStatus
from gossip.wire.report import Question, Report
lazy from agent.monitoring.incidents.entry import Entry
lazy from agent.monitoring.incidents.open_entries import OpenEntries
lazy from agent.monitoring.incidents.schedule import Schedule
lazy from agent.pools.pool import Pool
lazy from agent.pools.unhealthy import Group, UnhealthyMembers
lazy from gossip.wire.report import FailingCheck

__all__ = ["UnhealthyEntries"]

MAX_OPEN = 256
"""Open entries. One member can announce any number of incidents."""
MAX_CHECKS = 4
MAX_CHECK_NAME = 80
"""The services or checks of one member that a message names, and the characters of each."""


class UnhealthyEntries:
    """The entries of the kind `unhealthy`, all of which belong to the LAN pool."""

    def __init__(self, pool: Pool, members: UnhealthyMembers, entries: OpenEntries) -> None:
        self._pool = pool
        self._members = members
        self._entries = entries

    def update(self, schedule: Schedule, *, knows_pool: bool) -> None:
        """Open and end entries. An agent that `knows_pool` would list every live member."""
        entries = self._entries
        unrecorded = dict(self._members.groups)
        for entry in entries.of(Kind.UNHEALTHY):
            if group := unrecorded.pop(entry.subject, None):
                for name in sorted(group.members.keys() - entry.down):
                    entries.add_member(entry, name, group.members[name])
            for name in sorted(self._members.restored.get(entry.subject, set()) - entry.down):
                entries.add_member(entry, name, schedule.now)  # it had left, and has not recovered
            for name in sorted(entry.down.difference(group.members if group else ())):
                if ending := self._ending(name, entry.subject, knows_pool=knows_pool):
                    entries.release(entry, name, schedule.now, ending)
        room = MAX_OPEN - len(entries.of(Kind.UNHEALTHY))  # further IDs wait until one ends
        if room <= 0:
            return  # thousands of incident IDs may wait
        settled = [
            key for key, one in unrecorded.items() if not schedule.waits_until(one.settles_at)
        ]
        if opening := settled[:room]:
            carriers = self._carriers()
            for key in opening:
                self._open(key, unrecorded[key], carriers.get(key, []))

    async def name_checks(self, entry: Entry) -> None:
        """Ask the members that the message of an entry names for the names of their checks."""
        names = [name for name in sorted(entry.down)[:MAX_NAMED] if name not in entry.checks]
        question = Question("", wants_checks=True)
        reports = await self._pool.cluster.internals.reports.ask_all(names, question)
        for name, report in reports.items():
            if isinstance(report, Report) and entry.end is None:
                entry.checks[name] = _names_under(entry.subject, report)
                self._entries.changed(entry)

    def _carriers(self) -> dict[str, list[str]]:
        """Return by incident ID the members whose last tags have it, in whatever state they are."""
        found: dict[str, list[str]] = {}
        for member in self._pool.cluster.members():
            for key, state in keys_in(member.tags).items():
                if state is not KeyState.RECOVERED:
                    found.setdefault(key, []).append(member.name)
        return found

    def _open(self, key: str, group: Group, carriers: list[str]) -> None:
        entry = self._entries.begin(Kind.UNHEALTHY, identify(Kind.UNHEALTHY, key), group.seen_at)
        entry.subject = key
        entry.is_start_unseen = not group.is_witnessed
        for name, at in group.members.items():
            self._entries.add_member(entry, name, at)
        # One that has rebooted or failed since it took the ID would get no message of its own.
        for name in carriers:
            if name not in group.members and not self._ending(name, key, knows_pool=True):
                self._entries.add_member(entry, name, group.seen_at)

    def _ending(self, name: str, key: str, *, knows_pool: bool) -> Ending | None:
        """Return why the incident is over for a member, or None if it is not known to be."""
        member = self._pool.cluster.member(name)
        if member and member.status is MemberStatus.ALIVE:
            state = keys_in(member.tags).get(key)
            if state is None and not may_omit(member.tags, key):
                return Ending.REMOVED
            return Ending.RETURNED if state is KeyState.RECOVERED else None
        if name == self._pool.cluster.config.name or name in self._pool.absences.expected():
            return None
        is_gone = member.status is MemberStatus.LEFT if member else knows_pool
        return Ending.REMOVED if is_gone else None


def _names_under(key: str, report: Report) -> tuple[str, ...]:
    """Name the checks of one incident. Those of a service follow it, as in "shop (http, queue)"."""
    subjects: dict[str, set[str]] = {}
    for check in report.failing_checks or ():
        if check.key == key and check.event:
            subjects[f"the handler of {check.event}"] = set()
        elif check.key == key:
            within = subjects.setdefault(check.service or check.name or check.id, set())
            if name := _name_within_service(check):
                within.add(name)
    names = []
    for subject, within in sorted(subjects.items()):
        checks = f" ({shorten(', '.join(sorted(within)), MAX_CHECK_NAME)})" if within else ""
        names.append(shorten(subject, MAX_CHECK_NAME) + checks)
    if len(names) > MAX_CHECKS:
        return (*names[:MAX_CHECKS], "others")
    return tuple(names)


def _name_within_service(check: FailingCheck) -> str:
    """Return what tells a check from the others of its service, or "" if that would say nothing."""
    if not check.service:
        return ""
    is_unnamed = check.name in {"", check.service, f"Service '{check.service}' check"}
    name = check.id if is_unnamed else check.name
    return "" if name in {check.service, f"service:{check.service}"} else name
