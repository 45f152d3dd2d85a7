"""Stores the recent rollouts, so that they can be resumed and shown after their events have expired.

Every agent receives all events of a rollout, even those for other members, and notes what they say.
One that was off or has joined since merges the records of the others when it needs them.
"""

from __future__ import annotations

from base64 import b64encode
from typing import TYPE_CHECKING
from zlib import crc32

from agent.events.parts import named_by
from agent.events.recent import SIZE_LIMIT
from gossip.consul_events import Step
from gossip.system.machine import machine_of
from gossip.system.record_file import RecordFile
from gossip.wire.limits import NAME_MAX
from gossip.wire.report import Rollout, Turn

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from gossip.consul_events import FiredEvent
    from gossip.wire.report import Question, Report

__all__ = ["MAX_REPORTED", "RolloutRecords", "checksum_of", "merged"]

MAX_ROLLOUTS = 256
MAX_TURNS = 20_000
"""The turns of all rollouts together. Beyond either limit, the one that rested longest is dropped."""
MAX_REPORTED = 8
"""The newest rollouts of a name that a report lists."""
MAX_TEXT = 4 * SIZE_LIMIT
"""Characters of a record's name, ID and payload. No agent fires a rollout with more."""


def checksum_of(payload: bytes) -> int:
    """Return a number above 0 that is too short to give a payload away."""
    return crc32(payload) % 0xFFFF + 1


def merged(known: Rollout, news: Rollout) -> Rollout:
    """Combine two records of one rollout, without their turns."""
    return known._replace(
        age=min(known.age, news.age),  # two commands may have started it at once
        payload=news.payload if known.payload is None else known.payload,
        checksum=known.checksum or news.checksum,
        at=known.at or news.at,
        last_turn=max(known.last_turn, news.last_turn),
        finish=max(known.finish, news.finish),
        failures=max(known.failures, news.failures),
        turns=(),
        token=known.token or news.token,
    )


class RolloutRecords:
    """The rollouts that one agent knows, by name and ID. Without a `path`, none is stored."""

    def __init__(self, path: Path | None, *, stores_payloads: bool) -> None:
        self._stores_payloads = stores_payloads
        self._file = RecordFile(path, Rollout, self._stored)
        self._rollouts: dict[tuple[str, str], Rollout] = {}  # the last to change is last
        self._turns: dict[tuple[str, str], dict[str, int]] = {}
        self._turn_count = 0

    async def open(self) -> None:
        """Load the records of earlier starts."""
        await self._file.load(self._keep)
        if self._rollouts and not self._stores_payloads:
            self._file.rewrite()  # an earlier start may have been allowed to store them

    async def close(self) -> None:
        """Write what is left. Idempotent."""
        await self._file.close()

    def get(self, name: str, ident: str) -> Rollout | None:
        """Return a rollout without its turns."""
        return self._rollouts.get((name, ident))

    def between(self, since: float, until: float) -> list[Rollout]:
        """Return the rollouts that began between two Unix times, oldest first."""
        found = (rollout for rollout in self._rollouts.values() if since <= rollout.at <= until)
        return sorted(found, key=lambda rollout: rollout.at)

    def turns(self, name: str, ident: str) -> Mapping[str, int]:
        """Return the `Turn.ltime` of each member that a rollout has addressed."""
        return self._turns.get((name, ident), {})

    def is_unconfirmed(self, name: str, ident: str, member: str) -> bool:
        """Whether a member had its turn, and the rollout has not finished since."""
        rollout = self.get(name, ident)
        return rollout is not None and self.turns(name, ident).get(member, 0) > rollout.finish

    def note(self, event: FiredEvent) -> None:
        """Note what an event says about its rollout."""
        if event.rollout is None:
            return
        news = Rollout(event.name, event.rollout.id, event.rollout.age)
        member = named_by(event.node_filter)
        match event.rollout.step:
            case Step.TURN:
                news = news._replace(last_turn=event.ltime, turns=(Turn(member, event.ltime),))
            case Step.ABSENT:
                news = news._replace(turns=(Turn(member),))
            case Step.FINISH:
                news = news._replace(finish=event.ltime)
            case Step.STOP:
                news = news._replace(failures=int.from_bytes(event.payload[:4]))
            case Step.START:
                news = news._replace(
                    payload=b64encode(event.payload).decode(),
                    checksum=checksum_of(event.payload),
                    at=float(machine_of().wall()),
                )
        self.merge(news)

    def merge(self, news: Rollout) -> None:
        """Add what an event or another agent says."""
        if len(news.name) + len(news.id) + len(news.payload or "") + len(news.token) > MAX_TEXT:
            return
        known = self.get(news.name, news.id)
        turns = self.turns(news.name, news.id)
        added = (turn for turn in news.turns if turn.ltime > turns.get(turn.member, -1))
        news = news._replace(turns=tuple(turn for turn in added if len(turn.member) <= NAME_MAX))
        if known is None or news.turns or merged(known, news) != known:
            self._keep(news)
            self._file.add([self._for_disk(news)])

    def report(self, question: Question, report: Report) -> Report:
        """Add the rollouts to this agent's report."""
        if question.rollout:
            found = self.get(question.name, question.rollout)
            return report._replace(rollouts=(self._with_turns(found),) if found else ())
        if question.event:  # a rollout asks this often, and needs only the outcome
            return report
        named = [rollout for rollout in self._rollouts.values() if rollout.name == question.name]
        named.sort(key=lambda rollout: rollout.rank)
        return report._replace(rollouts=tuple(named[-MAX_REPORTED:]))

    def _keep(self, news: Rollout) -> None:
        key = news.name, news.id
        self._rollouts[key] = merged(self._rollouts.pop(key, news), news)
        turns = self._turns.setdefault(key, {})
        self._turn_count -= len(turns)
        turns.update(news.turns)
        self._turn_count += len(turns)
        while len(self._rollouts) > MAX_ROLLOUTS or self._turn_count > MAX_TURNS:
            oldest = next(iter(self._rollouts))
            del self._rollouts[oldest]
            self._turn_count -= len(self._turns.pop(oldest))

    def _with_turns(self, rollout: Rollout) -> Rollout:
        turns = self.turns(rollout.name, rollout.id)
        return rollout._replace(turns=tuple(map(Turn._make, turns.items())))

    def _stored(self) -> list[Rollout]:
        return [self._for_disk(self._with_turns(rollout)) for rollout in self._rollouts.values()]

    def _for_disk(self, rollout: Rollout) -> Rollout:
        return rollout if self._stores_payloads else rollout._replace(payload=None)
