"""Judges a story by when each event was fired, confirmed and run: E15 to E17, and S25.

It imports nothing of the product, and sees no Lamport time and no floor.
"""

from collections import Counter
from dataclasses import dataclass, field
from math import inf
lazy from collections.abc import Callable, Mapping

__all__ = ["Witness"]

AGE_ERROR = 0.3
"""Seconds by which an age can be too low, because it counts from the arrival of the gossip."""
QUEUE_TIME = 2.0
"""Seconds after which a sender that lists only itself gives up the gossip of an event."""
BURST = 0.25
"""A run that begins within this many seconds of the one before belongs to the same burst."""
BURST_WAIT = 0.5
"""Seconds that a burst spends on syncs. Its further runs need not wait for theirs."""
BURST_SYNCS = 2
"""The syncs whose runs a power cut may then repeat."""


@dataclass(eq=False)
class _Memory:
    """What a member can remember: all its processes if it has files, and otherwise one."""

    name: str
    has_files: bool
    started_at: float
    has_asked: bool = False
    """It has dialed, or was dialed by a pool that does not know it. Its start no longer counts."""
    has_returned: bool = False
    """An earlier process had its name."""
    is_unlisted: bool = False
    """A member that may dial it from its snapshot does not list it."""
    contact_at: float = inf
    came_at: float = inf
    """It is owed the events from then on. Set at its first contact."""
    runs: dict[int, float] = field(default_factory=dict)
    may_repeat: set[int] = field(default_factory=set)
    told: int = 0
    """Events that were reported to it as missed."""
    shown: set[int] = field(default_factory=set)
    """The events that its first contact's state shows to be old."""
    peers: set[str] = field(default_factory=set)
    """The members that it has listed as alive."""
    former_peers: frozenset[str] = frozenset()
    """Those of them that an earlier process has listed."""


@dataclass
class _Event:
    sender: _Memory
    fired_at: float
    clock_error: float
    is_large: bool
    was_alone: bool
    """The sender listed no other member as alive."""
    gossiped_at: dict[str, float] = field(default_factory=dict)
    """When gossip brought it to each member that had not run it yet."""
    confirmed_at: float = inf
    """The event took its place at some time between `fired_at` and this."""


def _may_be_below_floor(event: _Event, memory: _Memory) -> bool:
    """Whether a member has restarted without files, and the sender's event clock was behind."""
    has_forgotten = memory.has_returned and not memory.has_files
    return has_forgotten and event.fired_at < event.sender.contact_at


class Witness:
    """Hears what happens, at the true time that `clock` returns.

    Attributes:
        violations: each begins with its rule's number.
        covered: how often each situation happened.
    """

    def __init__(self, clock: Callable[[], float], sync_time: float) -> None:
        self.violations: list[str] = []
        self.covered: Counter[str] = Counter()
        self._clock = clock
        self._sync_time = sync_time
        self._events: list[_Event] = []
        self._memories: dict[str, _Memory] = {}
        self._first_starts: dict[str, tuple[float, float]] = {}  # the true time, and the date
        self._old_runs: list[tuple[str, int, str | None]] = []
        self._removed: dict[str, set[str]] = {}  # who has shown each dead member as removed

    def violated(self, rule: str, text: str) -> None:
        """Note a violation."""
        self.violations.append(f"{rule} at {self._clock():.3f}: {text}")

    # Members

    def started(self, name: str, clock_error: float, *, has_files: bool) -> None:
        """A process starts."""
        now = self._clock()
        if has_returned := name in self._memories:
            self.covered["returns_with_files" if has_files else "returns_without_files"] += 1
        self._first_starts.setdefault(name, (now, now + clock_error))
        if not (has_files and has_returned):
            self._memories[name] = _Memory(name, has_files, now)
        memory = self._memories[name]
        memory.started_at, memory.has_returned, memory.has_asked = now, has_returned, False
        memory.former_peers = frozenset(memory.peers)
        self._removed.pop(name, None)
        for observers in self._removed.values():
            observers.discard(name)

    def lost_power(self, name: str) -> None:
        """A machine loses power. It may forget a contact, and repeat the last runs of a flood."""
        memory, syncs = self._memories[name], BURST_SYNCS * self._sync_time
        unsynced_from = self._clock() - syncs
        if memory.contact_at >= unsynced_from:  # `join` does not wait for a sync
            memory.contact_at = memory.came_at = inf
        before = burst_from = -inf
        for number, at in memory.runs.items():
            if at - before > BURST + syncs:
                burst_from = at - syncs  # its first run has waited too
            elif at >= unsynced_from and before - burst_from >= BURST_WAIT:
                memory.may_repeat.add(number)
            before = at

    def dials(self, name: str, other: str, *, is_stranger: bool) -> None:
        """A member dials another. `is_stranger`: it has company, and does not list the other."""
        dialer, dialed = self._memories[name], self._memories[other]
        dialer.has_asked = True
        dialed.has_asked |= is_stranger
        if dialer.came_at == dialed.came_at == inf:
            self.covered["newcomers_met_first"] += 1
        elif dialer.came_at == inf:
            self.covered["newcomers_dialing"] += 1
        elif dialed.came_at == inf:
            self.covered["newcomers_dialed"] += 1
        for one, contact in ((dialer, dialed), (dialed, dialer)):
            if one.came_at == inf:
                one.shown = {n for n in contact.runs if one.has_asked or self._is_aged(n, one)}

    def _is_aged(self, number: int, memory: _Memory) -> bool:
        """Whether a state shows that an event is older than a member that counts from its start.

        A state has no large events.
        """
        event = self._events[number]
        return not event.is_large and event.confirmed_at < memory.started_at - AGE_ERROR

    def has_contact(self, name: str) -> None:
        """A member has exchanged states with another."""
        memory = self._memories[name]
        if memory.came_at == inf:
            memory.contact_at = self._clock()
            is_stranger = memory.has_asked or memory.is_unlisted
            memory.came_at = memory.contact_at if is_stranger else memory.started_at

    # Events

    def fired(self, name: str, clock_error: float, *, large: bool, alone: bool) -> int:
        """A member calls `fire`. Return the event's number."""
        self._events.append(_Event(self._memories[name], self._clock(), clock_error, large, alone))
        self.covered["fired_by_wrong_clocks"] += bool(clock_error)
        return len(self._events) - 1

    def confirmed(self, number: int) -> None:
        """That call returns."""
        self._events[number].confirmed_at = self._clock()

    def missed(self, name: str, count: int) -> None:
        """A member is told that it has missed events."""
        self._memories[name].told += count

    def hears_gossip(self, name: str, number: int) -> None:
        """Gossip brings an event to a member."""
        if number not in self._memories[name].runs:
            self._events[number].gossiped_at.setdefault(name, self._clock())

    def ran(self, name: str, number: int) -> None:
        """A handler begins."""
        memory, event = self._memories[name], self._events[number]
        if event.confirmed_at < self._first_starts[name][0]:
            self._old_runs.append((name, number, self._excuse(memory, number)))
        if number in memory.runs and number not in memory.may_repeat:
            self.violated("E16", f"{name} runs event {number} twice")
        memory.may_repeat.discard(number)
        memory.runs.pop(number, None)  # keeps them in order
        memory.runs[number] = self._clock()

    def close(self, running: list[str]) -> None:
        """Judge what the members have run, once all have met and had time to catch up."""
        self._judge_old_runs()
        self._judge_losses([self._memories[name] for name in running])

    def _excuse(self, memory: _Memory, number: int) -> str | None:
        """Name the limit that lets a member run an old event, or return "" if none shows yet.

        None means that nothing can excuse it, because the first contact's state showed the event.
        """
        event = self._events[number]
        start, date = self._first_starts[memory.name]
        if number in memory.shown:
            return None
        if event.confirmed_at + event.clock_error >= date:
            return "misdated"
        if not memory.has_files and memory.started_at > start:
            return "after_restart"
        if memory.started_at > memory.came_at and date > start:
            return "misdated"  # it has dropped the stored date of its entry, which lay ahead
        if event.sender.name in memory.former_peers:
            return "former_peer"
        if self._memories[event.sender.name] is not event.sender:
            return "namesake"  # the sender's next process lacks the event, and vouches for its name
        is_given_up = event.fired_at + QUEUE_TIME < min(start, event.sender.contact_at)
        if event.was_alone and not is_given_up and (memory.runs or memory.shown):
            return "queued"  # until the sender had company, and gossip has no age
        return ""

    def _judge_old_runs(self) -> None:
        """E15. It waits for the end, because a member passes an event on before it runs it."""
        for name, number, excuse in self._old_runs:
            event, (start, _) = self._events[number], self._first_starts[name]
            ends = name, event.sender.name
            # Gossip has no age, so a third member that got it so passes the event on as young.
            is_late = any(at > start for one, at in event.gossiped_at.items() if one not in ends)
            if excuse or (excuse is not None and is_late):
                self.covered[f"old_runs_{excuse or 'gossiped_late'}"] += 1
            else:
                early = start - event.fired_at
                self.violated("E15", f"{name} ran event {number}, {early:.3f} s older than itself")

    def _judge_losses(self, memories: list[_Memory]) -> None:
        """E17. A notice has only a count, so it may stand for any event."""
        held = [
            (number, event)
            for number, event in enumerate(self._events)
            if event.confirmed_at < inf
            and any(event.sender is m or number in m.runs for m in memories)
        ]
        for memory in memories:
            owed = [number for number, event in held if event.fired_at >= memory.came_at]
            lacking = [number for number in owed if number not in memory.runs]
            self.covered["events_owed"] += len(owed)
            if excused := [n for n in lacking if _may_be_below_floor(self._events[n], memory)]:
                self.covered["losses_below_floor"] += len(excused)
                lacking = [number for number in lacking if number not in excused]
            if len(lacking) > memory.told:
                text = f"{memory.name} never ran events {lacking}, and was told of {memory.told}"
                self.violated("E17", text)

    # Force-leaves

    def forced(self, name: str, dead: str) -> None:
        """A member force-leaves another, whose process has ended."""
        self._removed.setdefault(dead, set()).add(name)

    def lists(self, name: str, statuses: Mapping[str, str]) -> None:
        """Note a member's list, which has the statuses in lower case, and judge S25."""
        own = self._memories[name]
        own.peers.update(other for other, status in statuses.items() if status == "alive")
        if own.has_files and own.has_returned and list(statuses.values()).count("alive") > 1:
            for other in self._memories.values():
                other.is_unlisted |= other.has_returned and other.name not in statuses
        for dead, observers in self._removed.items():
            status = statuses.get(dead)
            if status in {"leaving", "left"}:
                observers.add(name)
            elif status is not None and name in observers:
                observers.remove(name)
                self.violated("S25", f"{name} lists {dead} as {status} after its force-leave")
