"""The judge: compares what the agents said with what happened. tests/RULES.md lists W1 to W14.

It must not know the agent, so that it shares no mistake with it.
"""

from collections import defaultdict
from dataclasses import dataclass, field
from math import inf
from typing import Any
lazy from collections.abc import Callable, Collection, Mapping, Sequence

lazy from tests.agent.incidents.record import Message, Record

__all__ = ["Attempt", "Event", "Judge"]

JOIN_TIME = 15.0
"""Seconds after its start by which an agent has met the other one of its site."""
HANG_UP_TIME = 10.0
"""Seconds after its start for which a request goes on without its client."""
AGE_ERROR = 1.0
"""Seconds by which the age of a late event may be too high, because its messages took time."""


@dataclass
class Event:
    """An event for all sites. One named ``deploy`` is retained.

    Attributes:
        options: further parameters of its requests.
        possible: the sites at which a request may have fired it.
        confirmed: those that have said so.
        forgotten: those that may have lost its ID before a retry.
        home: the site of its first request, which the agent `sender` took. A hotfix `is_local` to that.
        owed: the sites that an answer has promised it to, or that a request without an answer missed.
        is_undated: it was retried at an agent that had no record of it, where it counts as new.
        open_until: the end of its first request. Another event before that is not newer, but concurrent.
    """

    name: str
    version: str
    options: str
    at: float
    possible: set[str] = field(default_factory=set)
    confirmed: set[str] = field(default_factory=set)
    forgotten: set[str] = field(default_factory=set)
    home: str = ""
    sender: str = ""
    is_local: bool = False
    owed: set[str] = field(default_factory=set)
    is_undated: bool = False
    open_until: float = inf


@dataclass
class Attempt:
    """One request with ``?dc=*``. `cut_off` are the sites to which it never had a link."""

    event: Event
    agent: str
    at: float
    cut_off: set[str]
    status: int = 0
    answer: dict[str, Any] = field(default_factory=dict)

    @property
    def results(self) -> dict[str, Any]:
        """The answer of each site."""
        return dict(self.answer.get("Datacenters", {}))

    @property
    def errors(self) -> dict[str, str]:
        """The error of each site that has one."""
        return {site: one["Error"] for site, one in self.results.items() if one["Error"]}


class Judge:
    """The truth of one story, and the rules that it has broken.

    Attributes:
        runs: by machine, the versions that its handlers got since its disk was new.
        up_since: the start of each running agent.
        unknown: by site, the sites that its server may rightly not know until the next calm.
        blank: the sites whose server has forgotten its peers since the last calm.
        days_at: when days last passed.
        retired_at: when each site was last retired.
    """

    def __init__(self, sites: str, clock: Callable[[], float]) -> None:
        self.violations: list[str] = []
        self.events: list[Event] = []
        self.runs: dict[str, list[str]] = defaultdict(list)
        self.up_since: dict[str, float] = {}
        self.unknown: dict[str, set[str]] = defaultdict(set)
        self.blank: set[str] = set()
        self.days_at = -inf
        self.retired_at: dict[str, float] = defaultdict(lambda: -inf)
        self._sites = set(sites)
        self._clock = clock
        self._wiped_at: dict[str, float] = defaultdict(lambda: -inf)
        self._calm_at = 0.0
        self._last_deployment: Attempt | None = None

    def need(self, is_true: object, violation: str) -> None:
        """Note a violation unless a condition holds."""
        if not is_true:
            self.violations.append(f"{violation} (at {self._clock():.1f})")

    def ended(self, name: str) -> None:
        """An agent ends. If it has not answered a request yet, that request leaves no debt."""
        del self.up_since[name]
        for event in self.events:
            if event.sender == name and self._clock() < event.open_until:
                event.owed.clear()

    def wiped(self, name: str) -> None:
        """A machine has lost its disk."""
        self._wiped_at[name] = self._clock()
        self.runs[name] = []

    def ran(self, name: str, version: str) -> None:
        """A handler runs."""
        event = next(one for one in self.events if one.version == version)
        is_new = version not in self.runs[name]
        self.need(is_new or name[0] in event.forgotten, f"W3 {name} runs {version} twice")
        if event.name == "deploy" and not event.is_undated:
            newer = self._newer(event, event.open_until)
            undone = [one.version for one in newer if self._protects(one, name)]
            self.need(not undone, f"W12 {version} undoes {undone} at {name}")
        self.runs[name].append(version)

    def asked(self, attempt: Attempt, *, is_retained: bool) -> None:
        """A request begins, at an agent where its event `is_retained` already or is not."""
        event, site = attempt.event, attempt.agent[0]
        if event.home:
            has_record = site in event.confirmed and self._remembers(site, event)
            event.is_undated |= site != event.home or not (has_record or is_retained)
        event.home, event.sender = event.home or site, event.sender or attempt.agent
        event.forgotten |= {site for site in event.possible if not self._remembers(site, event)}
        if event.name == "deploy":
            self._last_deployment = attempt

    def answered(self, attempt: Attempt) -> None:
        """A request has ended, or its client has hung up."""
        event = attempt.event
        ends_at = self._clock() if attempt.status else attempt.at + HANG_UP_TIME
        event.open_until = min(event.open_until, max(ends_at, self._clock()))
        for site, result in attempt.results.items():
            if result["ID"]:
                event.confirmed.add(site)
            may_have_fired = result["ID"] or "may have been fired" in result["Error"]
            if may_have_fired and site not in attempt.cut_off:
                event.possible.add(site)
            if result.get("Owed"):
                self.need(event.name == "deploy", f"W8 {event.version} is owed to {site}")
                self.owe(attempt, self._sites if site == "*" else {site})
        # Nothing was sent to the unlisted sites under "*", and their list has a timeout of its own.
        if any("no answer" in error for site, error in attempt.errors.items() if site != "*"):
            wait = float(event.options.partition("wait=")[2].removesuffix("s") or 10)
            took = self._clock() - attempt.at
            self.need(took > wait - 0.1, f"W9 {event.version} is given up after {took:.1f} s")
        if attempt.status == 200:
            self._judge_success(attempt)

    def owe(self, attempt: Attempt, sites: Collection[str]) -> None:
        """A deployment may reach these sites later, and has to if its home keeps it."""
        attempt.event.possible.update(sites)
        if attempt.agent[0] == attempt.event.home:
            attempt.event.owed.update(set(sites) - {attempt.event.home})

    def settled(self, event: Event, site: str, state: str, *, is_retained_there: bool) -> None:
        """After a calm, home still retains an event, and shows this `state` for a site."""
        has_arrived = is_retained_there or event.version in self.runs[f"{site}1"]
        has_rival = bool(self._newer(event, event.at - AGE_ERROR))
        is_lost = self.has_lost_disk(event)  # the debt may have been on that disk alone
        is_told = state in {"skipped", "withdrawn"}
        is_right = has_arrived or (has_rival and state == "fired") or is_told or is_lost
        self.need(is_right and state != "owed", f"W13 {site} lacks {event.version}: {state!r}")
        is_retired = self.retired_at[site] > event.at
        self.need(
            has_rival or is_retired or not is_told, f"W13 {event.version} is {state} in {site}"
        )

    def has_lost_disk(self, event: Event) -> bool:
        """Whether a machine of an event's home has lost its disk since."""
        return self._last_wipe(event.home) > event.at

    def retained(self, attempt: Attempt, ids: Mapping[str, Sequence[str]]) -> None:
        """After a deployment, the sites that took it retain these events."""
        is_split = len(set(map(tuple, ids.values()))) > 1
        says_so = any("different retained events" in error for error in attempt.errors.values())
        if is_split:
            self.need(attempt.status == 502 and says_so, f"W10 nothing says that {ids} differ")
        elif ids.keys() == attempt.results.keys():
            self.need(not says_so, f"W10 {ids} are said to differ")

    def rotated(self, output: str) -> None:
        """A rotation has succeeded."""
        omitted = sorted(site for site in self._sites if f"{site} (LAN)" not in output)
        self.need(not omitted, f"W11 a rotation omits {omitted}")

    def alarmed(self, messages: Sequence[Message], sites: Collection[str]) -> None:
        """These messages came during a fault, which each of `sites` has to report once."""
        alarms = {(one.sender, one.id) for one in messages if one.is_open}
        senders = sorted(sender[0] for sender, _ in alarms)
        self.need(senders == sorted(sites), f"W5 alarms by {senders}, not by {sorted(sites)}")

    def open_alarms(self, messages: Sequence[Message], record: Record) -> list[str]:
        """Return the alarms about the WAN pool that their senders still have to end."""
        last = {(one.id, one.sender[0]): one for one in messages}.values()
        kept = [one for one in last if self._wiped_at[one.sender] < one.at - 1]
        alarms = [one for one in kept if one.is_open and "'pool': 'wan'" in one.body]
        return [str(one) for one in alarms if not _has_end_expired(one, record)]

    def calmed(self) -> None:
        """All agents run, and have had the time to catch up."""
        for name in self.up_since:
            for event in self.events:
                if event.version in self.runs[name]:
                    self.need(name[0] in event.possible, f"W8 {name} has run {event.version}")
            if self._last_wipe(name[0]) < self._calm_at:
                self._judge_debts(name)
        self._calm_at = self._clock()
        self._last_deployment = None
        self.unknown.clear()
        self.blank.clear()

    def _judge_success(self, attempt: Attempt) -> None:
        event = attempt.event
        omitted = self._sites - self.unknown[attempt.agent[0]] - attempt.results.keys()
        is_warned = "retry_join_wan" in attempt.answer.get("Warning", "")
        is_excused = is_warned and attempt.agent[0] in self.blank
        self.need(not omitted or is_excused, f"W1 {event.version} omits {sorted(omitted)}")
        if not attempt.answer.get("Receipts", {}).get("Complete"):
            return
        for name, since in self.up_since.items():
            result = attempt.results.get(name[0])
            if not result or result.get("Retained") is False:  # a newer one may have run instead
                continue
            if since <= attempt.at and self._wiped_at[name] < event.at:
                self.need(event.version in self.runs[name], f"W2 {name} lacks {event.version}")

    def _judge_debts(self, name: str) -> None:
        runs = self.runs[name]
        for event in self.events:
            is_recent = event.at >= max(self._calm_at, self.days_at)
            if event.name == "job" and is_recent and name[0] in event.confirmed:
                self.need(event.version in runs, f"W3 {name} never ran {event.version}")
        last = self._last_deployment
        if last and last.results.get(name[0], {}).get("Retained"):
            deployed = [version for version in runs if version.startswith("deploy")]
            version = last.event.version
            rightful = {version, *(one.version for one in self._newer(last.event, last.event.at))}
            is_last = bool(deployed) and deployed[-1] in rightful
            self.need(is_last, f"W6 {name} ran {deployed}, not {version} last")

    def _newer(self, event: Event, since: float) -> list[Event]:
        others = (one for one in self.events if one.name == event.name and one is not event)
        return [one for one in others if one.at > since]

    def _protects(self, newer: Event, name: str) -> bool:
        """Whether a machine has run an event, and its site's server can know that."""
        return newer.version in self.runs[name] and self._wiped_at[f"{name[0]}0"] < newer.at

    def _remembers(self, site: str, event: Event) -> bool:
        """Whether a site can still find the ID of an event in a log."""
        if event.at < self.days_at:
            return False
        if self._last_wipe(site) < event.at:
            return True
        return any(
            self._wiped_at[name] < event.at and event.version in self.runs[name]
            for name, since in self.up_since.items()
            if name[0] == site and since + JOIN_TIME < self._clock()
        )

    def _last_wipe(self, site: str) -> float:
        return max(self._wiped_at[site + number] for number in "01")


def _has_end_expired(alarm: Message, record: Record) -> bool:
    """Whether its sender has logged the outbox's stated limit: the end had waited for a day."""
    words = "state=resolved", *(f"Datacenter {name[0]} " for name in alarm.members)
    return any(
        at > alarm.at and sender == alarm.sender and all(word in line for word in words)
        for at, sender, line in record.expired
    )
