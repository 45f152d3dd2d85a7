"""Decides which failed runs of retained events this agent reports, and when they are over. Pure.

A command that fires an event exits with the failures of the members that it waits for. But nobody
waits for a member that joins or returns later, so such a *late* run is reported:

    member D                                       its reading for "deploy"
    fails for v1, while the command waits          none
    is rebuilt, joins, and fails for v1            FAILED
    runs v2                                        UNSURE
    fails for v2, while the command waits          FAILED, in the same incident
    succeeds with v3                               REPAIRED

A name has no reading once it is no longer retained for this member, or has no handler here.

Each name is followed like a check, under an ID that begins with `PREFIX`.
"""

lazy from collections.abc import Collection, Mapping

from agent.local.reporting.troubles import Reading
from gossip.wire.receipt import ReceiptState
lazy from gossip.wire.report import Run

__all__ = ["PREFIX", "LastRuns", "deployment_readings", "event_of"]

PREFIX = "_deployment:"
"""It is stored in the file of `agent.local.reporting.saved`, so do not change it."""
LATE = 30.0
"""Seconds from the firing to the run beyond which the member counts as having been away."""

type LastRuns = Mapping[str, Run | None]
"""The last run of each name that is retained for this member, and has a handler here."""


def event_of(trouble_id: str) -> str:
    """Return the event name in a trouble's ID, or "" if the ID is that of a check."""
    return trouble_id.removeprefix(PREFIX) if trouble_id.startswith(PREFIX) else ""


def deployment_readings(
    runs: LastRuns | None, troubled: Collection[str], started_at: float, *, is_excused: bool
) -> dict[str, Reading]:
    """Return the readings of the deployments that have failed, by their troubles' IDs.

    Args:
        runs: None while the handlers start or stop. That ends no trouble.
        troubled: the IDs of all present troubles.
        started_at: the Unix time of the agent's start.
        is_excused: the node's maintenance excuses a failure.
    """
    if runs is None:
        return dict.fromkeys(filter(event_of, troubled), Reading.NO_RESULT)
    readings = {}
    for name, run in runs.items():
        trouble_id = PREFIX + name
        is_troubled = trouble_id in troubled
        if run and run.state is ReceiptState.FAILED and not run.is_unknown:
            if is_troubled or _is_late(run, started_at):
                readings[trouble_id] = Reading.EXCUSED if is_excused else Reading.FAILED
        elif is_troubled:
            is_good = run is not None and run.state is ReceiptState.HANDLED
            readings[trouble_id] = Reading.REPAIRED if is_good else Reading.UNSURE
    return readings


def _is_late(run: Run, started_at: float) -> bool:
    """Whether a run was made at a join or a return, and not while its sender waited.

    A member that returns may get the event itself from its peers, before the retained copy. Only the
    date shows that, so a wrong clock can add or hide the report of such a failure.
    """
    if not run.cursor:  # it ran the retained copy
        return True
    if run.rollout or not run.fired_at:
        return False
    return run.fired_at < started_at <= run.at or run.at - run.fired_at > LATE
