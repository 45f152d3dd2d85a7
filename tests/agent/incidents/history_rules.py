"""Judges each agent's history by what happened to each member. Pure. tests/RULES.md lists the rules.

A victim sees the others fail, so only the other agents are judged. An agent whose clock was set during
the fault has times of both clocks, so its times are not judged.
"""

from math import inf
lazy from collections.abc import Iterator

from tests.agent.incidents.plan import CUTS, Ending, Kind
from tests.agent.incidents.record import DAY, Span
lazy from tests.agent.incidents.record import Episode, Line

__all__ = ["judge"]

ROUNDING = 2.0
"""Seconds by which a time may be early. Agents pass on the age of a failure in whole seconds."""
VERDICT_TIME = 30.0
"""Seconds by which a member's outage may start late."""
NEWS_TIME = 8.0
"""Seconds in which an agent learns of a restart."""
REUNION_TIME = 65.0
"""The same after a cut or a timeout, and for an agent that has just started."""
RETENTION = 30 * DAY
"""Seconds for which a history keeps an entry after its end."""

_OUTAGES = frozenset({"failed", "missing", "partition"})
_UNKNOWN = "it stopped answering", "it was not seen after the pool restarted"
_ENDED = ("its process ended",)
_SILENT = "its machine was down, paused or cut off", "neither it nor any relay answered"
_CAUSES = {
    Kind.KILL: _ENDED,
    Kind.CRASH_LOOP: _ENDED,
    Kind.PAUSE: ("its process did not run", *_SILENT),
    # A stopped agent's machine still answers.
    Kind.STOP: _ENDED,
    Kind.SHUTDOWN: _ENDED,
}
"""The beginnings of the true causes. In any other fault, the machine is silent."""


def judge(episode: Episode, *, is_lasting: bool) -> dict[str, Iterator[str]]:
    """Return the violations of each rule."""
    return {
        "history-blame": _wrong_members(episode),
        "history-time": _wrong_times(episode),
        "history-cause": _wrong_causes(episode),
        "history-kept": _hidden(episode) if is_lasting else iter(()),
        "history-join": _invented_joins(episode),
    }


def _outages(episode: Episode) -> Iterator[Line]:
    for agent, lines in episode.histories.items():
        if agent not in episode.fault.members:
            yield from (line for line in lines if line.kind in _OUTAGES)


def _wrong_members(episode: Episode) -> Iterator[str]:
    for line in _outages(episode):
        if line.member not in episode.fault.members:
            yield f"{line}, but it was no victim"


def _wrong_times(episode: Episode) -> Iterator[str]:
    crashes = [Span(*crash) for crash in episode.crashes]
    last_start = episode.due_at if episode.crashes else episode.began_at
    for line in _outages(episode):
        errors = {errors.get(line.agent, 0.0) for _, errors in episode.clock_errors}
        if line.member not in episode.fault.members or len(errors) > 1:
            continue
        down = [*crashes, Span(episode.killed_at.get(line.member, last_start), episode.ended_at)]
        if not any(_fits(episode, line, one) for one in down):
            truth = ", ".join(f"{one.start:.1f} to {one.end:.1f}" for one in down)
            yield f"{line}, but it was down from {truth}"


def _fits(episode: Episode, line: Line, down: Span) -> bool:
    fault = episode.fault
    grace = 0.0 if episode.crashes else episode.due_at - episode.began_at
    delay = NEWS_TIME
    if fault.kind in CUTS or not line.is_end_seen:
        delay = REUNION_TIME
    if fault.ending is Ending.GIVEN_UP:
        delay = REUNION_TIME + grace  # the timeout may count from the verdict
    end = inf if line.end is None else line.end
    starts_right = down.start - ROUNDING <= line.start <= down.start + grace + VERDICT_TIME
    return starts_right and down.end - ROUNDING <= end <= down.end + delay


def _wrong_causes(episode: Episode) -> Iterator[str]:
    causes = (*_CAUSES.get(episode.fault.kind, _SILENT), *_UNKNOWN)
    for line in _outages(episode):
        is_failure = line.kind == "failed" and line.member in episode.fault.members
        if is_failure and not line.cause.startswith(causes):
            yield f"{line}, with the cause {line.cause!r}"


def _hidden(episode: Episode) -> Iterator[str]:
    if episode.whole_at - episode.ended_at >= RETENTION:
        return
    victims = set(episode.fault.members)
    for agent, lines in episode.histories.items():
        named = {line.member for line in lines if line.kind in {*_OUTAGES, "flapping"}}
        restarted_at = episode.restarts.get(agent, -inf)
        if episode.fault.kind is Kind.STOP and episode.ended_at < restarted_at + REUNION_TIME:
            continue  # an agent calls nobody missing in its first minute, as the manual says
        if agent not in victims and (unnamed := sorted(victims - named)):
            yield f"the history of {agent} lacks {' '.join(unnamed)}"


def _invented_joins(episode: Episode) -> Iterator[str]:
    """A member joins only after it was out of the pool: stopped cleanly, removed or reaped."""
    fault = episode.fault
    if fault.kind is Kind.SHUTDOWN:
        return
    was_out = fault.ending is not Ending.RETURNED or fault.kind is Kind.STOP
    for lines in episode.histories.values():
        for line in lines:
            if line.kind == "joined" and not (was_out and line.member in fault.members):
                yield f"{line}, but it was a member all the time"
