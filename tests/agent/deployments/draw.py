"""Draws the story of a seed.

Each seed uses a random subset of the actions and traits (swarm testing). With all of them in every
story, two rare ones would hardly ever meet, and some fault would always hide a false status 0.

Odd seeds are about rollouts instead: each round has one, with some of the `troubles`.

To add an action, write a method of `_Author` that yields its steps, and list it in `_ACTIONS`.
"""

from dataclasses import replace
from random import Random
lazy from collections.abc import Callable, Collection, Iterator

from tests.agent.deployments import machines, people
from tests.agent.deployments.crashes import crash_round
from tests.agent.deployments.graces import GRACES, with_graces
from tests.agent.deployments.history import ANCHOR, VERDICT_TIME, Check, Handler
from tests.agent.deployments.sequels import SEQUELS
from tests.agent.deployments.story import Step, Story
from tests.agent.deployments.troubles import HEALTHY, TROUBLES, Trouble
from tests.agent.deployments.versions import BROKEN, LATE, SICK, SUFFIXES
from tests.agent.incidents.plan import DAYS

__all__ = ["FEATURES", "SEARCH_SEEDS", "draw"]

type _Steps = Iterator[Step]

SEARCH_SEEDS = 54
"""The full search has the seeds from 1 to this."""
ROUNDS = 3
"""Each has a few actions, and ends with a calm."""
ROLLOUTS = 4
"""The rounds of an odd seed."""
_STRIDE = 5
"""The distance between the troubles of two rounds, so that a story has unlike ones."""
MAX_MACHINES = 6
_PATTERNS = "^m", "^m.*$", "^m[0-24]$"
_PAUSES = (0.01, 0.1, 0.5, 1, 2, 6, 15)
"""Seconds after an action. Most are short, so that actions overlap."""
_FILES = (
    "events/outcomes", "events/outcomes", "events/cursors/*", "events/log", "events/log.retained",
    "events/rollouts", "serf/local.snapshot",
)  # fmt: skip
_TRAITS = {
    "retain": 0.7,
    "batch": 0.7,
    "healthy": 0.6,
    "two-apps": 0.5,
    "failing-handler": 0.3,
    "failing-check": 0.4,
    "slow-checks": 0.4,
    "ttl-checks": 0.25,
    "no-check": 0.25,
    "patterns": 0.4,
    "short-retention": 0.3,
    "expect-back": 0.5,
    "incident": 0.12,
}
"""What the fleet and its deployments may be like, with the share of the seeds that have it."""
_MISSED_ROTATION = "missed-rotation"
"""A further round, which needs a calm pool with a key. Every eighth seed has it."""
_CRASH_LOOP = "crash-loop"
"""A last round, which leaves the story before it as it is. Every fourth seed has it."""
_DAYS = "days"
"""Days pass twice, between the steps that the seed has anyway. No seed has it unless it is wanted."""
_RETRY = "retry"
"""A last round, in which new machines get the retries of a command. It too must be wanted."""
_GRACES = "graces"
"""A ``silence_grace``, and the rounds of `graces` after the seed's first. It too must be wanted."""
_ADDITIONS = (_CRASH_LOOP, _DAYS, _RETRY, _GRACES, *SEQUELS)
"""The features that have random streams of their own."""


def draw(seed: int, wanted: Collection[str] = ()) -> Story:
    """Return the story of a seed. It has the `wanted` `FEATURES` beside its own."""
    rng = Random(f"deployments {seed}")
    features = {name for name, share in _TRAITS.items() if rng.random() < share}
    features.update(rng.sample(list(_ACTIONS), rng.randint(3, 6)), wanted)
    is_troubled = seed % 2 and not set(wanted) - {*_TRAITS, *_ADDITIONS}
    if is_troubled:
        features -= {"incident", "two-apps", "failing-handler", "failing-check"} - set(wanted)
    if seed % 8 == 4:
        features.add(_MISSED_ROTATION)
    apps = ["web"] * (5 if "incident" in features else rng.randint(3, 4))
    if "two-apps" in features:
        apps[rng.randrange(len(apps))] = "api"
    author = _Author(rng, features, len(apps))
    steps = list(author.write_rollouts(seed // 2) if is_troubled else author.write())
    checks = [author.check() for _ in apps]
    if any(isinstance(one, people.Deploy) and one.version.endswith(LATE) for one in steps):
        # Only the gate notices such a failure at a check that cannot be run again.
        features.add("slow-checks")
        for index in range(len(checks) - 1):
            checks[index] = "ttl"
    grace = GRACES[seed % len(GRACES)] if _GRACES in features else 0.0
    if grace:
        steps = with_graces(Random(f"graces {seed}"), steps, len(apps), grace)
    if (seed % 4 == 2 and not grace) or _CRASH_LOOP in features:
        steps += crash_round(Random(f"crashes {seed}"), seed // 4, author.names)
    if _DAYS in features:
        _insert_days(Random(f"days {seed}"), steps)
    steps += _sequels(seed, wanted, author.names)
    if _RETRY in features:
        steps += _retry_round(Random(f"retry {seed}"), len(author.names))
    return Story(
        steps,
        apps=tuple(apps),
        checks=tuple(checks),
        check_interval=60.0 if "slow-checks" in features else 2.0,
        event_retention=15.0 if "short-retention" in features else 3600.0,
        expects_back="expect-back" in features,
        is_encrypted=_MISSED_ROTATION in features,
        seed=seed,
        grace=grace,
    )


def _sequels(seed: int, wanted: Collection[str], names: list[str]) -> _Steps:
    """Every fourth seed has two of the `SEQUELS`, in turn, unless graces or particular ones are wanted."""
    kinds = list(SEQUELS)
    if seed % 4 == 0 and set(wanted).isdisjoint((_GRACES, *SEQUELS)):
        wanted = [kinds[(seed // 4 + offset) % len(kinds)] for offset in (0, 2)]
    for kind in kinds:
        if kind in wanted:
            yield machines.Calm()
            yield from SEQUELS[kind](Random(f"{kind} {seed}"), names)


def _insert_days(rng: Random, steps: list[Step]) -> None:
    """Let days pass just before something ends or is judged, so that it has lasted for them."""
    ends = machines.Start, machines.Heal, machines.Calm, machines.Join, people.Resume
    places = [index for index, step in enumerate(steps) if isinstance(step, ends)]
    for index in sorted(rng.sample([*places, len(steps)], 2), reverse=True):
        steps.insert(index, machines.Days(rng.choice(DAYS), stops_clocks=rng.random() < 0.3))


def _retry_round(rng: Random, size: int) -> _Steps:
    """Yield a round that retries a retained deployment at two machines that joined after it.

    Before each machine joins, a newer deployment may be retained, or the first may be forgotten.
    `size` is the number of machines so far, from which the new ones get their names.
    """
    selectors = "", "", "web", "^m"
    first = people.Deploy("retried", rng.choice(selectors), retain=True)
    yield from (machines.Calm(), first, people.AwaitCommands())
    for name in (f"m{size}", f"m{size + 1}"):
        if rng.random() < 0.4:
            to = rng.choice((first.to, "api", *selectors))
            yield from (people.Deploy(f"before-{name}", to, retain=True), people.AwaitCommands())
        elif rng.random() < 0.15:
            yield people.Forget(ANCHOR, first.to)
        handlers: list[Handler] = ["latest", "latest", "latest", "user", "none"]
        yield from (machines.Wait(2), machines.Join(name, handler=rng.choice(handlers)))
        yield from (machines.Wait(rng.choice(_PAUSES)), people.Retry(name, first.version))


class _Author:
    """Writes the steps of one story. It does not know which of them will be possible."""

    def __init__(self, rng: Random, features: set[str], size: int) -> None:
        self._rng = rng
        self._features = features
        self._names = [f"m{number}" for number in range(size)]
        self._apps = ["web", "web", "api"] if "two-apps" in features else ["web"]
        self._deployed: list[people.Deploy] = []

    @property
    def names(self) -> list[str]:
        """Those of all machines so far."""
        return list(self._names)

    def write(self) -> _Steps:
        rng = self._rng
        actions = [action for name, action in _ACTIONS.items() if name in self._features]
        yield self._new_version()
        if "incident" in self._features:
            kind = rng.choice(("kill", "power", "pause", "firewall", "stop"))
            yield self._pause()
            yield machines.Incident(self._name(), kind, rng.choice((5, 20, 50)))
        yield people.AwaitCommands()
        for number in range(ROUNDS):
            if number:
                yield machines.Calm()
            for _ in range(rng.randint(1, 4)):
                yield from self.deploy() if rng.random() < 0.25 else rng.choice(actions)(self)
                yield self._pause()
        if _MISSED_ROTATION in self._features:
            yield from self._miss_rotation()

    def write_rollouts(self, number: int) -> _Steps:
        """Yield the steps of a story of `ROLLOUTS` rollouts, each with a fault from `TROUBLES`.

        Each rollout deploys a new version with random flags, and a `Calm` step separates it from
        the next. Its fault is not random: `number`, which is half the seed, is the first rollout's
        index into `TROUBLES`, and each later one moves on by `_STRIDE`. So a few consecutive odd
        seeds cover all faults. On average, one rollout in four gets a second, random fault.
        """
        rng = self._rng
        troubles = list(TROUBLES.values())
        for index in range(ROLLOUTS):
            rollout = replace(
                self._new_version(),
                retain=rng.random() < 0.6,
                batch=rng.choice((1, 1, 1, 2)),
                healthy=rng.choice((0, HEALTHY, HEALTHY)),
                max_failures=rng.choice((0, 0, 1)),
            )
            trouble = Trouble(rng, rollout, self._names)
            troubles[(number + index * _STRIDE) % len(troubles)](trouble)
            if rng.random() < 0.25:
                rng.choice(troubles)(trouble)
            if index:
                yield machines.Calm()
            yield from trouble.steps()

    def check(self) -> Check:
        if self._uses("no-check", 0.4):
            return "none"
        return "ttl" if self._uses("ttl-checks", 0.5) else "script"

    def _miss_rotation(self) -> _Steps:
        name = self._rng.choice([one for one in self._names if one != ANCHOR])
        yield from (machines.Calm(), machines.Stop(name), machines.Wait(6))
        yield from (self._new_version(), people.AwaitCommands(), people.Rotate())

    def _name(self) -> str:
        return self._rng.choice(self._names)

    def _selector(self) -> str:
        if self._uses("patterns", 0.5):
            return self._rng.choice(_PATTERNS)
        return self._rng.choice(["", *self._apps])

    def _pause(self) -> Step:
        return machines.Wait(self._rng.choice(_PAUSES))

    def _uses(self, trait: str, share: float) -> bool:
        return self._rng.random() < share and trait in self._features

    def _new_version(self, *, in_batches: bool = False) -> people.Deploy:
        version = f"v{len(self._deployed) + 1}"
        if self._uses("failing-handler", 0.3):
            version += BROKEN
        elif self._uses("failing-check", 0.4):
            version += self._rng.choice(SUFFIXES[1:]) if self._deployed else SICK
        step = people.Deploy(version, self._selector(), self._uses("retain", 0.6), at=self._name())
        if in_batches or self._uses("batch", 0.6):
            step = replace(
                step,
                batch=self._rng.choice((1, 1, 2, 4)),
                healthy=HEALTHY if self._uses("healthy", 0.8) else 0,
                max_failures=self._rng.choice((0, 1)),
            )
        self._deployed.append(step)
        return step

    def _end(self, name: str) -> Step:
        return self._rng.choice((machines.Stop(name), machines.Kill(name)))

    def _meanwhile(self) -> _Steps:
        yield self._pause()
        if self._rng.random() < 0.5:
            yield from self.deploy()

    # People

    def deploy(self) -> _Steps:
        yield self._new_version()
        if self._rng.random() < 0.6:
            yield people.AwaitCommands()

    def canary(self) -> _Steps:
        yield replace(self._new_version(), to=self._name())

    def release_bad_version(self) -> _Steps:
        step = self._new_version(in_batches=True)
        version = f"v{len(self._deployed)}{self._rng.choice((SICK, SICK, BROKEN))}"
        yield from (replace(step, version=version, healthy=HEALTHY), people.AwaitCommands())

    def roll_back(self) -> _Steps:
        version = self._rng.choice(self._deployed).version
        yield replace(self._new_version(), version=version)

    def repair(self) -> _Steps:
        name = self._name()
        step = self._new_version()
        yield from (machines.FailOnce(name), step, people.AwaitCommands())
        yield from (people.Deploy(step.version, to=name), people.AwaitCommands())
        yield people.Resume(self._name())

    def kill_command(self) -> _Steps:
        yield self._new_version(in_batches=True)
        yield from (
            machines.Wait(self._rng.choice((0.05, 1, 3))),
            people.KillCommands(),
            self._pause(),
        )
        if self._rng.random() < 0.7:
            yield from self.resume()

    def resume(self) -> _Steps:
        yield people.Resume(self._name(), bare=self._rng.random() < 0.6)

    def reuse_id(self) -> _Steps:
        step = self._new_version()
        yield people.Deploy(step.version, self._name(), step.retain, at=step.at)
        yield self._pause()
        yield people.ReuseId(step.to, self._rng.choice(("", "", "other")))

    def forget(self) -> _Steps:
        yield people.Forget(self._name(), self._rng.choice(self._deployed).to)

    def maintain(self) -> _Steps:
        name = self._name()
        yield from (people.Maintain(name), machines.Wait(self._rng.choice((0.1, 6, 6))))
        yield from self.deploy()
        if self._rng.random() < 0.3:
            yield people.Maintain(name, enable=False)

    def retag(self) -> _Steps:
        yield people.Retag(self._name(), self._rng.choice(("web", "api")))

    def change_handler(self) -> _Steps:
        name = self._name()
        yield people.SetHandler(name, "none")
        yield from self._meanwhile()
        if self._rng.random() < 0.8:
            yield people.SetHandler(name, "latest")

    # Machines

    def join(self) -> _Steps:
        if len(self._names) >= MAX_MACHINES:
            return
        if self._uses("batch", 0.5):
            yield from (self._new_version(in_batches=True), machines.Wait(0.5))
        self._names.append(f"m{len(self._names)}")
        handlers: list[Handler] = ["latest", "latest", "latest", "user", "none"]
        handler = self._rng.choice(handlers)
        yield machines.Join(self._names[-1], self._rng.choice(self._apps), handler, self.check())

    def reboot(self) -> _Steps:
        name = self._name()
        yield from (machines.Stop(name), *self._meanwhile(), machines.Start(name))

    def kill(self) -> _Steps:
        name = self._name()
        yield machines.Kill(name, power=self._rng.random() < 0.5)
        yield from (*self._meanwhile(), machines.Start(name))

    def stay_off(self) -> _Steps:
        yield machines.Stop(self._name(), stays_off=True)
        yield from (machines.Wait(self._rng.choice((6, 60))), *self._meanwhile())

    def stay_dead(self) -> _Steps:
        yield machines.Kill(self._name(), stays_off=True, power=True)
        yield from (machines.Wait(40), *self._meanwhile())

    def retire(self) -> _Steps:
        name = self._name()
        if self._rng.random() < 0.4:
            yield people.Leave(name)
        else:
            yield from (self._end(name), machines.Wait(VERDICT_TIME + 1))
            yield people.Retire(name, prune=self._rng.random() < 0.3)
        yield from self._meanwhile()

    def grow(self) -> _Steps:
        """A machine with a plain handler joins after an event whose pattern has its name."""
        if len(self._names) < MAX_MACHINES:
            step = people.Deploy(self._new_version().version, self._rng.choice(_PATTERNS))
            yield from (step, people.AwaitCommands(), machines.Wait(6))
            self._names.append(f"m{len(self._names)}")
            yield machines.Join(self._names[-1], handler="user")

    def restart_all(self) -> _Steps:
        yield from map(self._end, self._names)
        for name in self._rng.sample(self._names, len(self._names)):
            yield from (machines.Start(name), self._pause())

    def partition(self) -> _Steps:
        yield machines.Partition(tuple(self._rng.sample(self._names, self._rng.randint(1, 2))))
        yield from self._meanwhile()
        if self._rng.random() < 0.5:
            yield machines.Heal()

    def fill_disk(self) -> _Steps:
        names = self._rng.sample(self._names, self._rng.choice((1, 1, len(self._names))))
        yield from (*map(machines.FillDisk, names), *self.deploy(), self._pause())
        if self._rng.random() < 0.8:
            yield from (*map(self._end, names), *map(machines.Start, names))

    def truncate(self) -> _Steps:
        name = self._name()
        yield self._end(name)
        yield machines.Truncate(name, self._rng.choice(_FILES), self._rng.choice((1, 100, 600)))
        yield machines.Start(name)

    def lose_disk(self) -> _Steps:
        name = self._name()
        yield from (self._end(name), machines.Join(name, self._rng.choice(self._apps)))


_ACTIONS: dict[str, Callable[[_Author], _Steps]] = {
    "canary": _Author.canary,
    "bad-release": _Author.release_bad_version,
    "rollback": _Author.roll_back,
    "repair": _Author.repair,
    "killed-command": _Author.kill_command,
    "resume": _Author.resume,
    "reused-id": _Author.reuse_id,
    "forget": _Author.forget,
    "maintenance": _Author.maintain,
    "retag": _Author.retag,
    "handler": _Author.change_handler,
    "join": _Author.join,
    "reboot": _Author.reboot,
    "kill": _Author.kill,
    "stay-off": _Author.stay_off,
    "stay-dead": _Author.stay_dead,
    "retire": _Author.retire,
    "grow": _Author.grow,
    "restart-all": _Author.restart_all,
    "partition": _Author.partition,
    "full-disk": _Author.fill_disk,
    "truncated-file": _Author.truncate,
    "lost-disk": _Author.lose_disk,
}
FEATURES = (*_TRAITS, *_ACTIONS, _MISSED_ROTATION, *_ADDITIONS)
