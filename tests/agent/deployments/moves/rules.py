"""One rule for each promise about data directories: D6 to D11 in tests/RULES.md. Pure."""

from math import inf
lazy from collections.abc import Iterable, Iterator, Sequence

lazy from tests.agent.deployments.moves.truth import Disk, Event, Host, Pool, View

__all__ = ["judge_pool", "judge_run", "last_made", "not_run", "untold"]


def last_made(events: Iterable[Event | None]) -> Event | None:
    """Return the event that people made last, whatever the Lamport times and clocks say."""
    return max(filter(None, events), key=lambda one: one.made_at, default=None)


def judge_run(host: Host, event: Event) -> Iterator[str]:
    """Judge a run that is about to begin."""
    if event not in host.pool.events:
        yield f"D6 {host.name} runs {event}, which was fired under another datacenter or key"
    elif event in host.disk.inherited and not event.is_retained:
        yield f"D6 {host.name} runs {event}, which was fired before its disk was copied"
    if event in host.disk.runs:
        yield f"D10 {host.name} runs {event} again"


def judge_pool(pool: Pool, views: Sequence[View]) -> Iterator[str]:
    """Judge what all agents of a calm pool say."""
    stored = last_made(view.host.disk.retained for view in views)
    for view in views:
        if view.retained and view.retained not in pool.events:
            yield f"D6 {view.host.name} retains {view.retained} of another datacenter or key"
        yield from _deleted_or_hidden(view, views)
        yield from _unpredicted(view, stored)
    yield from _undone_in_silence(views, stored)
    yield from _needless_alarm(pool, views)


def not_run(disk: Disk) -> list[Event]:
    """Return the owed events that have had no run. A later deployment stands for earlier ones."""
    newest = last_made(one for one in disk.runs if one.is_deployment)
    lacking = (one for one in disk.owed if one not in disk.runs)
    return [one for one in lacking if not one.is_deployment or _is_older(newest, one)]


def untold(disk: Disk) -> list[Event]:
    """Return the overdue events whose handler has had neither them nor a notice of a loss."""
    lacking = (one for one in disk.overdue if one not in disk.runs)
    return [one for one in lacking if disk.told_at.get(one.is_deployment, -inf) < one.made_at]


def _is_older(event: Event | None, other: Event) -> bool:
    return event is None or event.made_at < other.made_at


def _deleted_or_hidden(view: View, views: Sequence[View]) -> Iterator[str]:
    name = view.host.name
    for event in view.host.disk.brought:
        is_outdated = not _is_older(view.retained, event)  # so an adoption would change nothing
        # A later event of the same pool replaces it, also while both are aside.
        is_aside = any(
            one.origin == event.origin and not _is_older(one, event) for one in view.aside
        )
        if not (is_outdated or is_aside):
            yield f"D7 {name} has brought {event}, and does not list it as set aside"
    for other in views:
        if view.aside and not other.objection:
            yield f"D7 receipts at {other.host.name} exits with 0, but {name} has events aside"


def _undone_in_silence(views: Sequence[View], stored: Event | None) -> Iterator[str]:
    silent = [view.host.name for view in views if not view.objection]
    if not silent:
        return
    claim = f"D8 receipts at {silent[0]} exits with 0"
    for view in views:
        runs = view.host.deployments
        newest = last_made(one for one in runs if one.has_succeeded)
        if newest and _is_older(runs[-1], newest):
            yield f"{claim}, but {view.host.name} went back from {newest} to {runs[-1]}"
        if stored and stored.has_succeeded and view.retained and _is_older(view.retained, stored):
            yield f"{claim}, but {view.host.name} retains {view.retained} instead of {stored}"


def _unpredicted(view: View, stored: Event | None) -> Iterator[str]:
    """The prediction knows neither uptimes nor the order of starts, so the result cannot either."""
    name = view.host.name
    if stored and not stored.is_concurrent and _is_older(view.retained, stored):
        yield f"D9 {name} retains {view.retained or 'nothing'} instead of {stored}"
    last = view.host.installed
    if view.retained is None:
        return
    is_own = last and last.origin in {view.host.pool.name, view.retained.origin}
    if is_own and not _is_older(last, view.retained):
        return
    if not (view.objection and _cannot_follow(view.host, view.retained)):
        yield f"D9 {name} last ran {last or 'nothing'} instead of the retained {view.retained}"


def _cannot_follow(host: Host, retained: Event) -> bool:
    """Whether only another deployment can mend a member, so that status 2 is all it can give."""
    last = host.installed
    if last is None:
        return False
    if last.origin != retained.origin and retained in host.disk.runs:
        return True  # before a move, and no event runs twice
    # Only retained events are ordered between two histories. An adoption too joins two of them.
    return not last.is_retained and last.origin in {retained.origin, host.pool.name}


def _needless_alarm(pool: Pool, views: Sequence[View]) -> Iterator[str]:
    newest = last_made(one for one in pool.events if one.is_deployment)
    is_correct = all(
        view.host.installed is newest and view.retained is newest and not view.aside
        for view in views
    )
    for view in views:
        if view.aside and not view.host.disk.may_ask:
            yield f"D10 {view.host.name} asks for a decision without a reason"
        if is_correct and newest and newest.has_succeeded and view.objection:
            yield f"D10 receipts at {view.host.name} rejects a correct pool: {view.objection}"
