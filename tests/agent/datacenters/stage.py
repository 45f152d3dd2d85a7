"""Takes the steps of a story, and tells the judge what happened.

A step that is impossible does nothing, so that any part of a story is a story.
"""

import asyncio
import json
import uuid
from collections import Counter
from contextlib import contextmanager
from typing import Any
lazy from collections.abc import Iterator

from tests.agent.datacenters.rules import JOIN_TIME, Attempt, Event, Judge
from tests.agent.datacenters.sites import new_sites
lazy from tests.agent.datacenters.sites import Sites
lazy from tests.agent.datacenters.story import Story

__all__ = ["Stage", "new_stage", "play"]

ALIVE = 1
NEWS_TIME = 35.0
"""Seconds in which a whole pool catches up on events."""
VERDICT_TIME = 120.0
"""Seconds in which the WAN pool notices a failure, beyond any grace."""
REUNION_TIME = 200
ALARM_END_TIME = 1000
"""Seconds until every alarm has ended. That of a flapping server ends late."""


@contextmanager
def new_stage(story: Story) -> Iterator[Stage]:
    """Start the sites of a story, and let them meet."""
    with new_sites(story) as sites:
        stage = Stage(sites, story)
        stage.calm()
        yield stage
    stage.judge.violations += (f"W7 {error}" for error in sites.fleet.record.errors)


def play(story: Story) -> Stage:
    """Play a story, and a calm after it."""
    with new_stage(story) as stage:
        for step in (*story.steps, ("calm",)):
            stage.take(*step)
    return stage


class Stage:
    """Each public method but `take` is a step. `covered` counts the steps and their outcomes."""

    def __init__(self, sites: Sites, story: Story) -> None:
        self.sites = sites
        self.fleet = sites.fleet
        self.judge = Judge(story.sites, lambda: self.fleet.now)
        self.covered: Counter[str] = Counter()
        self._story = story
        self._grace = max(story.lan_grace, story.wan_grace)
        self._cut: set[str] = set()
        self._soon: tuple[Any, ...] = ()
        self._requests: list[asyncio.Task[Any]] = []
        sites.on_run = self.judge.ran

    def take(self, kind: str, *arguments: object) -> None:
        """Take a step."""
        self.wait(0.001)  # so that times show the order of steps
        self.fleet.note(" ".join(map(str, (kind, *arguments))))
        self.covered[kind] += 1
        getattr(self, kind)(*arguments)

    # Time

    def wait(self, seconds: float) -> None:
        """Seconds pass."""
        self.sites.run(asyncio.sleep(seconds))

    def soon(self, seconds: float, *step: object) -> None:
        """Take a step this long after the next event's request has begun."""
        self._soon = (seconds, *step)

    def days(self, days: float) -> None:
        """Days pass. The pool forgets a server a day after it left, or three after it failed."""
        away = self._cut | {one for one in self._story.sites if f"{one}0" not in self.fleet.running}
        self.wait(VERDICT_TIME + self._grace if away else NEWS_TIME)
        self.sites.run(self.fleet.pass_days(days))
        is_long = days >= 3 or self.judge.days_at > 0 or self._story.leaves
        if away and is_long:
            self._excuse(self._story.sites, self._story.sites)
        self.judge.days_at = self.fleet.now

    # Machines and links

    def down(self, name: str, how: str) -> None:
        """An agent ends by ``stop``, ``kill`` or ``power``. A ``wipe`` also takes its disk."""
        fleet = self.fleet
        if name not in fleet.running:
            return
        self.judge.ended(name)
        self.sites.run(fleet.stop(name) if how == "stop" else fleet.kill(name, power=how != "kill"))
        if how == "wipe":
            fleet.disks.wipe(name)
            self.judge.wiped(name)
        if name[1] == "0" and (how == "wipe" or (how == "stop" and self._story.leaves)):
            self._forget_peers(name[0])

    def start(self, name: str) -> None:
        """An agent starts."""
        if name not in self.fleet.running:
            self.sites.run(self.fleet.start(name))
            self.judge.up_since[name] = self.fleet.now

    def cut(self, *sites: str) -> None:
        """The link between two sites fails, and any other one works again."""
        self._cut = set(sites)
        self.fleet.loop.network.cut("link", lambda a, b: {a.name[0], b.name[0]} == self._cut)

    def heal(self) -> None:
        """All links work."""
        self._cut = set()
        self.fleet.loop.network.mend("link")

    # People

    def retire(self, at: str, site: str, options: str = "") -> None:
        """``gossip force-leave -wan`` removes the server of a site."""
        self._excuse(self._story.sites, site)
        self.judge.retired_at[site] = self.fleet.now
        self.sites.request(f"{at}0", "PUT", f"/v1/agent/force-leave/{site}0.{site}?wan=1&{options}")

    def fire(self, at: str, name: str, options: str = "receipts=handled") -> Attempt:
        """Fire a new event in all sites."""
        event = Event(name, f"{name}{len(self.judge.events)}", options, self.fleet.now)
        self.judge.events.append(event)
        return self._send(event, at)

    def retry(self, at: str, back: int = 0) -> Attempt:
        """Repeat the request of the last event, or of the one that is `back` places before it."""
        events = [one for one in self.judge.events if not one.is_local]
        return self._send(events[-1 - back :][0], at)

    def hang_up(self) -> None:
        """The client of the current request goes away. This is a step for `soon`."""
        while self._requests:
            self._requests.pop().cancel()

    def hotfix(self, at: str, options: str) -> None:
        """Deploy a new version in one site only."""
        event = Event("deploy", f"deploy{len(self.judge.events)}", options, self.fleet.now)
        event.home, event.is_local, event.possible = at[0], True, {at[0]}
        self.judge.events.append(event)
        target = f"/v1/event/fire/deploy?id={_id_of(event)}&{options}"
        self.sites.request(at, "PUT", target, event.version.encode())

    def rotate(self, site: str) -> None:
        """Rotate the key, unless that may rightly lock out a member that nobody knows of."""
        has_clients = all(f"{one}1" in self.fleet.running for one in self._story.sites)
        if self.judge.unknown[site] or not has_clients:
            return
        self.wait(JOIN_TIME)
        status, output = self.sites.rotate(f"{site}0")
        self.fleet.note(f"  {output}")
        self.covered[f"rotation: status {status}"] += 1
        if status == 0:
            self.judge.rotated(output)

    # Steps with a known outcome

    def lose_site(self, site: str) -> None:
        """After a calm, a whole site loses power."""
        self.calm()
        before = len(self.fleet.inbox)
        for number in "01":
            self.down(site + number, "power")
        self.wait(2 * VERDICT_TIME + self._grace)
        self.judge.alarmed(self.fleet.inbox[before:], set(self._story.sites) - {site})

    def lose_link(self, one: str, other: str) -> None:
        """After a calm, one link of three fails. The third site relays probes, but no requests."""
        if len(self._story.sites) < 3:
            return
        self.calm()
        before = len(self.fleet.inbox)
        self.cut(one, other)
        self.wait(VERDICT_TIME + self._grace)
        for site in self._story.sites:
            failed = set(self.fire(f"{site}1", "job").errors)
            self.judge.need(failed == self._cut_off(site), f"W4 {site} misses {sorted(failed)}")
        self.judge.alarmed(self.fleet.inbox[before:], ())

    def owe_with_token(self, home: str, far: str, fate: str) -> None:
        """After a calm, a deployment with a token misses a site. It arrives only if that is ``kept``."""
        self.calm()
        token = str(uuid.uuid5(uuid.NAMESPACE_DNS, f"token {len(self.judge.events)}"))
        for site in self._story.sites:
            for ident, policy in (("anonymous", "read"), (token, "write")):
                body = {"ID": ident, "Rules": f'event "deploy" {{ policy = "{policy}" }}'}
                self.sites.request(f"{site}0", "PUT", "/v1/acl/update", json.dumps(body).encode())
        self.cut(home, far)
        event = self.fire(f"{home}1", "deploy", f"token={token}&wait=3s").event
        event.owed.clear()  # this step judges it
        if fate == "revoked":
            self.sites.request(f"{far}0", "PUT", f"/v1/acl/destroy/{token}")
        elif fate != "kept":
            self.down(f"{home}1", "kill")
        if fate == "sender restarts":
            self.start(f"{home}1")
        self.heal()
        self.wait(VERDICT_TIME)
        has_run = event.version in self.judge.runs[f"{far}1"]
        found = has_run, self._states(event, f"{home}0").get(far)
        right = (True, "fired") if fate == "kept" else (False, "skipped")
        self.judge.need(found == right, f"W14 the token is {fate}, and {far} has {found}")

    def calm(self) -> None:
        """Everything is repaired, and has to work again."""
        judge = self.judge
        self._soon = ()
        self.heal()
        for name in self._story.names:
            self.start(name)
        for _ in range(int(REUNION_TIME + self._grace) // 5):
            self.wait(5)
            if self._is_whole():
                break
        self.wait(NEWS_TIME if judge.events else 5)
        for _ in range(int(ALARM_END_TIME + self._grace) // 10):
            if judge.open_alarms(self.fleet.inbox, self.fleet.record):
                self.wait(10)
        alarms = judge.open_alarms(self.fleet.inbox, self.fleet.record)
        judge.need(not alarms, f"W5 no end of {alarms}")
        judge.need(self._is_whole(), "W4 the servers do not all see each other")
        judge.calmed()
        self._judge_late_events()
        for site in self._story.sites:
            attempt = self.fire(f"{site}1", "job")
            is_plain = attempt.status == 200 and "Warning" not in attempt.answer
            judge.need(is_plain, f"W4 {site} cannot fire everywhere")

    def _judge_late_events(self) -> None:
        for event in self.judge.events:
            owed, event.owed = event.owed, set()
            if owed and self._is_retained(event, f"{event.home}1"):
                states = self._states(event, f"{event.home}1")
                self.judge.need(
                    states == self._states(event, f"{event.home}0")
                    or self.judge.has_lost_disk(event),
                    f"W13 the agents of {event.home} disagree about {event.version}",
                )
                for site in sorted(owed):
                    state = states.get(site, "")
                    self.covered[f"debt: {state or 'none'}"] += 1
                    is_there = self._is_retained(event, f"{site}0")
                    self.judge.settled(event, site, state, is_retained_there=is_there)

    def _listed(self, event: Event, at: str) -> list[dict[str, Any]]:
        status, body = self.sites.request(at, "GET", "/v1/event/retained")
        events = json.loads(body)["Events"] if status == 200 else []
        return [one for one in events if one["ID"] == _id_of(event)]

    def _is_retained(self, event: Event, at: str) -> bool:
        return bool(self._listed(event, at))

    def _states(self, event: Event, at: str) -> dict[str, str]:
        debts = (one.get("Datacenters", {}) for one in self._listed(event, at))
        return {site: debt["State"] for by_site in debts for site, debt in by_site.items()}

    def _is_whole(self) -> bool:
        sites = self._story.sites
        views = (self.sites.get(f"{site}0", "/v1/agent/members?wan=1") for site in sites)
        return all([one["Status"] for one in view] == [ALIVE] * len(sites) for view in views)

    def _cut_off(self, site: str) -> set[str]:
        return self._cut - {site} if site in self._cut else set()

    def _excuse(self, observers: str, sites: str) -> None:
        for observer in observers:
            self.judge.unknown[observer].update(sites)

    def _forget_peers(self, site: str) -> None:
        """A server will start with only its seeds. It cannot always tell that a site is missing."""
        sites = self._story.sites
        self.judge.blank.add(site)
        if self._story.one_seed and site == sites[0]:  # its only seed is itself
            self._excuse(site, sites)
        if (
            len(sites) > 2 and len(self.judge.blank) > 1
        ):  # two may meet, and neither knows the third
            self._excuse("".join(self.judge.blank), sites)

    def _send(self, event: Event, at: str) -> Attempt:
        fleet = self.fleet
        ident = _id_of(event)
        retain = "&retain" if event.name == "deploy" else ""
        target = f"/v1/event/fire/{event.name}?dc=*&id={ident}&{event.options}{retain}"
        is_retained = bool(retain and event.home) and self._is_retained(event, at)
        attempt = Attempt(event, at, fleet.now, self._cut_off(at[0]))
        self.judge.asked(attempt, is_retained=is_retained)
        payload = event.version.encode()
        request = fleet.loop.create_task(
            fleet.request(at, "PUT", target, payload, on_sent=self._requests.append)
        )
        is_disturbed = bool(self._soon)
        if is_disturbed:
            seconds, *step = self._soon
            self._soon = ()
            self.wait(seconds)
            self.take(*step)
            attempt.cut_off &= self._cut_off(at[0])
        attempt.status, body = self.sites.run(asyncio.wait_for(request, None))
        if attempt.status in {200, 502}:
            attempt.answer = json.loads(body)
        elif is_disturbed:  # the agent may have died halfway
            event.possible.update(self._story.sites)
            if retain and at in fleet.running and self.judge.up_since[at] <= attempt.at:
                self.judge.owe(attempt, self._story.sites)  # only its client has gone
        told = (*attempt.results, attempt.errors, attempt.answer.get("Receipts"))
        fleet.note(f"  {event.version}: {attempt.status} {told if attempt.answer else body!r}")
        self.covered[f"event: status {attempt.status}"] += 1
        self.covered["event: warning"] += "Warning" in attempt.answer
        self.judge.answered(attempt)
        if retain and not is_disturbed:
            self.judge.retained(attempt, self._retained(attempt))
        return attempt

    def _retained(self, attempt: Attempt) -> dict[str, list[str]]:
        """Return by site what is retained at the agent that took a request."""
        ids = {}
        for site, result in attempt.results.items():
            if result["ID"]:
                agent = attempt.agent if site == attempt.agent[0] else f"{site}0"
                events = self.sites.get(agent, "/v1/event/retained")["Events"]
                ids[site] = [one["ID"] for one in events]
        return ids


def _id_of(event: Event) -> str:
    return str(uuid.uuid5(uuid.NAMESPACE_DNS, event.version))
