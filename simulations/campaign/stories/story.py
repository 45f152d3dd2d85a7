"""What happens in a story, and how a seed draws it."""

from dataclasses import dataclass
from random import Random
from typing import Literal

__all__ = ["Act", "Story", "story_of"]

type Verb = Literal[
    "start", "join", "fire", "fire_large", "kill", "power_cut", "leave", "cut", "mend",
    "set_clock", "force_leave", "prune",
]  # fmt: skip

GAPS = (0.01, 0.05, 0.3, 1.0, 1.0, 3.0, 12.0)
"""Seconds between two acts. The shortest end within a sync, and the longest after a verdict."""
CLOCK_ERRORS = (-7200.0, -300.0, -20.0, 20.0, 300.0, 7200.0)
SYNC_TIMES = (0.002, 0.02, 0.1)
"""Seconds. All are below the time after which the library stops waiting for a disk."""
SCENES = 5
MOST_MEMBERS = 6
CROWD = (16, 22)
"""Machines that an outage takes: more than the survivors can probe before a leave is overdue."""
OUTAGE_EVERY = 6
"""One seed in this many has an outage."""


@dataclass(frozen=True)
class Act:
    """One act, and the seconds until the next. One that is impossible by then is left out.

    `who` joins or force-leaves `whom`. Both are names, separated by spaces.
    """

    do: Verb
    who: str = ""
    whom: str = ""
    then: float = 1.0

    def __str__(self) -> str:
        return f"{self.do} {self.who}{' -> ' * bool(self.whom)}{self.whom}, then {self.then:g} s"


@dataclass(frozen=True)
class Story:
    """The acts, and the machines on which they happen.

    Attributes:
        acts: in order. After them the site is healed, and all members meet.
        with_files: the members that have a snapshot and an event log.
        wrong_clock: a member and the seconds by which its clock is fast, until `set_clock`.
        sync_time: the seconds that each sync takes.
    """

    acts: tuple[Act, ...]
    with_files: frozenset[str] = frozenset()
    wrong_clock: tuple[str, float] = ("", 0.0)
    sync_time: float = 0.02

    @property
    def names(self) -> set[str]:
        """The members that start."""
        return {act.who for act in self.acts if act.do == "start"}

    def lines(self) -> list[str]:
        """Describe it."""
        name, error = self.wrong_clock
        files = " ".join(sorted(self.with_files)) or "nobody"
        clock = f"; the clock of {name} is off by {error:+g} s" if error else ""
        return [f"files: {files}; a sync takes {self.sync_time:g} s{clock}", *map(str, self.acts)]


def story_of(seed: int) -> Story:
    """Draw a seed's story. Its own generator leaves the seed's plan as it is."""
    rng = Random(f"story {seed}")
    author = _Author(rng)
    author.found()
    if seed % OUTAGE_EVERY == OUTAGE_EVERY - 1:
        author.outage()
    else:
        scenes = (author.newcomer, author.pair, author.restart, author.restart, author.cut)
        for scene in rng.choices(scenes, k=SCENES):
            scene()
    share = rng.choice((0.0, 0.5, 0.5, 1.0))
    with_files = frozenset(name for name in author.names if rng.random() < share)
    acts, wrong_clock = author.acts, ("", 0.0)
    if rng.random() < 0.5:  # only one: the library does not promise to outlast two
        wrong_clock = rng.choice(author.names), rng.choice(CLOCK_ERRORS)
        if rng.random() < 0.5:
            acts.insert(rng.randrange(len(acts)), Act("set_clock", wrong_clock[0]))
    return Story(tuple(acts), with_files, wrong_clock, rng.choice(SYNC_TIMES))


class _Author:
    """Writes scenes. Each ends with all of `names` running."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self.acts: list[Act] = []
        self.names: list[str] = []

    def found(self) -> None:
        """Begin with a pool of up to three, which usually has a past."""
        self._start_new()
        for _ in range(self._rng.randrange(3)):
            self.newcomer()

    def newcomer(self) -> None:
        """A new machine dials a member, or is dialed."""
        if len(self.names) < MOST_MEMBERS:
            member = self._rng.choice(self.names)
            self._meet(self._start_new(), member)

    def pair(self) -> None:
        """Two new machines meet each other before they meet the pool."""
        if len(self.names) + 2 <= MOST_MEMBERS:
            member = self._rng.choice(self.names)
            pair = self._start_new(), self._start_new()
            self._meet(*pair)
            self._meet(self._rng.choice(pair), member)

    def restart(self) -> None:
        """Some members end and return. Like a seed, each may wait until the pool dials it."""
        rng = self._rng
        names = rng.sample(self.names, rng.choice((1, 1, rng.randint(1, len(self.names)))))
        end: Verb = rng.choice(("kill", "power_cut", "power_cut", "leave"))
        self._add(end, " ".join(names))
        if end != "leave" and rng.random() < 0.2:
            self._add("force_leave", rng.choice(self.names), names[0])
        for name in names:
            self._add("start", name)
            if end == "leave" or rng.random() < 0.3:
                self._meet(name, rng.choice(self.names))

    def cut(self) -> None:
        """Some members are cut off, perhaps during another scene."""
        rng = self._rng
        self._add(
            "cut", " ".join(rng.sample(self.names, rng.randint(1, len(self.names) // 2 or 1)))
        )
        if rng.random() < 0.5:
            rng.choice((self.newcomer, self.restart))()
        self._add("mend")

    def outage(self) -> None:
        """Most machines lose power for good, and a survivor force-leaves them at once."""
        rng = self._rng
        crowd = [f"x{number}" for number in range(rng.randint(*CROWD))]
        for name in crowd:
            self.acts += Act("start", name, then=0), Act("join", name, self.names[0], then=0.05)
        self.acts.append(Act("mend", then=3))
        self._add("power_cut", " ".join(crowd))
        removal: Verb = rng.choice(("force_leave", "force_leave", "prune"))
        self._add(removal, rng.choice(self.names), " ".join(crowd))

    def _start_new(self) -> str:
        self.names.append(f"m{len(self.names)}")
        self._add("start", self.names[-1])
        return self.names[-1]

    def _meet(self, one: str, other: str) -> None:
        self._add("join", *self._rng.sample((one, other), 2))

    def _add(self, do: Verb, who: str = "", whom: str = "") -> None:
        """Add an act, and usually some events after it."""
        rng = self._rng
        self.acts.append(Act(do, who, whom, rng.choice(GAPS)))
        for _ in range(rng.choice((0, 1, 1, 2))):
            fire: Verb = "fire_large" if rng.random() < 0.25 else "fire"
            self.acts.append(Act(fire, rng.choice(self.names), then=rng.choice(GAPS)))
