"""Keeps the lost checks that count against a handler's last run, also across a restart.

`agent.local.removed_checks` knows the removals of this process by their times. This file stores its
conclusions in ``events/lost-checks``, with the ID of the run that they concern. A stored loss ends
when its service has a check again, when the node gets a new check in place of one of its own, or
with the next run of that event name.

There is one exception. If a service went during the run of a rollout with ``-healthy``, and that
rollout has not finished, the application has *vanished*. That lasts until a run without such a
gate succeeds. Otherwise the next version would find a member without checks, and go on to the next one:

    -healthy deploy v2    web deregisters, and v2 never registers    vanished
    -healthy deploy v3    nothing is left to deregister              still vanished
    deploy off            no gate, so the user does not expect web   not lost

For events of that name, ``-service`` still selects the member while none of its services has a check.
Otherwise a rollback would skip the one machine that needs it.
"""

import asyncio
from typing import NamedTuple
lazy from collections.abc import Callable, Iterator
lazy from pathlib import Path

from agent.local.removed_checks import MAX_REMOVED, Loss
from gossip.system.record_file import RecordFile
from gossip.wire.receipt import ReceiptState
from gossip.wire.report import Question
lazy from agent.local.checks import Checks
lazy from agent.model.entries import ServiceEntry
lazy from gossip.wire.report import Report, Run

__all__ = ["StoredLosses"]


class _Stored(NamedTuple):
    """A loss since the `run` of an `event` name.

    `age` is that run's, or for a vanished application that of the rollout which expects it.
    It is stored as JSON, so do not rename a field.
    """

    event: str
    run: str
    age: int
    loss: Loss


class _Record(NamedTuple):
    """The file's only record: the losses, and the IDs of the node's own checks at that time."""

    losses: tuple[_Stored, ...] = ()
    node_checks: tuple[str, ...] = ()


class StoredLosses:
    """The losses among an agent's `checks`.

    `own_report` answers a question about this member. `awaits_health` says whether an event name has
    an unfinished rollout with ``-healthy`` and a given age.
    """

    def __init__(
        self,
        path: Path | None,
        checks: Checks,
        own_report: Callable[[Question], Report],
        awaits_health: Callable[[str, int], bool],
    ) -> None:
        self._awaits_health = awaits_health
        self._checks = checks
        self._own_report = own_report
        self._record = _Record()
        self._file = RecordFile(path, _Record, lambda: [self._record])
        self._update_due: asyncio.Handle | None = None

    async def open(self) -> None:
        """Load the losses of the last start."""
        await self._file.load(self._take)

    def _take(self, record: _Record) -> None:
        self._record = record

    async def close(self) -> None:
        """Write what is left. Idempotent."""
        if self._update_due is not None:
            self._update_due.cancel()
            self._update()
        await self._file.close()

    def since_last_run(self, report: Report) -> list[Loss]:
        """Return the losses since the last run in this member's report began."""
        run = report.last
        if run is None:
            return []
        idle_for = report.idle_for or 0.0
        # The run has only a time of day, and the clock may have been set back since.
        recent = self._checks.losses(max(report.now - run.at, idle_for), idle_for)
        stored = list(self._stored_for(run))
        # A service that came and went in one run was temporary, unless it replaced a vanished one.
        gone = {one.service for one in stored if one.went_in_run}
        recent = [
            one._replace(went_in_run=False) if one.is_new and one.service not in gone else one
            for one in recent
        ]
        ended = {one.service for one in recent if one.service}
        # A new version may register, and give up before its handler ends.
        ended |= self._with_new_check() - (gone if run.state is ReceiptState.RUNNING else set())
        known = {one.check_id for one in recent if one.check_id}
        lasting = (one for one in stored if not (one.service in ended or one.check_id in known))
        return [*lasting, *recent]

    def _stored_for(self, run: Run) -> Iterator[Loss]:
        """Yield the stored losses that count against a run, which may be later than theirs."""
        for _, run_id, age, loss in self._named(run.name):
            if run_id == run.id and (age == run.age or not loss.went_in_run):
                yield loss
            elif loss.went_in_run and self._lasts_through(run, age):
                yield loss._replace(is_failure=False)

    def _named(self, name: str) -> list[_Stored]:
        return [one for one in self._record.losses if one.event == name]

    def _lasts_through(self, run: Run, age: int) -> bool:
        """Whether an application that vanished in the rollout of that age is expected after a run."""
        is_settled = run.state is ReceiptState.HANDLED and not self._awaits_health(
            run.name, run.age
        )
        return self._awaits_health(run.name, age) and not is_settled

    def _age_for(self, run: Run) -> int:
        """Return the age of the rollout that still expects the application, or else the run's own."""
        stored = (one.age for one in self._named(run.name) if one.loss.went_in_run)
        return next((age for age in (run.age, *stored) if self._lasts_through(run, age)), run.age)

    def vanished(self, name: str, report: Report | None = None) -> list[ServiceEntry]:
        """Return the services that count as registered for an event name, given its `report`."""
        stored = self._named(name)
        if not stored or any(self._with_new_check()):
            return []
        report = report or self._own_report(Question(name))
        losses = []
        if report.last is None:  # events can arrive before the handlers' runs are loaded
            losses = [one.loss for one in stored if self._awaits_health(name, one.age)]
        elif self._awaits_health(name, self._age_for(report.last)):
            losses = self.since_last_run(report)
        return [one.as_service() for one in losses if one.went_in_run and one.check_id]

    def _with_new_check(self) -> set[str]:
        """Return the services that have a check, and "" if the node has got a new one of its own."""
        old = set(self._record.node_checks)
        entries = (check.entry for check in self._checks if check.can_be_lost)
        return {one.service_name for one in entries if one.service_name or one.check_id not in old}

    def note_change(self) -> None:
        """Store the losses soon, because a check was added or removed. A burst shares one update."""
        if self._update_due is None and (self._record.losses or self._checks.has_removed):
            self._update_due = asyncio.get_running_loop().call_soon(self._update)

    def note_run(self) -> None:
        """Like `note_change`, because a run has begun or ended."""
        if self._record.losses:
            self.note_change()

    def _update(self) -> None:
        self._update_due = None
        recent = self._own_report(Question("", wants_runs=True)).last_runs
        names = [*(one.event for one in self._record.losses), *(run.name for run in recent)]
        losses = [one for name in dict.fromkeys(names) for one in self._to_store(name)]
        entries = (check.entry for check in self._checks if check.can_be_lost)
        node_checks = [one.check_id for one in entries if not one.service_name]
        has_node_loss = any(not one.loss.service for one in losses)
        record = _Record(tuple(losses[-MAX_REMOVED:]), tuple(node_checks if has_node_loss else ()))
        if record != self._record:
            self._record = record
            self._file.rewrite()

    def _to_store(self, name: str) -> list[_Stored]:
        report = self._own_report(Question(name))
        run = report.last
        if run is None:  # the handlers' runs are unknown while the agent starts or stops
            return self._named(name)
        losses = (one for one in self.since_last_run(report) if one.is_failure or one.went_in_run)
        age = self._age_for(run)
        return [_Stored(name, run.id, age if one.went_in_run else run.age, one) for one in losses]
