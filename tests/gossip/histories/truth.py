"""What really happened in a history, and what each member is therefore owed.

The model imports nothing of the product, and has no messages, clocks or timers. A step creates a
*fact*. Members that can reach each other share their facts, and a disk keeps them. Any outcome but
the true one is a violation, unless the facts show one of the reasons in `Excuse`.
"""

from enum import Enum
from typing import NamedTuple

FOUNDERS = "abc"
STARTS = ("restart", "return", "wipe", "new")


class Excuse(Enum):
    """Each value begins an item of "What is not guaranteed" in docs/protocol.md."""

    UNHEARD = "A leave that no running member knows of"
    UNWITNESSED = "A crash without a witness"
    UNORDERED = "The order of a leave and a life that knew nothing of each other"
    UNLISTED = "That a member that left is listed"
    NO_HOLDER = "Delivery of an event that no surviving member has"
    BEFORE_JOIN = "That a newcomer always skips the past"
    STRANGER = "Events between two answers to a join"


class Fact(NamedTuple):
    step: int
    member: str
    kind: str
    """One of: start; up (its holder would miss the member); crash; end (it left or was removed); event."""


class Truth:
    def __init__(self, *, is_slow):
        self.is_slow = is_slow  # whether a step leaves time to notice a crash
        self.step = 0
        self.running = set(FOUNDERS)
        self.apart = None  # the member that is cut off or paused
        self.paused = None
        self.facts = {Fact(0, name, kind) for name in FOUNDERS for kind in ("start", "up")}
        self.knows = {name: set(self.facts) for name in FOUNDERS}
        self.joined = dict.fromkeys(FOUNDERS, 0)  # the step at which each disk first met another
        self.skips = {}  # for a newcomer: the events that all its first contacts had
        self.unaware = {}  # for each event: the newcomers that had not yet heard of its sender
        self.blind_ends = set()  # their authors had missed a start of the member
        self.unstored = set()  # force-leaves that may still wait for the verdict on their member

    def side(self, name):
        """Return the running members that a member can reach, and itself if it runs."""
        return {other for other in self.running if (other == self.apart) == (name == self.apart)}

    def about(self, member, *kinds, known_to=None):
        facts = self.knows[known_to] if known_to else self.facts
        return {fact for fact in facts if fact.member == member and fact.kind in kinds}

    # What happens

    def do(self, verb, name=None, target=None):
        self.step += 1
        if verb in {"leave", "crash", "restart"}:
            self.knows[name] -= self.unstored
        if verb in STARTS:
            self._start(name, has_disk=verb in {"restart", "return"})
        elif verb in {"force", "prune"}:
            self._end(target, author=name)
        elif verb == "leave":
            self._end(name, author=name)
            self.knows[name] = {fact for fact in self.knows[name] if fact.kind != "up"}
            self.running.remove(name)
        elif verb == "crash":
            self.facts.add(Fact(self.step, name, "crash"))
            self.running.remove(name)
        else:  # cut, pause or heal
            self.apart = name
            self.paused = name if verb == "pause" else None
        self._share()

    def fire(self, name):
        event = self._tell(name, Fact(self.step, name, "event"))
        self.unaware[event] = {
            new for new in self.skips if not self.about(name, "start", known_to=new)
        }
        return event

    def _tell(self, author, fact):
        self.facts.add(fact)
        for hearer in self.side(author):
            self.knows[hearer].add(fact)
        return fact

    def _start(self, name, *, has_disk):
        if not has_disk:
            self.knows[name] = set()
            self.joined.pop(name, None)
            self.skips.pop(name, None)
        self.running.add(name)
        self._tell(name, Fact(self.step, name, "start"))

    def _end(self, member, author):
        end = self._tell(author, Fact(self.step, member, "end"))
        if not self.about(member, "start") <= self.knows[author]:
            self.blind_ends.add(end)
        if author != member and not self.is_slow:
            self.unstored.add(end)

    def _share(self):
        before = {name: set(known) for name, known in self.knows.items()}
        for name in self.running - {self.paused}:
            contacts = [before[other] for other in self.side(name) - {name}]
            if contacts and name not in self.joined:
                self.joined[name] = self.step
                self.skips[name] = set.intersection(*contacts)
            shared = before[name].union(*contacts)
            for fact in shared:
                if fact.kind != "up" and (fact.kind != "event" or self.is_owed(name, fact)):
                    self.knows[name].add(fact)
            for crash in self.facts if self.is_slow else ():
                if (
                    crash.kind == "crash"
                    and crash._replace(step=crash.step - 1, kind="up") in shared
                ):
                    self.knows[name].add(crash)
            self._tell(name, Fact(self.step, name, "up"))

    # The verdicts, once all is healed and calm. Each is None, an `Excuse`, or a violation's text.

    def judge_status(self, observer, member, listed):
        """Judge how a member is listed: as alive, leaving, left, failed or unlisted."""
        known = set().union(*(self.knows[name] for name in self.running))
        ends = self.about(member, "end")
        lives = self.about(member, "up", "crash")
        violation = f"{observer} lists {member} as {listed}"
        if member in self.running:
            return None if listed == "alive" else violation
        if listed in {"alive", "leaving"}:
            return violation

        if final_ends := {end for end in ends if end.step > max(lives).step}:
            if listed != "failed":
                return Excuse.UNLISTED if listed == "unlisted" else None
            if not final_ends & known:
                return Excuse.UNHEARD
            return Excuse.UNORDERED if final_ends & known <= self.blind_ends else violation

        if listed == "failed":
            return None
        if not any(all(life.step > end.step for end in ends) for life in lives & known):
            return Excuse.UNWITNESSED
        return violation if ends <= self.knows[member] else Excuse.UNORDERED

    def is_owed(self, name, event):
        """Whether an event was fired since a member's disk first met another."""
        return name in self.joined and event.step >= self.joined[name]

    def judge_event(self, name, event, deliveries, *, is_reported):
        """Judge how often a member got an event, and whether it was told of the event's loss."""
        what = f"{event.member}'s event of step {event.step}"
        is_held = event in self.knows[name]
        if deliveries > 1:
            return f"{name} got {what} twice"
        if deliveries and is_reported:
            return f"{name} got {what}, and was told that it is lost"
        if is_held or self.is_owed(name, event):
            if deliveries:
                return None
            if is_reported or not is_held:
                return Excuse.NO_HOLDER
            return Excuse.STRANGER if name in self.unaware[event] else f"{name} lost {what}"
        if not deliveries and not is_reported:
            return None
        if event in self.skips.get(name, ()):
            return f"{name} did not skip {what}"
        return Excuse.BEFORE_JOIN
