"""The story that follows from a seed: one change or two, and the order in which machines meet."""

from itertools import count, product
from random import Random
lazy from collections.abc import Callable, Sequence

from tests.agent.deployments.moves import steps
from tests.agent.deployments.moves.story import BORDERS, HOSTS, Story

__all__ = ["CHANGES", "changes_of", "draw"]

FALSE_START = 1
"""A machine with this lead starts twice, and must remember what its first start has noticed."""
LEADS = (0, 0, 0, FALSE_START, 6, 6, 50)
"""Seconds between two starts. After 45 s, a lone member stops waiting for its pool."""
BACKLOG = 12
"""So many events keep a handler busy beyond the next stop."""


class _Author:
    """Writes one story. Each change happens to the same pool, so that two of them meet."""

    def __init__(self, rng: Random) -> None:
        self.steps: list[steps.Step] = []
        self._rng = rng
        self._pool, self._other = rng.sample(sorted(HOSTS), 2)
        self._hosts = {pool: list(names) for pool, names in HOSTS.items()}
        self._own = self._hosts[self._pool]
        self._stopped: list[str] = []
        self._twins: set[str] = set()  # they share a node ID, so they must stay in different pools
        self._numbers = count(1)

    def write(self, changes: Sequence[str]) -> None:
        rng = self._rng
        for pool in rng.sample(sorted(HOSTS), 2):
            name = HOSTS[pool][0]
            self.steps.append(steps.Fire(name, f"job{next(self._numbers)}", rng.choice((1, 3, 9))))
            self._deploy(name)
        for number, change in enumerate(changes):
            if number and rng.random() < 0.5:
                self._settle()
            CHANGES[change](self)
        self._settle()
        if rng.random() < 0.3:
            self._deploy(rng.choice(self._own))
        if rng.random() < 0.6 or changes[-1] == "leak":
            self.steps.append(steps.Adopt(self._pool))
        self.steps += map(steps.Discard, HOSTS)
        # The pool must be fit for ordinary life again.
        if rng.random() < 0.5:
            self._deploy(rng.choice(self._own))
        self._stop(rng.choice(self._own))
        self._add(self._pool)

    # Parts of changes

    def _deploy(self, name: str) -> None:
        """Most deployments are retained. Some are followed by one that is not."""
        for retain in self._rng.choice([[True]] * 6 + [[True, False], [False]]):
            version = f"v{next(self._numbers)}"
            self.steps.append(steps.Deploy(name, version, retain, self._rng.choice((0, 0, 2))))

    def _new_name(self, pool: str) -> str:
        name = f"n{next(self._numbers)}"
        self._hosts[pool].append(name)
        self._stopped.append(name)
        return name

    def _add(self, pool: str) -> str:
        name = self._new_name(pool)
        self.steps.append(steps.Add(name, pool))
        return name

    def _stop(self, *names: str) -> None:
        step = self._rng.choice((steps.Stop, steps.PowerCut))
        running = [name for name in names if name not in self._stopped]
        self.steps += map(step, running)
        self._stopped += running

    def _fall_behind(self, names: Sequence[str]) -> None:
        """Fire events that some of these machines cannot run before they stop."""
        rng = Random(f"behind {self.steps}")  # so that the rest of the story does not depend on it
        away = rng.choice(names)
        pool = next(hosts for hosts in self._hosts.values() if away in hosts)
        others = [name for name in pool if name != away and name not in self._stopped]
        if not others:
            return
        size = rng.choice((1, BACKLOG))
        if size != BACKLOG and away not in self._stopped:
            self.steps.append(rng.choice((steps.Stop, steps.PowerCut))(away))
            self._stopped.append(away)
        self.steps.append(steps.Fire(others[0], f"job{next(self._numbers)}", size))

    def _some(self, names: Sequence[str]) -> list[str]:
        return self._rng.sample(names, min(len(names), self._rng.choice((1, 1, 2))))

    def _start(self, *names: str) -> None:
        for name in names:
            self._stopped.remove(name)
            self.steps.append(steps.Start(name))

    def _settle(self) -> None:
        """Start the stopped machines in any order. Some may meet each other before the rest."""
        rng = self._rng
        rng.shuffle(self._stopped)
        if self._stopped and rng.random() < 0.4:
            self.steps.append(steps.Isolate(tuple(self._stopped[:2])))
        for name in self._stopped:
            lead = rng.choice(LEADS)
            self.steps.append(steps.Start(name, lead))
            if lead == FALSE_START:
                self.steps += steps.PowerCut(name), steps.Start(name, lead)
        self._stopped.clear()
        self.steps.append(steps.Calm())

    def _move(self, source: str, target: str) -> None:
        names = self._some([name for name in self._hosts[source] if name not in self._twins])
        while len(self._hosts[source]) < len(names) + 2:
            self._start(self._add(source))
        self._fall_behind(names)
        self._stop(*names)
        for name in names:
            self.steps.append(steps.Move(name))
            self._hosts[source].remove(name)
            self._hosts[target].append(name)

    # Changes

    def restart(self) -> None:
        self._fall_behind(self._own)
        self._stop(*self._own)
        if self._rng.random() < 0.5:
            self._add(self._pool)

    def rename(self) -> None:
        names = self._some(self._own)
        self._stop(*names)
        self.steps += map(steps.Rename, names)

    def new_id(self) -> None:
        """Only the ID is new. With another name or key as well, the disk would be a copy."""
        if self._stopped:
            self._settle()
        name = self._rng.choice(self._own)
        self._fall_behind([name])
        self._stop(name)
        self.steps.append(steps.NewId(name))
        self._start(name)

    def copy(self) -> None:
        source = self._rng.choice(self._own)
        self.steps.append(steps.Copy(source, self._new_name(self._pool), self._pool))

    def clone(self) -> None:
        for source in self._some(self._hosts[self._other]):
            name = self._new_name(self._pool)
            keeps_id = source not in self._twins and self._rng.random() < 0.4
            if keeps_id:
                self._twins |= {source, name}
            self.steps.append(steps.Copy(source, name, self._pool, keeps_id))

    def move_in(self) -> None:
        self._move(self._other, self._pool)

    def move_out(self) -> None:
        self._move(self._pool, self._other)

    def wipe(self) -> None:
        """Somebody may deploy at the rebuilt machine before its pool has found it."""
        name = self._rng.choice(self._own[:2])
        self._stop(name)
        self.steps.append(steps.Wipe(name))
        if self._rng.random() < 0.8:
            self.steps.append(steps.Isolate((name,)))
            self._start(name)
            self._deploy(name)

    def leak(self) -> None:
        self.restart()
        self.steps.append(steps.ChangeKey(self._pool))

    def datacenter(self) -> None:
        self.restart()
        self.steps.append(steps.RenameDatacenter(self._pool))

    def rotate(self) -> None:
        if self._stopped:
            self._settle()
        self.steps.append(steps.Rotate(self._pool, configures=self._rng.random() < 0.5))
        self._stop(*self._some(self._own))

    def replace(self) -> None:
        old = list(self._own)
        self._add(self._pool)
        self._add(self._pool)
        self._settle()
        for name in old:
            self.steps.append(steps.Retire(name))
            self._own.remove(name)
        self._stop(*self._some(self._own))

    def stand_in(self) -> None:
        """New machines get a deployment while all old ones are off."""
        self._stop(*self._own)
        self._start(self._add(self._pool), self._add(self._pool))
        self._deploy(self._own[-1])


CHANGES: dict[str, Callable[[_Author], None]] = {
    "restart": _Author.restart,
    "rename": _Author.rename,
    "copy": _Author.copy,
    "clone": _Author.clone,
    "move-in": _Author.move_in,
    "move-out": _Author.move_out,
    "wipe": _Author.wipe,
    "leak": _Author.leak,
    "datacenter": _Author.datacenter,
    "rotate": _Author.rotate,
    "replace": _Author.replace,
    "stand-in": _Author.stand_in,
    "new-id": _Author.new_id,
}


def changes_of(seed: int) -> tuple[str, ...]:
    """Consecutive seeds go through each change alone, and then through each ordered pair."""
    pairs = list(product(CHANGES, repeat=2))
    Random(0).shuffle(pairs)  # so that a short search is varied too
    plots = [*product(CHANGES), *pairs]
    return plots[(seed - 1) % len(plots)]


def draw(seed: int, changes: Sequence[str] = ()) -> Story:
    """Return the story of a seed, with these changes instead of its own."""
    rng = Random(f"moves {seed}")
    changes = changes or changes_of(seed)
    author = _Author(rng)
    author.write(changes)
    needs_key = "leak" in changes or "rotate" in changes
    border = rng.choice([one for one in BORDERS if one != "keyless" or not needs_key])
    # Stand-ins could not find each other through a seed that is off.
    has_one_seed = "stand-in" not in changes and rng.random() < (0.8 if "wipe" in changes else 0.3)
    return Story(author.steps, border, has_one_seed, seed)
