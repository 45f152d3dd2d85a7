"""When all nodes showed exactly the running nodes alive, and how long that took after each step."""

from bisect import bisect_right
from collections import Counter
from dataclasses import dataclass
from heapq import merge
from math import inf
lazy from collections.abc import Iterable, Iterator

from simulations.cluster.results.acceptances import acceptances
from simulations.cluster.results.reach import listed
from simulations.local.agent import ALIVE
from simulations.reports.times import first_after
lazy from simulations.cluster.results.record import Deed, Record

__all__ = [
    "Recovery",
    "agreements",
    "recoveries",
    "settled",
    "shown_alive_by",
    "wrong_entries",
    "wrong_view",
]


@dataclass(frozen=True, slots=True)
class Recovery:
    """What followed the end of one step."""

    deed: "Deed"
    took: float | None
    """The seconds until all agreed. None if the next step that affects members came first, or the end."""
    waited: float
    """The seconds until that next step, or until the end of the run."""
    held: float | None
    """How long the agreement lasted, if it ended before that next step."""


def recoveries(record: Record) -> list[Recovery]:
    """Return what followed each step, by time."""
    right = agreements(record)
    ends = [end for _, end in right]
    deeds = sorted(record.deeds, key=lambda deed: deed.at)
    changes = [deed.at for deed in deeds if deed.affects_members]
    found = []
    for deed in deeds:
        since = _done_at(record, deed)
        limit = first_after(changes, since)
        index = bisect_right(ends, since)
        start, end = right[index] if index < len(right) else (inf, inf)
        took = max(0.0, start - since)
        found.append(
            Recovery(
                deed,
                took=took if since + took < limit or not took else None,
                waited=max(0.0, min(limit, record.length) - since),
                held=end - max(since, start) if end < limit else None,
            )
        )
    return found


def _done_at(record: Record, deed: Deed) -> float:
    """Return when a step finished, including the process starts and exits it caused."""
    turns = [
        turn
        for name in deed.whom
        for life in record.lives.get(name, ())
        for turn, step in ((life.began, life.began_by), (life.ended, life.ended_by))
        if turn is not None and step is not None and step == deed.step
    ]
    return max([deed.until, *turns])


def settled(record: Record) -> bool:
    """Whether every view had exactly the running nodes alive in the end, at whatever address."""
    spans = _right_spans(record)
    return bool(spans) and spans[-1][1] == inf


def shown_alive_by(record: Record, member: str, second: float) -> set[str]:
    """Return the running nodes of a member's LAN pool that showed it alive just before `second`."""
    began = {
        node: max(life.began for life in record.lives[node] if life.began <= second)
        for node in record.running_at(second, member)
    }
    is_initial = member in record.lives and not record.lives[member][0].began
    shows = {node: is_initial and not at for node, at in began.items()}
    for at, by, about, status in record.changes:
        if about == member and began.get(by, inf) <= at < second:
            shows[by] = status == ALIVE
    return {node for node, is_alive in shows.items() if is_alive}


def wrong_view(record: Record) -> str:
    """Name the first member that some nodes showed wrongly in the end, in a clause."""
    for member in record.lives:
        showing = shown_alive_by(record, member, inf)
        if not record.running(member, inf):
            if showing:
                return f"{listed(showing)} still showed {member} alive"
        elif others := set(record.running_at(inf, member)) - showing:
            return f"{listed(others)} did not show {member} alive"
    return "some node showed a member that is not in the plan"


def agreements(record: Record) -> list[tuple[float, float]]:
    """Return the intervals in which all views had exactly the running nodes, at their addresses."""
    spans = _right_spans(record)
    for acceptance in acceptances(record):
        for start, end in acceptance.pending:
            spans = list(_without(spans, start, end))
    return spans


def _without(
    spans: Iterable[tuple[float, float]], start: float, end: float
) -> Iterator[tuple[float, float]]:
    """Yield the parts of the intervals that lie before `start` or after `end`."""
    for since, until in spans:
        if since < start:
            yield since, min(until, start)
        if until > end:
            yield max(since, end), until


def _right_spans(record: Record) -> list[tuple[float, float]]:
    """Return the intervals in which all views had the right names and statuses."""
    spans: list[tuple[float, float]] = []
    right_since: float | None = None
    for at, wrong in wrong_entries(record):
        if wrong and right_since is not None:
            spans.append((right_since, at))
            right_since = None
        elif not wrong and right_since is None:
            right_since = at
    return spans if right_since is None else [*spans, (right_since, inf)]


def wrong_entries(record: Record) -> Iterator[tuple[float, int]]:
    """Yield (time, number of wrong entries in all views of all pools) after each change."""
    histories = [_wrong_in(name, pool) for name, pool in record.pools().items()]
    latest: dict[str, int] = {}
    for at, name, wrong in merge(*histories, key=lambda entry: entry[0]):
        latest[name] = wrong
        yield at, sum(latest.values())


def _wrong_in(name: str, pool: Record) -> Iterator[tuple[float, str, int]]:
    views = _Views(node for node, lives in pool.lives.items() if not lives[0].began)
    yield 0.0, name, views.wrong
    for at, node, about, status in _history(pool):
        if about is not None:
            views.change(node, about, is_alive=status == ALIVE)
        elif status == ALIVE:
            views.start(node)
        else:
            views.stop(node)
        yield at, name, views.wrong


def _history(record: Record) -> list[tuple[float, str, str | None, int]]:
    """Return view changes and process starts and exits (with member None), by time."""
    turns: list[tuple[float, str, str | None, int]] = []
    for name, lives in record.lives.items():
        for life in lives:
            if life.began:
                turns.append((life.began, name, None, ALIVE))
            if life.ended is not None:
                turns.append((life.ended, name, None, 0))
    changes = [change for change in record.changes if change[2] not in record.guests]
    return sorted([*turns, *changes], key=lambda item: item[0])


class _Views:
    """Whom each running node shows alive, and how many of those entries are `wrong`.

    N views have N² entries. So a view is stored as its changes, and the count is kept up to date.
    """

    def __init__(self, initial: Iterable[str]) -> None:
        self.wrong = 0
        self._initial = frozenset(initial)
        self._in_first_life = set(self._initial)
        """The nodes whose view began with all initial nodes. That of a later process begins empty."""
        self._changes: dict[str, dict[str, bool]] = {name: {} for name in self._initial}
        """By running node: whether it shows each member alive, if that has changed."""
        self._shown_by = Counter(dict.fromkeys(self._initial, len(self._initial)))
        """By member: how many running nodes show it alive."""

    def change(self, node: str, about: str, *, is_alive: bool) -> None:
        changes = self._changes.get(node)
        if changes is None:
            return
        was_alive = changes.get(about, node in self._in_first_life and about in self._initial)
        changes[about] = is_alive
        runs = about in self._changes
        self._shown_by[about] += is_alive - was_alive
        self.wrong += (is_alive != runs) - (was_alive != runs)

    def start(self, node: str) -> None:
        self.stop(node)
        self._changes[node] = {}
        self._count()

    def stop(self, node: str) -> None:
        if node not in self._changes:
            return
        view = dict.fromkeys(self._initial if node in self._in_first_life else (), True)
        view |= self._changes.pop(node)
        self._in_first_life.discard(node)
        self._shown_by.subtract(about for about, is_alive in view.items() if is_alive)
        self._count()

    def _count(self) -> None:
        right = sum(self._shown_by[name] for name in self._changes)
        missing = len(self._changes) ** 2 - right
        stale = self._shown_by.total() - right
        self.wrong = missing + stale
