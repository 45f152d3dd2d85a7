"""Selects the entries for one reader."""

import asyncio
from dataclasses import replace
lazy from collections.abc import Callable

from agent.monitoring.conclusions import machine_answers
from agent.monitoring.incidents.entry import Entry, identify
from agent.monitoring.incidents.incident import Kind
from agent.monitoring.incidents.rendering import has_member, narrowed
from agent.monitoring.incidents.routine import NEAR
from agent.monitoring.incidents.spans import spans_of
from agent.monitoring.incidents.wording import describe
from gossip.stories import HIDDEN
lazy from agent.monitoring.incidents.incident import Incident
lazy from agent.monitoring.incidents.tracker import Tracker
lazy from agent.pools.pool import Pool

__all__ = ["listed", "past_of"]

MAX_PAST = 5
"""Entries of a member that its explanation shows."""
MIN_ROLLING = 3
"""Short failures of different members, one after another, that are listed as one entry."""
SLICE = 64
"""Entries per turn of the event loop."""


async def listed(
    tracker: Tracker,
    since: float,
    shows: Callable[[str], bool] | None,
    member: str = "",
    *,
    only: Callable[[Entry], bool] = lambda _entry: True,
) -> list[Incident]:
    """Return the entries that reach past `since`, oldest first. Gaps concern every `member`.

    `only` selects among the entries as they are stored.
    """
    entries, horizon = [], tracker.ledger.horizon
    if since < horizon.entries:
        key = identify(Kind.NOT_SEEN, horizon.entries)
        end = min(horizon.entries, tracker.now())  # the clock may have been set back
        entries.append(Entry(key, Kind.NOT_SEEN, "", since, end, subject=horizon.why))
    for count, entry in enumerate(list(tracker.ledger.entries.values()), 1):
        is_wanted = not member or entry.kind is Kind.NOT_SEEN or has_member(entry, member, shows)
        if is_wanted and not entry.is_covered and (entry.end is None or entry.end >= since):
            entries += narrowed(entry, shows, member)
        if count % SLICE == 0:
            await asyncio.sleep(0)
    own = tracker.own if shows is None or shows(tracker.own) else HIDDEN
    incidents = []
    for run in _runs(sorted(filter(only, entries), key=lambda one: one.start)):
        now = tracker.now()
        spans = tuple(span for entry in run for span in spans_of(entry, now))
        incidents.append(replace(describe(_joined(run), own, now), spans=spans))
        if len(incidents) % SLICE == 0:
            await asyncio.sleep(0)
    return incidents


async def past_of(
    tracker: Tracker, pool: Pool, name: str, shows: Callable[[str], bool] | None
) -> list[Incident]:
    """Return the last entries of a member that began before the journal's changes of it."""
    changes = [one for one in pool.history.of(name) if not one.is_old_failure]
    until = tracker.wall_time(changes[-1].at) - 0.1 if changes else float("inf")
    found = await listed(tracker, 0, shows, name)
    return [one for one in found if one.pool == pool.name and one.start < until][-MAX_PAST:]


def _runs(entries: list[Entry]) -> list[list[Entry]]:
    """Group the failures of a rolling restart without leaves. Any other entry is a run of its own."""
    runs: list[list[Entry]] = []
    run: list[Entry] = []
    names: set[str] = set()
    for entry in entries:
        if not _is_restart(entry):
            runs.append([entry])
            continue
        is_next = run and entry.pool == run[-1].pool and entry.start - (run[-1].end or 0) <= NEAR
        if not is_next or not names.isdisjoint(entry.members):
            run, names = [], set()
            runs.append(run)
        run.append(entry)
        names.update(entry.members)
    result = []
    for run in runs:
        result += [run] if len(run) >= MIN_ROLLING else [[entry] for entry in run]
    return sorted(result, key=lambda run: run[0].start)


def _joined(run: list[Entry]) -> Entry:
    if len(run) == 1:
        return run[0]
    members = {name: at for one in run for name, at in one.members.items()}
    last = max(run, key=lambda one: one.end or 0)
    return replace(
        run[0], members=members, end=last.end, is_end_unseen=last.is_end_unseen, count=len(run)
    )


def _is_restart(entry: Entry) -> bool:
    """Tell whether processes failed and soon returned. Most agents get no evidence of their own."""
    is_short = entry.end is not None and entry.end - entry.start <= NEAR
    is_reachable = all(one.probe is None or machine_answers(one) for one in entry.evidence)
    return entry.kind is Kind.FAILED and is_short and is_reachable and not entry.gone
