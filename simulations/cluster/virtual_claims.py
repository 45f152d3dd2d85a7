"""Decide expectations without a command in virtual time."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from simulations.campaign.plan import select
from simulations.cluster.outcomes import Claim, Verdict
from simulations.local.agent import ALIVE, FAILED, LEFT

if TYPE_CHECKING:
    from random import Random

    from simulations.campaign.plan import Step
    from simulations.cluster.record import Record
    from simulations.world.world import World

__all__ = ["VirtualClaims"]


@dataclass(slots=True)
class _Trial:
    step: Step
    claim: Claim
    verdict: Verdict
    holding: bool = False
    """It was true once, and must stay so."""


class VirtualClaims:
    """Adds verdicts to `record`. Call `look` whenever a node's view, events or life change."""

    def __init__(self, world: World, record: Record, rng: Random) -> None:
        self._world = world
        self._record = record
        self._rng = rng
        self._begun = world.now
        self._open: dict[str, list[_Trial]] = {}

    def decided(self) -> bool:
        """Whether every expectation that has begun is decided."""
        return not any(self._open.values())

    def expect(self, number: int, step: Step) -> None:
        """Begin the step with this index."""
        now = self._world.now - self._begun
        statuses: dict[str, int] = {}
        nodes = self._select(step.nodes)
        why = "" if nodes else f"{step.nodes} selects no node"
        for selector, status in ((step.alive, ALIVE), (step.failed, FAILED), (step.left, LEFT)):
            names = self._select(selector) if selector else []
            if selector and not names:
                why = f"{selector} selects no member"
            statuses |= dict.fromkeys(names, status)
        for node in nodes or [""]:
            verdict = Verdict(number, node, now, now if why else None, why=why)
            self._record.verdicts.append(verdict)
            if not why:
                trial = _Trial(step, Claim(statuses, step.event), verdict)
                self._open.setdefault(node, []).append(trial)
                self._try(trial, last=not step.within)
                self._world.at(self._world.now + step.within, self._expire, trial)

    def look(self, node: str) -> None:
        """Try the open expectations of a node."""
        for trial in list(self._open.get(node, ())):
            self._try(trial)

    def _select(self, selector: str) -> list[str]:
        hosts = [self._world.hosts[name] for name in self._record.lives]
        running = [host.name for host in hosts if host.running]
        dead = [host.name for host in hosts if not host.running]
        return list(dict.fromkeys(select(selector, running, dead, self._rng)))

    def _expire(self, trial: _Trial) -> None:
        if trial.verdict.until is None and not trial.holding:
            self._try(trial, last=True)

    def _try(self, trial: _Trial, *, last: bool = False) -> None:
        if why := self._objection(trial):
            if last or trial.holding:
                self._decide(trial, why)
        elif not trial.step.throughout:
            self._decide(trial, "")
        elif not trial.holding:
            trial.holding = True
            self._world.at(self._world.now + trial.step.throughout, self._decide, trial, "")

    def _objection(self, trial: _Trial) -> str:
        host = self._world.hosts[trial.verdict.node]
        if not host.running:
            return "is not running"
        has_event = any(
            event.name == trial.claim.event and host.name in event.arrived
            for event in self._record.events.values()
        )
        view = {name: int(status) for name, status in host.statuses().items()}
        return trial.claim.objection(view, has_event=has_event)

    def _decide(self, trial: _Trial, why: str) -> None:
        verdict = trial.verdict
        if verdict.until is None:
            verdict.until, verdict.met, verdict.why = self._world.now - self._begun, not why, why
            self._open[verdict.node].remove(trial)
