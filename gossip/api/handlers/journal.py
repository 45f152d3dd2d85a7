"""Stores how a member's recent runs ended, and the last event of each name that it ran.

`gossip.api.handlers.outcomes` answers for the runs of this process, by their positions in the log.
The journal knows events by name and ID instead, so it outlives both the process and the log.

A run is noted as `running` before its handler starts. One that the next start finds so was
interrupted.
"""

from __future__ import annotations

import asyncio
from base64 import b64encode
from collections import OrderedDict
from typing import TYPE_CHECKING, TypeAlias

from gossip.api.handlers.activity import Activity
from gossip.api.handlers.outcomes import RUNNING, worst
from gossip.consul_events import meant_for
from gossip.events import UserEvent
from gossip.serf.event_log.latest import rank_of
from gossip.system.machine import machine_of
from gossip.system.record_file import RecordFile
from gossip.wire.receipt import ReceiptState
from gossip.wire.report import Run

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable
    from pathlib import Path

    from gossip.api.handlers.catch_up import CatchUp
    from gossip.api.handlers.runner import HandlerOptions
    from gossip.api.handlers.selection import Taken
    from gossip.api.view import PoolView
    from gossip.consul_events import FiredEvent
    from gossip.wire.receipt import Receipt
    from gossip.wire.report import Question, Report

__all__ = ["RunJournal"]

MAX_EVENTS = 4096
"""Recent events whose outcomes are kept."""
MAX_NAMES = 256
"""Names whose last event is kept. Those that a handler names have this many places of their own,
so that a handler for all events cannot push ``deploy`` out."""
MAX_PAYLOAD = 512
"""Bytes that are kept of such an event's payload."""
INTERRUPTED = "interrupted by a stop, restart or reload"

_Runs: TypeAlias = dict[str, Run]
"""The runs of one event, by handler."""


class RunJournal:
    """The runs of all handlers of one member. Without a `path`, they are kept in memory only.

    Attributes:
        catch_ups: those of the current handlers, for the report.
        activity: the readers note their runs there, also for the report.
    """

    def __init__(self, cluster: PoolView, path: Path | None) -> None:
        self._cluster = cluster
        self.catch_ups: list[CatchUp] = []
        self.activity = Activity()
        self._keys = 0
        self._file = RecordFile(path, Run, self._stored)
        self._recent: OrderedDict[tuple[str, str], _Runs] = OrderedDict()
        self._last_named: OrderedDict[str, _Runs] = OrderedDict()
        self._last_unnamed: OrderedDict[str, _Runs] = OrderedDict()

    async def open(self) -> None:
        """Load the runs of earlier starts."""
        await self._file.load(lambda run: self._keep(_ended(run)))
        if self._recent and not self._cluster.config.event_retention:
            self._file.rewrite()  # an earlier start may have been allowed to store payloads

    async def close(self) -> None:
        """Write what is left. Idempotent."""
        await self._file.close()

    def note(
        self, handler: str, options: HandlerOptions, events: Iterable[Taken], outcome: Receipt
    ) -> None:
        """Note the state of some events at one handler."""
        now = float(machine_of().wall())
        runs = []
        for taken in events:
            event = taken.event
            earlier = self._runs_of(event.name, event.id).get(handler)
            run = Run(
                name=event.name,
                id=event.id,
                age=rank_of(event)[0],
                at=now if earlier is None or outcome == RUNNING else earlier.at,
                state=outcome.state,
                exit=outcome.exit,
                stderr=outcome.stderr,
                newer=outcome.newer,
                rollout=event.rollout.id if event.rollout else "",
                payload=b64encode(event.payload[:MAX_PAYLOAD]).decode(),
                size=len(event.payload),
                node_filter=event.node_filter,
                handler=handler,
                is_named=event.name in options.names or event.name in options.latest,
                cursor="" if taken.is_retained else self._cluster.feed.cursor(taken.position - 1),
                selector=taken.selector or meant_for(event),
            )
            runs.append(self._for_disk(self._keep(run)))
        self._file.add(runs)

    def new_key(self) -> str:
        """Return a name for a new handler, which no handler of any start has had."""
        self._keys += 1
        return self._cluster.feed.cursor(self._keys)

    def abandon(self, handler: str) -> None:
        """Note that a handler has stopped, so its open runs have failed, as the next start finds."""
        for runs in self._recent.values():
            if handler in runs:
                runs[handler] = _ended(runs[handler])

    def outcome_of(self, event: FiredEvent, handler: str | None = None) -> Receipt | None:
        """Return an event's outcome at one handler, or the worst at all. None if it is unknown."""
        runs = self._runs_of(event.name, event.id)
        found = [run.receipt for run in runs.values() if handler in {None, run.handler}]
        return worst(found) if found else None

    def report(
        self, question: Question, report: Report, handlers: Collection[HandlerOptions]
    ) -> Report:
        """Add the runs to a report, and what the member's `handlers` take."""
        name = question.name
        idle_for = self.activity.idle_for(name, asyncio.get_running_loop().time())
        return report._replace(
            has_handler=any(name in options.names or "" in options.names for options in handlers),
            wants_latest=any(name in options.latest for options in handlers),
            is_behind=any(catch_up.lacks(name) for catch_up in self.catch_ups),
            last=self._summary(self._last(name)),
            asked=self._summary(self._runs_of(name, question.event)),
            idle_for=min(idle_for, report.uptime),
        )

    def _summary(self, runs: _Runs) -> Run | None:
        """Return the worst run of an event. It is `running` while another handler has yet to begin."""
        if not runs:
            return None
        outcome = worst(run.receipt for run in runs.values())
        run = next(run for run in runs.values() if run.receipt == outcome)
        if run.state.is_good and self._is_waiting(run):
            return run._replace(state=ReceiptState.RUNNING, exit=None)
        return run

    def _is_waiting(self, run: Run) -> bool:
        feed = self._cluster.feed
        match feed.read(run.cursor, 1) if run.cursor else ():
            case [UserEvent() as logged] if feed.judges is not None:
                return feed.judges(logged, True) == RUNNING  # noqa: FBT003 - it has no keyword
        return False

    def _last(self, name: str) -> _Runs:
        return self._last_named.get(name) or self._last_unnamed.get(name) or {}

    def _runs_of(self, name: str, ident: str) -> _Runs:
        last = self._last(name)
        if any(run.id == ident for run in last.values()):
            return last
        return self._recent.get((name, ident), {})

    def _keep(self, run: Run) -> Run:
        """Add or replace a run, and return what is kept of it."""
        runs = self._recent[run.name, run.id] = self._runs_of(run.name, run.id)
        if len(self._recent) > MAX_EVENTS:
            self._recent.popitem(last=False)
        # The first handler to begin an event makes it the last. A slower one must not undo that.
        if runs is self._last(run.name) or (not runs and run.state is not ReceiptState.SUPERSEDED):
            runs[run.handler] = run
            self._make_last(run.name, runs)
        else:
            runs[run.handler] = _brief(run)
        return runs[run.handler]

    def _make_last(self, name: str, runs: _Runs) -> None:
        former = self._last_named.pop(name, None) or self._last_unnamed.pop(name, {})
        if former is not runs:
            former.update({handler: _brief(run) for handler, run in former.items()})
        is_named = any(run.is_named or run.rollout for run in runs.values())
        table = self._last_named if is_named else self._last_unnamed
        table[name] = runs
        if len(table) > MAX_NAMES:
            table.popitem(last=False)

    def _stored(self) -> list[Run]:
        """Return the runs in an order that restores the last event of each name."""
        earlier = [runs for (name, _), runs in self._recent.items() if runs is not self._last(name)]
        events = (*earlier, *self._last_unnamed.values(), *self._last_named.values())
        return [self._for_disk(run) for runs in events for run in runs.values()]

    def _for_disk(self, run: Run) -> Run:
        if self._cluster.config.event_retention:
            return run
        return run._replace(payload=None, stderr="")  # a handler may print its payload


def _ended(run: Run) -> Run:
    if run.state is not ReceiptState.RUNNING:
        return run
    return run._replace(state=ReceiptState.FAILED, stderr=run.stderr or INTERRUPTED)


def _brief(run: Run) -> Run:
    """Drop what only the last event of a name needs."""
    return run._replace(payload=None, node_filter="", selector=None)
