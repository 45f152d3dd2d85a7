"""The rounds of a run of rollouts. A held handler makes each disturbance hit the intended moment."""

import asyncio
import contextlib
import random
lazy from collections.abc import Callable, Sequence
lazy from pathlib import Path

from tests.agent.restarts.rollouts.fleet import BYSTANDER, MEMBERS, SELECTED, Fleet
from tests.agent.restarts.rollouts.record import ON_PROCESSES, Kind, Round
from tests.agent.restarts.rollouts.rules import judge
lazy from tests.agent.restarts.rollouts.record import Record

__all__ = ["disturb_rollouts"]

SHORT_WAIT = 3.0
"""Seconds of ``-wait`` in a round whose members do not return."""
MAX_HOLD = 1.5
"""The most seconds that a handler stays held after its disturbance. A stop allows it 5 s."""


async def disturb_rollouts(
    cycles: int,
    folder: Path,
    *,
    seed: int,
    kinds: Sequence[Kind] = ON_PROCESSES,
    release: str | None = None,
    progress: Callable[[str], object] = lambda _: None,
) -> tuple[Record, list[str]]:
    """Play one round per cycle, in the empty `folder`. Return the record and the violations.

    No kind is repeated before all `kinds` have had a round. `seed` does not fix the timing of the
    processes. For `release`, see `simulations.peers.release`.
    """
    dice = random.Random(seed)
    wrong = []
    async with contextlib.AsyncExitStack() as stack:
        fleet = Fleet(folder, stack, release)
        remaining: list[Kind] = []
        try:
            await fleet.start()
            for number in range(1, cycles + 1):
                remaining = remaining or dice.sample(kinds, len(kinds))
                played = await _Play(fleet, dice, f"v{number}").play(remaining.pop())
                results = ", ".join(f"{one} status {one.status}" for one in played.commands)
                progress(f"{number}/{cycles} {played.kind}: {results}")
        except (OSError, RuntimeError) as error:  # a timeout, or an agent that has ended
            wrong.append(f"stuck: {error}")
    return fleet.record, wrong + judge(fleet.record, kinds)


class _Play:
    """One round, with its random choices."""

    def __init__(self, fleet: Fleet, dice: random.Random, version: str) -> None:
        self._fleet = fleet
        self._dice = dice
        self._version = version
        # The sum is below the number of selected members, or the rule "batch" could not be broken.
        self._batch, self._max_failures = dice.choice(((1, 0), (1, 0), (1, 1), (2, 0)))
        self._early = dice.choice(SELECTED[: -self._batch])  # another batch follows its turn

    async def play(self, kind: Kind) -> Round:
        """Disturb a rollout, bring all agents back, and ask for the receipts."""
        fleet = self._fleet
        played = Round(kind)
        fleet.record.rounds.append(played)
        await {
            Kind.DURING: self._stop_during,
            Kind.REBOOT: self._reboot,
            Kind.BAD_UPGRADE: self._bad_upgrade,
            Kind.KILLED: self._killed,
        }[kind]()
        await fleet.commands_ended()
        await fleet.gather()
        played.survey = await fleet.survey(self._other_than())
        return played

    async def _stop_during(self) -> None:
        await self._hold(self._agent_for(self._early))
        self._fleet.stop(self._early)
        if self._dice.random() < 0.75:  # otherwise the agent cuts the run off
            await self._release()
        await self._fleet.restart(self._early)

    async def _reboot(self) -> None:
        victim = self._dice.choice(SELECTED)
        self._fleet.order("reboot", self._version, victim)
        await self._roll_out(self._agent_for(victim))
        await self._fleet.restart(victim)

    async def _bad_upgrade(self) -> None:
        self._fleet.order("reboot", self._version, *SELECTED)
        self._fleet.order("fail", self._version, *SELECTED)
        agent = self._dice.choice((BYSTANDER, self._other_than()))
        await self._fleet.roll_out(
            self._version, agent, self._batch, self._max_failures, SHORT_WAIT
        )
        await self._fleet.begun(self._version, *SELECTED[: self._batch])

    async def _killed(self) -> None:
        agent = self._other_than(BYSTANDER)
        await self._hold(agent)
        await self._fleet.kill_command(self._version)
        await self._roll_out(self._other_than(agent, self._early))
        await self._release()

    async def _hold(self, agent: str) -> None:
        """Start the rollout, and wait until it is held at the early member."""
        self._fleet.order("hold", self._version, self._early)
        await self._roll_out(agent)
        await self._fleet.begun(self._version, self._early)

    async def _release(self) -> None:
        await asyncio.sleep(self._dice.uniform(0, MAX_HOLD))
        self._fleet.release(self._version, self._early)

    async def _roll_out(self, agent: str) -> None:
        await self._fleet.roll_out(self._version, agent, self._batch, self._max_failures)

    def _agent_for(self, victim: str) -> str:
        return self._dice.choice((victim, self._other_than(victim)))

    def _other_than(self, *names: str) -> str:
        return self._dice.choice([name for name in MEMBERS if name not in names])
