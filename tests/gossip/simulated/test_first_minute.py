"""Searches the first minute of a member: no event since it was listed is lost without a notice.

A seed draws how the member joins, its path, stalls, and who dies or is cut off meanwhile. Events
are fired throughout. ``python -m tests.gossip.simulated.test_first_minute FIRST COUNT`` tries more.
"""

import sys
from collections import Counter, defaultdict
from math import inf
from random import Random

import pytest

from gossip.events import EventsMissed, MemberStatus, UserEvent
from simulations.world.disk import Disk
from simulations.world.network import Rejection
from tests.gossip.simulated.test_late_network import FOUNDERS, Story
from tests.support.seeds import SHIFT

pytestmark = pytest.mark.slow

WAYS = ("seed", "retry_join", "dialed", "snapshot", "lost disk")
PATHS = ("open", "narrow", "narrow", "late", "UDP alone", "TCP alone")
STALLS = ("", "", "", "n", "a", "abcn")
MISHAPS = ("", "", "dies", "is cut off")
SILENT_SEEDS = range(6, sys.maxsize, 8)
"""The runs with a silent seed. They are not drawn, so that the other runs keep their draws."""
MINUTE = 60.0
STEP = 0.25
SEEDS = (0, 1, 2, 3, 4, 5, 6, 149, 330, 343, 444, 457, 460)
"""On 0.9.4, 330, 444, 457 and 460 lose events to a brief state. 149 and 343 meet an exception.

6 has a silent seed, and loses events if an ended dial still holds back brief states.
"""


class FirstMinute(Story):
    """The founders a, b and perhaps c, and the member n. Its seed is a, or the silent s."""

    def __init__(self, seed):
        dice = self.dice = Random(f"first minute {seed}")
        super().__init__(seed, dice.choice(["ab", "ab", "abc"]))
        self.way, self.path, self.stalling, self.mishap = map(
            dice.choice, (WAYS, PATHS, STALLS, MISHAPS)
        )
        if seed in SILENT_SEEDS:
            self.way = "silent seed"
        self.began = None
        self.first = defaultdict(lambda: inf)
        """When n first got a probe and a whole state, and when it first gave up an answer."""
        self.sent = Counter()
        self.due = []
        """The name, sender, sequence number and time of each event since n was listed."""

    def __str__(self):
        return f"{self.way}, {self.path}, stalls {self.stalling or '-'}, {self.mishap or '-'}"

    def play(self):
        if self.way in {"snapshot", "lost disk"}:
            self.start("n")
        for _ in range(6):
            self.fire_one(size=400)
        self.run(self.dice.uniform(5, 35))
        if "n" in self.hosts:
            self.kill(self.hosts["n"])
            self.run(self.dice.choice([1, 30]))
        self.began = self.now
        self.narrow_the_path(self.dice.uniform(3, 45))
        self.arrive()
        for name in self.stalling:
            self.stall(name, self.dice.choice([0.15, 0.4, 1]), self.dice.choice([0.02, 0.5, 2]))
        if self.mishap:
            self.at(self.now + self.dice.uniform(0, 20), self.suffer)
        while self.now < self.began + MINUTE:
            self.run(STEP)
            if self.dice.random() < STEP / 2:
                self.fire_one(large=self.dice.random() < 0.1)
        self.run(10)
        self.open_the_path()
        self.network.mend()
        self.run(150)

    def founders(self):
        return [host for host in self.running() if host.name in FOUNDERS]

    def fire_one(self, **options):
        sender = self.dice.choice(self.founders())
        if sender.paused_until > self.now:
            return
        is_due = self.is_listed_by(sender)
        self.event(sender.name, "job", **options)
        self.sent[sender.name] += 1
        if is_due:
            self.due.append((self.fired[-1], sender.name, self.sent[sender.name], self.now))

    def is_listed_by(self, sender):
        """A record of an earlier process that has lost its disk says nothing about this one."""
        if self.began is None:
            return False
        member = self.hosts["n"]
        if self.way == "snapshot":
            return True
        if self.way == "lost disk" and not self.was_missed and not member.node.past.has_contact:
            return False
        return sender.statuses().get("n") is MemberStatus.ALIVE

    def arrive(self):
        seed = self.hosts["a"]
        self.was_missed = all(
            host.statuses().get("n") is not MemberStatus.ALIVE for host in self.founders()
        )
        if "n" in self.hosts:
            member = self.restart(self.hosts["n"], with_memory=self.way == "snapshot")
        else:
            member = self.add("n", disk=Disk())
        self.note_firsts(member)
        self.seeds.change([seed.address])
        if self.way == "silent seed":
            self.join_silent_seed(member)
        elif self.way in {"seed", "dialed"}:
            self.join_until_answered(*((member, seed) if self.way == "seed" else (seed, member)))
        else:
            self.seeds.retry_join(member)

    def note_firsts(self, member):
        """Note in `first` what the exceptions depend on."""

        def note(method, what, applies):
            inner = getattr(member.node.past, method)

            def outer(*arguments, **options):
                if applies(*arguments):
                    self.first[what] = min(self.first[what], self.now)
                inner(*arguments, **options)

            setattr(member.node.past, method, outer)

        note("merge", "whole state", lambda state, _at: not state.brief)
        note("note_join_ended", "lost answer", lambda _request, dial, _now: dial.is_unanswered)
        note("note_probe", "probe", lambda _at: True)

    def join_until_answered(self, dialer, other):
        """As somebody does who repeats a failed `gossip join`."""

        def repeat(exchange, _now):
            if exchange.error and dialer.running:
                self.at(self.now + self.dice.uniform(1, 15), self.give, dialer, dial)

        def dial():
            (exchange,) = self.join(dialer, other, ignore_old=dialer.node.past.is_new)
            exchange.on_done(repeat)

        dial()

    def join_silent_seed(self, member):
        """The seed takes the connection and never answers. After the timeout, a founder finds n."""

        def wait_for_founder(exchange, _now):
            if exchange.error:
                self.at(self.now + self.dice.uniform(1, 15), find)

        def find():
            founder = self.dice.choice(self.founders())
            self.give(founder, dial_briefly, founder)

        def dial_briefly(founder):
            exchanges, now = founder.node.membership.state_exchange, founder.node.local_time
            exchange = exchanges.dial(member.address, now, join=True)
            exchange.brief = True
            exchange.on_done(wait_for_founder)
            self.drain(founder)

        silent = self.add("s")
        self.pause(silent, 1e6)
        (exchange,) = self.join(member, silent, ignore_old=True)
        exchange.on_done(wait_for_founder)

    def narrow_the_path(self, seconds):
        def touches(source, target):
            return (source.name == "n") != (target.name == "n")

        match self.path:
            case "narrow":
                self.behind_black_hole = "n"
            case "late":
                self.network.cut("path", touches)
            case "UDP alone":
                self.network.firewall = lambda *ends: Rejection.ICMP if touches(*ends) else None
            case "TCP alone":
                self.network.cut("path", touches, udp_only=True)
        self.opens_at = self.now + seconds
        self.at(self.opens_at, self.open_the_path)

    def open_the_path(self):
        self.behind_black_hole = ""
        self.network.firewall = None
        self.network.mend("path")

    def stall(self, name, blocked, free):
        if name in self.hosts and self.now < self.began + MINUTE:
            seconds = self.dice.expovariate(1 / blocked)
            self.pause(self.hosts[name], seconds)
            self.at(
                self.now + seconds + self.dice.expovariate(1 / free),
                self.stall,
                name,
                blocked,
                free,
            )

    def suffer(self):
        victim = self.dice.choice(self.founders() if self.mishap == "dies" else self.running())
        self.mishap = f"{victim.name} {self.mishap} at {self.now - self.began:.1f}"
        if "dies" in self.mishap:
            self.kill(victim, machine=self.dice.random() < 0.5)
        else:
            self.network.partition("mishap", [[victim.name]])
            self.at(self.now + self.dice.choice([3, 15, 40]), self.network.mend, "mishap")

    def fates(self):
        """Return what became of each event that was due."""
        member = self.hosts["n"]
        got = Counter(event.name for event in member.told(UserEvent))
        missed = {
            (notice.origin, number)
            for notice in member.told(EventsMissed)
            for number in range(notice.first, notice.last + 1)
        }
        fates = {}
        for name, sender, number, at in self.due:
            if got[name] > 1:
                fates[name] = "REPEATED"
            elif got[name]:
                fates[name] = "delivered"
            elif (sender, number) in missed:
                fates[name] = "reported"
            else:
                fates[name] = self.exception(name, at) or "LOST"
        return fates

    def exception(self, name, at):
        """Name the exception of delivery.md that excuses a loss, if there is one."""
        if not any(event.name == name for one in self.founders() for event in one.told(UserEvent)):
            return "all who had it died"
        first = self.first
        has_reached_seed = self.way not in {"dialed", "silent seed"}
        if self.path == "narrow" and has_reached_seed and at <= first["whole state"]:
            if first["whole state"] < first["lost answer"]:
                return "a later join came before the first had timed out"
            if first["lost answer"] < first["probe"]:
                return "nobody probed it during its first attempt"
        return ""


@pytest.mark.parametrize("seed", SEEDS)
def test_each_event_since_the_member_was_listed_arrives_once_or_is_accounted_for(seed):
    story = FirstMinute(seed)
    story.play()
    fates = story.fates()
    assert SHIFT or "delivered" in fates.values()  # in other stories, its only seed may die first
    assert {name: fate for name, fate in fates.items() if fate.isupper()} == {}, story


def search(first, count):
    runs, events = Counter(), Counter()
    for seed in range(first, first + count):
        story = FirstMinute(seed)
        story.play()
        fates = story.fates()
        events.update(fates.values())
        runs.update(set(fates.values()))
        if wrong := [name for name, fate in fates.items() if fate.isupper()]:
            times = [round(at - story.began, 1) for name, _, _, at in story.due if name in wrong]
            print(f"seed {seed}: {story}, open at {story.opens_at - story.began:.1f}: {times}")
    print(f"events: {dict(events)}\nruns: {dict(runs)}")


if __name__ == "__main__":
    search(*map(int, sys.argv[1:]))
