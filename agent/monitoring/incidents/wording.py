"""Puts an entry into words. The text is made from the names that its reader may see."""

from __future__ import annotations

from typing import TYPE_CHECKING

from agent.monitoring.conclusions import datacenter_texts, leaderless_texts, partition_story
from agent.monitoring.incidents.entry import Gap
from agent.monitoring.incidents.incident import Incident, Kind
from agent.pools.flaps import STEADY
from agent.pools.phrases import counted, some_names
from gossip.stories import brief_cause, flapping, tell

if TYPE_CHECKING:
    from agent.monitoring.incidents.entry import Entry

__all__ = ["describe"]

_NOT_RUNNING = "this agent was not running"
_ASK_ANOTHER = "Read the history of another agent."
_GAPS = {
    Gap.NEW: ("before this agent's history begins", "It has no record of this time."),
    Gap.STOPPED: (_NOT_RUNNING, "It was stopped."),
    Gap.KILLED: (
        _NOT_RUNNING,
        "It was killed, crashed or could not write its history. The gap starts at its last record.",
    ),
    Gap.STALLED: ("this agent was stalled", "Its process was paused, or far too slow."),
    Gap.CLOCK_AHEAD: (
        "this machine was suspended, or its clock was set forward",
        "The clock moved on while this agent did not.",
    ),
    Gap.CLOCK_BACK: ("the clock was set back", "Earlier entries have the times of the old clock."),
    Gap.OVERRUN: ("members changed too fast to record it all", "Short failures may be missing."),
    Gap.FULL: ("the history was full", "Its oldest entries were dropped."),
    Gap.DAMAGED: ("the history file was damaged", "Entries of this time may be missing."),
    Gap.UNREADABLE: (
        "the history file could not be read",
        "A newer release wrote it, or reading failed. The agent's log has the reason.",
    ),
    Gap.UNWRITTEN: (
        "the history file could not be written",
        "Until a write succeeds, a restart loses this time. The agent's log has the reason.",
    ),
}


def describe(entry: Entry, own: str, now: float) -> Incident:
    """Return the entry as the agent named `own` tells it."""
    names = sorted(entry.members)
    text, reason, step = _texts(entry, names, own, now)
    if entry.is_end_unseen:
        reason += " It was over when this agent ran again, so it may have ended earlier."
    if entry.end is not None and entry.kind in {Kind.LEADERLESS, Kind.DATACENTER}:
        step = "Read the logs of the servers for the cause."
    return Incident(
        entry.id, entry.kind, entry.pool, tuple(names), entry.start, entry.end, text, reason, step
    )


def _texts(entry: Entry, names: list[str], own: str, now: float) -> tuple[str, str, str]:
    named, is_open = some_names(names), entry.end is None
    match entry.kind:
        case Kind.FAILED:
            texts = _failed(entry, names)
        case Kind.PARTITION:
            verb = ("is", "are") if is_open else ("was", "were")
            rest = counted(entry.count, "member") if entry.count else "the rest"
            text = f"{named} {verb[len(names) > 1]} cut off from {rest}"
            texts = text, *partition_story(names, own, names[0])
        case Kind.FLAPPING if entry.count and len(names) == 1:
            story = flapping(names[0], entry.count, (entry.end or now) - entry.start, STEADY)
            reason = story.text if is_open else "It has been steady since, or has left."
            texts = f"{named} failed and returned {entry.count} times", reason, story.next
        case Kind.FLAPPING:
            step = flapping(names[0], 0, 0, STEADY).next
            texts = f"{named} kept failing and returning", "Several members flapped at once.", step
        case Kind.DATACENTER:
            text, reason, step = datacenter_texts("lost", [entry.subject])
            texts = text if is_open else f"Datacenter {entry.subject} was lost", reason, step
        case Kind.LEADERLESS:
            text, reason, step = leaderless_texts(entry.subject, has_servers=bool(entry.count))
            texts = text if is_open else f"{entry.subject} had no leader", reason, step
        case Kind.NOT_SEEN:
            texts = *_GAPS[Gap(entry.subject)], _ASK_ANOTHER
        case Kind.RESTARTED:
            texts = f"{named} left and came back", "", ""
        case Kind.JOINED | Kind.LEFT:
            texts = f"{named} {entry.kind}", "", ""
    return texts


def _failed(entry: Entry, names: list[str]) -> tuple[str, str, str]:
    text = f"{some_names(names)} failed"
    if entry.count:
        text += " and returned, one after another"
    elif entry.end is None and 0 < len(entry.down) < len(names):
        text += f"; still down: {some_names(sorted(entry.down))}"
    if not entry.evidence:
        return text, "Only the evidence about other members of this entry was kept.", ""
    change, wan = entry.evidence[0], entry.pool == "wan"
    reason, step = tell(change, wan=wan)
    if change.is_old_failure:
        text += " while this agent was not watching"
    elif len(names) == 1:
        text = f"{names[0]}: {brief_cause(change)}"
    if entry.end is not None:  # it may have returned, or have been forced to leave
        step = f"If this was not planned, read the log of {change.member} for the cause."
    return text, reason, step
