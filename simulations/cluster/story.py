"""A timeline plot of a run: its steps, and each member's status as the others saw it."""

from __future__ import annotations

from itertools import pairwise
from typing import TYPE_CHECKING, Final

from simulations.local.agent import ALIVE, FAILED, LEAVING, LEFT
from simulations.reports.scenario import Lane, Lanes, Timed

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from simulations.cluster.record import Record

__all__ = ["lanes", "steps"]

MOST_LANES = 40
"""The lane limit. Larger pools show only members that stopped or changed status."""
NAMED = 3
"""A step that affects more nodes than this is labelled with a count instead of names."""
STATES: Final = {
    "alive": "alive, say all others",
    "disputed": "the others disagree",
    "failed": "failed, say all others",
    "left": "left, say all others",
    "unknown": "not known to any other",
}


def steps(record: Record) -> list[Timed]:
    """Return the steps as plot annotations."""
    return [
        Timed(deed.at, deed.until, deed.what.replace("_", " "), _names(deed.whom))
        for deed in sorted(record.deeds, key=lambda deed: deed.at)
    ]


def _names(names: tuple[str, ...]) -> str:
    return ", ".join(names) if len(names) <= NAMED else f"{len(names)} nodes"


def lanes(record: Record, title: str) -> Lanes:
    """Plot one lane per member, coloured by its status in the other running nodes' views."""
    found = [
        Lane(name, list(_opinions(record, name)), _stopped(record, name)) for name in record.lives
    ]
    shown, note = found, f"n = {len(found)} members"
    if len(found) > MOST_LANES:
        eventful = [lane for lane in found if lane.stopped or len(lane.states) > 1]
        shown = eventful[:MOST_LANES]
        note = f"{len(shown)} of n = {len(found)} members"
        if len(shown) == len(eventful):
            note += "; the rest ran all the time, and was always said to be alive"
    return Lanes(
        "views", title, "seconds since the start of the plan", shown, STATES,
        "its process did not run, or was paused", note, steps(record),
    )  # fmt: skip


def _opinions(record: Record, about: str) -> Iterator[tuple[float, float, str]]:
    """Yield (start, end, state) intervals for one member."""
    running = {name for name, lives in record.lives.items() if not lives[0].began}
    said = dict.fromkeys(running, ALIVE if about in running else 0)
    turns: list[tuple[float, str, int | None]] = [
        (at, by, status) for at, by, subject, status in record.changes if subject == about
    ]
    for name, lives in record.lives.items():
        for life in lives:
            if life.began:
                turns.append((life.began, name, 0))  # a new process knows nobody
            if life.ended is not None:
                turns.append((life.ended, name, None))
    spans: list[tuple[float, str]] = [(0.0, _agreed(said, about))]
    for at, by, status in sorted(turns, key=lambda turn: turn[0]):
        if status is None:
            said.pop(by, None)
        else:
            said[by] = status
        if (state := _agreed(said, about)) != spans[-1][1]:
            spans.append((at, state))
    for (at, state), (until, _) in pairwise([*spans, (record.length, "")]):
        if until > at:
            yield at, until, state


def _agreed(said: dict[str, int], about: str) -> str:
    """Combine the other nodes' views of a member into a key of `STATES`."""
    found = {status for name, status in said.items() if name != about and status}
    if not found:
        return "unknown"
    if found <= {LEAVING, LEFT}:
        return "left"
    if len(found) > 1:
        return "disputed"
    return "alive" if found == {ALIVE} else "failed" if found == {FAILED} else "unknown"


def _stopped(record: Record, name: str) -> list[tuple[float, float]]:
    """Return the intervals in which a member was down or paused."""
    lives = record.lives[name]
    ends = [(0.0, lives[0].began)] if lives[0].began else []
    for number, life in enumerate(lives):
        if life.ended is not None:
            after = lives[number + 1].began if number + 1 < len(lives) else record.length
            ends.append((life.ended, after))
    paused = [(at, until) for at, until, who in record.pauses if who == name]
    return sorted(_within(record.length, [*ends, *paused]))


def _within(end: float, spans: Iterable[tuple[float, float]]) -> Iterator[tuple[float, float]]:
    return ((at, min(until, end)) for at, until in spans if at < min(until, end))
