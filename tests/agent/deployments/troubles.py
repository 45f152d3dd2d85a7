"""Draws a rollout together with something that goes wrong before or during it.

A fault at a random time hardly ever hits a turn, so these wait for the turn of their victim.
To add one, write a method of `Trouble`, and list it in `TROUBLES`.
"""

from dataclasses import replace
from functools import partial
lazy from collections.abc import Callable, Iterator
lazy from random import Random

from tests.agent.deployments import machines, people
from tests.agent.deployments.history import ANCHOR, VERDICT_TIME
from tests.agent.deployments.versions import BROKEN, LATE, SUFFIXES
lazy from tests.agent.deployments.story import Step

__all__ = ["HEALTHY", "TROUBLES", "Trouble"]

HEALTHY = 3
"""Seconds of ``-healthy``."""


class Trouble:
    """One rollout, and the steps around it. Each method adds a trouble, so they can be combined.

    Args:
        names: of the machines. One that joins is added.
    """

    def __init__(self, rng: Random, rollout: people.Deploy, names: list[str]) -> None:
        self._rng = rng
        self._rollout = rollout
        self._names = names
        self._before: list[Step] = []
        self._during: list[Step] = []
        self._after: list[Step] = []

    def steps(self) -> Iterator[Step]:
        """Yield all steps, in order."""
        yield from (*self._before, self._rollout, *self._during, people.AwaitCommands())
        yield from (*self._after, people.AwaitCommands())

    def _victim(self) -> str:
        """Return a member other than the command's agent, so that the command sees the fault."""
        return self._rng.choice(
            [one for one in self._names if one not in {ANCHOR, self._rollout.at}]
        )

    def _in_turn(self, name: str, *steps: Step) -> None:
        delay = self._rng.choice((0.01, 0.01, 0.01, 1))
        self._during += people.AwaitRun(name), machines.Wait(delay), *steps

    def _gate(self) -> None:
        self._rollout = replace(self._rollout, healthy=HEALTHY)

    def _resume(self, share: float) -> None:
        if self._rng.random() < share:
            resume = people.Resume(self._rng.choice(self._names), bare=self._rng.random() < 0.7)
            self._after += machines.Wait(6), resume, people.AwaitCommands()

    def _retire(self, name: str, seconds: float) -> None:
        self._after += machines.Wait(seconds), people.Retire(name, prune=self._rng.random() < 0.3)

    def _replace(self, name: str) -> None:
        """Often bring a retired machine back, so that later rounds have enough of them."""
        if self._rng.random() < 0.5:
            self._after += machines.Calm(), machines.Start(name)

    def _kill_before(self) -> str:
        """Prefer an early victim, so that a stop spares the members after it."""
        name = min(self._victim(), self._victim())
        self._before += machines.Kill(name, power=True), machines.Wait(VERDICT_TIME + 6)
        return name

    # The version

    def release(self, suffix: str) -> None:
        """The version misbehaves on every machine."""
        number, _, _ = self._rollout.version.partition("-")
        self._rollout = replace(self._rollout, version=number + suffix)
        if suffix != BROKEN:
            self._gate()
        if suffix == LATE:  # with a failure to spare, the look at earlier batches would stop it too
            self._rollout = replace(self._rollout, batch=1, max_failures=0)
        self._resume(0.3)

    # One member

    def fail_once(self) -> None:
        """A handler fails. Mostly the rollout may go on, and is asked to retain."""
        self._before.append(machines.FailOnce(self._victim()))
        if self._rng.random() < 0.7:
            self._rollout = replace(self._rollout, max_failures=1, retain=True)
        self._resume(0.4)

    def fall_ill(self) -> None:
        """The application of the first member fails in a later turn, briefly or for long."""
        self._gate()
        outage = machines.Outage(ANCHOR, self._rng.choice((3, 8, 40)))
        self._in_turn(self._victim(), outage)
        self._resume(0.4)

    def leave_in_turn(self) -> None:
        """A member is shut down in its turn."""
        name = self._victim()
        self._gate()
        self._in_turn(name, machines.Stop(name))
        self._resume(0.5)

    def scale_in(self) -> None:
        """A member is shut down in its turn, and retired before the resume."""
        name = self._victim()
        self._gate()
        self._in_turn(name, machines.Stop(name))
        self._retire(name, 6)
        self._resume(1)
        self._replace(name)

    def crash_in_turn(self) -> None:
        """An agent is killed while its handler runs, and is started again, or not."""
        name = self._victim()
        self._in_turn(name, machines.Kill(name, power=self._rng.random() < 0.5))
        if self._rng.random() < 0.7:
            self._during += machines.Wait(1), machines.Start(name)

    def reboot_in_turn(self) -> None:
        """Any agent restarts in its turn, also the command's own."""
        name = self._rng.choice(self._names)
        self._in_turn(name, machines.Stop(name), machines.Wait(1), machines.Start(name))

    def be_away(self) -> None:
        """A member was shut down before. Without ``-retain``, only its own event can reach it."""
        name = self._victim()
        self._before += machines.Stop(name), machines.Wait(6)
        self._rollout = replace(self._rollout, retain=self._rng.random() < 0.2)
        if self._rng.random() < 0.25:
            self._in_turn(ANCHOR, machines.Start(name))

    def be_dead(self, max_failures: int) -> None:
        """A member has failed before. It returns in the next calm."""
        self._kill_before()
        retain = self._rng.random() < 0.3
        self._rollout = replace(self._rollout, max_failures=max_failures, retain=retain)

    def outlive(self) -> None:
        """A member has failed before, and the rollout is resumed. It may return, or be retired."""
        name = self._kill_before()
        fate = self._rng.random()
        if fate < 0.3:
            self._in_turn(ANCHOR, machines.Start(name))
        elif fate < 0.6:
            self._retire(name, 1)
        self._resume(1)
        self._replace(name)

    def be_retired(self) -> None:
        """A member has had a single event, and then was told to leave."""
        single = people.Deploy(f"{self._rollout.version}-before")
        self._before += single, people.AwaitCommands(), people.Leave(self._victim())
        self._before.append(machines.Wait(6))

    def join(self) -> None:
        """A machine joins in the first turn."""
        self._gate()
        self._names.append(f"m{len(self._names)}")
        self._in_turn(ANCHOR, machines.Join(self._names[-1]))

    # The command

    def interrupt(self) -> None:
        """The command is killed in a turn, and resumed."""
        self._in_turn(self._rng.choice(self._names[:2]), people.KillCommands())
        self._resume(1)


TROUBLES: dict[str, Callable[[Trouble], None]] = {
    **{f"version{suffix}": partial(Trouble.release, suffix=suffix) for suffix in SUFFIXES},
    "fails-once": Trouble.fail_once,
    "falls-ill": Trouble.fall_ill,
    "leaves-in-turn": Trouble.leave_in_turn,
    "crashes-in-turn": Trouble.crash_in_turn,
    "reboots-in-turn": Trouble.reboot_in_turn,
    "away": Trouble.be_away,
    "dead-stops": partial(Trouble.be_dead, max_failures=0),
    "dead-allowed": partial(Trouble.be_dead, max_failures=1),
    "dead-resumed": Trouble.outlive,
    "scale-in": Trouble.scale_in,
    "retired": Trouble.be_retired,
    "joins": Trouble.join,
    "interrupted": Trouble.interrupt,
}
