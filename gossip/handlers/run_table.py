"""The contents of a member's outcomes file: recent runs, and the last event of each name.

The table knows events by name and ID, so it outlives both the process and the log. It does no I/O.
Adding the file's lines in their order restores it. The file may have lost its end, so ask
`gossip.handlers.record` whether a handler has run an event.
"""

from collections import OrderedDict
lazy from collections.abc import Iterator

from gossip.handlers.outcomes import INTERRUPTED, NO_RUN
from gossip.wire.receipt import ReceiptState
from gossip.wire.report import Run

__all__ = ["RunTable", "Runs", "has_begun"]

MAX_EVENTS = 4096
"""Recent events whose outcomes are kept."""
MAX_NAMES = 256
"""Names whose last event is kept. Those that a handler names have this many places of their own,
so that a handler for all events cannot push ``deploy`` out."""

type Runs = dict[str, Run]
"""The runs of one event, by handler."""


class RunTable:
    """The runs of all handlers of one member, including removed ones."""

    def __init__(self) -> None:
        self._recent: OrderedDict[tuple[str, str], Runs] = OrderedDict()
        self._last_named: OrderedDict[str, Runs] = OrderedDict()
        self._last_unnamed: OrderedDict[str, Runs] = OrderedDict()
        self._open: dict[tuple[str, str], Run] = {}  # the latest open run, by name and handler

    def __iter__(self) -> Iterator[Run]:
        """Yield the runs in an order that restores the last event of each name."""
        earlier = [runs for (name, _), runs in self._recent.items() if runs is not self.last(name)]
        for runs in (*earlier, *self._last_unnamed.values(), *self._last_named.values()):
            yield from runs.values()

    def names(self) -> list[str]:
        """Return the names that have a last event."""
        return [*self._last_unnamed, *self._last_named]

    def last(self, name: str) -> Runs:
        """Return the runs of the last event of a name."""
        return self._last_named.get(name) or self._last_unnamed.get(name) or {}

    def of(self, name: str, ident: str) -> Runs:
        """Return the runs of an event."""
        last = self.last(name)
        if any(run.id == ident for run in last.values()):
            return last
        return self._recent.get((name, ident), {})

    def add(self, run: Run) -> Run:
        """Add a run or its new state, and return what is kept of it."""
        runs = self.of(run.name, run.id)
        if any(other.age != run.age for other in runs.values()):  # the ID was used again
            runs = {}
        self._recent[run.name, run.id] = runs
        if len(self._recent) > MAX_EVENTS:
            self._recent.popitem(last=False)
        self._note_open(run)
        last = self._last_after(run, runs)
        runs[run.handler] = run if last is runs else _brief(run)
        if last is not None:
            self._make_last(run.name, last)
        return runs[run.handler]

    def correct(self, run: Run) -> None:
        """Replace a run, without making its event the last."""
        self.of(run.name, run.id)[run.handler] = run
        self._note_open(run)

    def withdraw(self, name: str, ident: str, handler: str) -> bool:
        """Remove a handler's attempts at an event, unless one began. Return whether there were any."""
        runs = self.of(name, ident)
        if handler not in runs or has_begun(runs[handler]):
            return False
        del runs[handler]
        return True

    def end_open_runs(self, handler: str | None = None) -> bool:
        """Let the unfinished runs of one handler, or of all, fail. Return whether there were any."""
        found = [
            run
            for run in self
            if run.state is ReceiptState.RUNNING and handler in {None, run.handler}
        ]
        for run in found:
            self.correct(run._replace(state=ReceiptState.FAILED, stderr=run.stderr or INTERRUPTED))
        return bool(found)

    def _note_open(self, run: Run) -> None:
        key = run.name, run.handler
        if run.state is ReceiptState.RUNNING and has_begun(run):
            self._open[key] = run
        elif key in self._open and self._open[key].id == run.id:
            del self._open[key]

    def _last_after(self, run: Run, runs: Runs) -> Runs | None:
        """Return the runs that become the last, if an event that has had these `runs` gets one more."""
        last = self.last(run.name)
        if runs is last:
            return runs
        if run.state is ReceiptState.SUPERSEDED:
            return None
        if all(other.state is ReceiptState.SUPERSEDED for other in runs.values()):
            return runs
        # A slower handler takes the member back to an older event only when its run ends. At the
        # beginning it may yet turn out that it cannot start.
        if run.state is ReceiptState.RUNNING:
            is_newer = all(run.rank > other.rank for other in last.values())
            return runs if is_newer else None
        if not has_begun(run):
            return None
        # A watch's run ends with a line for each of its events, and the file may lose the later ones.
        if later := self._open.get((run.name, run.handler)):
            return self.of(later.name, later.id) or None
        return runs

    def _make_last(self, name: str, runs: Runs) -> None:
        former = self._last_named.pop(name, None) or self._last_unnamed.pop(name, {})
        if former is not runs:
            former.update({handler: _brief(run) for handler, run in former.items()})
        is_named = any(run.is_named or run.rollout for run in runs.values())
        table = self._last_named if is_named else self._last_unnamed
        table[name] = runs
        if len(table) > MAX_NAMES:
            table.popitem(last=False)


def has_begun(run: Run) -> bool:
    """Whether the handler may have got the event. The table also has events that got no run."""
    if run.state is ReceiptState.SUPERSEDED:
        return False
    return run.exit is not None or not run.stderr.startswith(NO_RUN)


def _brief(run: Run) -> Run:
    """Drop what only the last event of a name needs."""
    return run._replace(payload=None, node_filter="", selector=None)
