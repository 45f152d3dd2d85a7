"""Judges the messages and the histories of a run by its faults. Pure. tests/RULES.md lists the rules."""

import re
from collections import defaultdict
from itertools import pairwise
from typing import NamedTuple
lazy from collections.abc import Iterator

from tests.agent.incidents import application_rules, history_rules
from tests.agent.incidents.limits import hold_shortened_by
from tests.agent.incidents.plan import CUTS, Ending, Kind
from tests.agent.incidents.record import repeated_ends, unended
lazy from tests.agent.incidents.plan import Plan
lazy from tests.agent.incidents.record import Episode, Message, Record

__all__ = ["Violation", "is_lasting", "judge", "judge_episode", "time_to_chat"]

LASTING = 45.0
"""Seconds after which a fault must have been told."""
GROWTH_TIME = 90.0
"""Seconds after the first ``open`` by which an incident must have been told with all its members."""
NEWS_TIME = 5.0
"""Seconds after a repair in which a sender may not know of it."""
VERDICT_TIME = 20.0
"""Seconds by which an incident may start after its fault."""
REUNION_TIME = 35.0
"""Seconds by which an incident may outlast a cut or a timeout. Both are checked periodically."""
SHORT_SPLIT = 20.0
"""Seconds of a split in which the smaller side may not learn that it is the one cut off."""
FAILURES_BEFORE_FLAPPING = 3

_OUTAGES = frozenset({"failed", "missing", "partition"})
_ALL_RESTART = frozenset({Kind.ROLLING, Kind.BLACKOUT, Kind.SHUTDOWN})
_DURATION = re.compile(r"\bafter (?=\d+ [hms]\b)(?:(\d+) h ?)?(?:(\d+) m ?)?(?:(\d+) s)?")
_OWN_DURATION = re.compile(
    r"(?:after|\),|\) and) (?=\d)(?:(\d+) h )?(?:(\d+) m )?(?:(\d+) s )?\(([^)]+)\)"
)
"""One of the lengths in "after 9 s (m1 and m2) and 1 m 4 s (m3)"."""


class Violation(NamedTuple):
    """A broken rule. `fault` is the kind of fault that it happened under."""

    rule: str
    fault: str
    text: str

    def __str__(self) -> str:
        return f"{self.rule} ({self.fault}): {self.text}"


def judge(record: Record) -> list[Violation]:
    """Return every violation, in the order of the faults."""
    wrong = [Violation("error", "any", text) for text in record.errors]
    for episode in record.episodes:
        wrong += judge_episode(record.plan, episode)
    return wrong


def judge_episode(plan: Plan, episode: Episode) -> list[Violation]:
    """Return the violations under one fault."""
    unfounded = [one for one in episode.messages if not _is_founded(plan, episode, one)]
    false = [one for one in unfounded if not _is_other_view(plan, episode, one)]
    # A false message is counted once: there is no true time or ending to compare it with.
    true = [one for one in episode.messages if one not in false]
    found = {
        "told": _untold(plan, episode),
        "grown": _untold_growth(episode),
        "blame": map(_cite, false),
        "view": (_cite(one) for one in unfounded if one not in false),
        "early": _early(episode, true),
        "once": _repeated(episode, true),
        "stale": _stale(episode),
        "merged": _unmerged(episode),
        "id": _shared_ids(episode),
        "ended": (f"{_cite(one)} never ends" for one in unended(episode.messages)),
        "ended-once": (f"{_cite(one)} ends it again" for _, one in repeated_ends(episode.messages)),
        "ending": _wrong_endings(episode, true),
        "duration": _wrong_durations(episode, true),
        **application_rules.judge(plan, episode),
        **history_rules.judge(episode, is_lasting=is_lasting(plan, episode)),
    }
    kind = episode.fault.kind
    return [Violation(rule, kind, text) for rule, texts in found.items() for text in texts]


def is_lasting(plan: Plan, episode: Episode) -> bool:
    """Whether the receiver must hear of this fault."""
    if episode.fault.kind is Kind.SHUTDOWN and not plan.expects_back:
        return False  # the member left, although those that stopped before it cannot know that
    is_fault = bool(episode.fault.members and _true_kinds(plan, episode))
    return is_fault and episode.ended_at - episode.due_at >= LASTING


def time_to_chat(episode: Episode) -> float | None:
    """Return the seconds until the first ``open`` that names a victim, if there was one."""
    for one in episode.messages:
        if one.is_open and set(one.members) & set(episode.fault.members):
            return one.at - episode.due_at
    return None


# The truth


def _true_kinds(plan: Plan, episode: Episode) -> set[str]:
    """Return the kinds of message that may name the victims."""
    missing = {"missing"} if plan.expects_back else set()
    kinds = {
        Kind.LINK: set(),
        Kind.LOSS: set(),
        Kind.ROLLING: set(),
        Kind.STOP: missing,
        Kind.SHUTDOWN: {"failed", *missing},
        Kind.CRASH_LOOP: {"failed", "flapping"},
        Kind.LONE_START: {"partition", *(missing or {"failed"})},
        Kind.SWITCH: {"partition"},
    }
    looks_like_cut = episode.fault.kind in {*CUTS, Kind.RACK}
    return kinds.get(episode.fault.kind, {"failed", "partition"} if looks_like_cut else {"failed"})


def _is_founded(plan: Plan, episode: Episode, message: Message) -> bool:
    fault = episode.fault
    if message.kind != "leaderless":
        names_victims = bool(message.members) and set(message.members) <= set(fault.members)
        return names_victims and message.kind in _true_kinds(plan, episode)
    if plan.server is None or fault.kind in {Kind.LINK, Kind.LOSS}:
        return False
    if fault.kind in CUTS and message.sender in fault.members:
        return False  # an agent that is cut off knows nothing about the leader
    return plan.server in fault.members or fault.kind in _ALL_RESTART


def _is_other_view(plan: Plan, episode: Episode, message: Message) -> bool:
    """Whether an unfounded message is about the true outage, by another kind or from its far side."""
    kinds = _true_kinds(plan, episode)
    if not kinds or not message.members or message.kind not in _OUTAGES:
        return False
    victims = set(episode.fault.members)
    if victims.issuperset(message.members):
        return True
    if message.unreachable:  # "Either the network is cut, or these are down."
        return message.kind in kinds and victims.issuperset(message.unreachable)
    is_short = episode.ended_at - episode.began_at < SHORT_SPLIT
    names_far_side = message.sender in victims and victims.isdisjoint(message.members)
    return episode.fault.kind is Kind.SPLIT and is_short and names_far_side and not message.is_open


def _is_cut_off(episode: Episode, message: Message) -> bool:
    return episode.fault.kind in CUTS and message.sender in episode.fault.members


def _is_early_crash(episode: Episode, message: Message) -> bool:
    """Whether it may be about a failure of a crash loop from which the member returned."""
    if not episode.crashes or message.kind != "failed":
        return False
    return message.at <= episode.crashes[-1][1] + VERDICT_TIME


def _cite(message: Message) -> str:
    return f"{message} at {message.at:.1f}"


# The rules


def _untold(plan: Plan, episode: Episode) -> Iterator[str]:
    if not is_lasting(plan, episode):
        return
    fault = episode.fault
    what = f"the fault at {episode.began_at:.1f}"
    named = {name for one in episode.messages for name in one.members}
    if fault.kind is Kind.SWITCH:  # nobody reaches the receiver until it is over
        if not named:
            yield f"{what} was never told"
        return
    seconds = time_to_chat(episode)
    if seconds is None or seconds > LASTING:
        yield f"{what} was not opened within {LASTING:g} s"
    elif unnamed := sorted(set(fault.members) - named):
        yield f"{what} was told without {' '.join(unnamed)}"
    elif episode.crashes and episode.ended_at - episode.crashes[-1][1] >= LASTING:
        last = {one.id: one for one in episode.messages if one.at < episode.ended_at}
        if not any(one.is_open and one.members for one in last.values()):
            yield f"nothing was open when {what} ended"


def _untold_growth(episode: Episode) -> Iterator[str]:
    """The end of a lasting partition must not be the first message to name one of its members."""
    opens = [one for one in episode.messages if one.is_open]
    named = {name for one in opens for name in one.members}
    if not opens or episode.ended_at - opens[0].at < GROWTH_TIME:
        return
    for one in episode.messages:
        is_larger_side = one.kind == "partition" and not one.unreachable
        if is_larger_side and (late := set(one.members) & set(episode.fault.members) - named):
            yield f"only {_cite(one)} names {' '.join(sorted(late))}"


def _early(episode: Episode, messages: list[Message]) -> Iterator[str]:
    fault = episode.fault
    if fault.kind not in {Kind.STOP, Kind.MAINTENANCE}:
        return
    opened = set()  # any agent may end what another has rightly opened
    for one in messages:
        if not one.members or (not one.is_open and one.id in opened):
            continue
        due_at = episode.due_at
        if fault.kind is Kind.MAINTENANCE:
            due_at -= hold_shortened_by(episode, one, fault.members[0], episode.began_at)
        if min(one.at, episode.ended_at) < due_at - NEWS_TIME:
            yield f"{_cite(one)}, although it was excused until {due_at:.1f}"
        elif one.is_open:
            opened.add(one.id)


def _repeated(episode: Episode, messages: list[Message]) -> Iterator[str]:
    groups: dict[tuple[str, bool], list[Message]] = defaultdict(list)
    for one in messages:
        if one.is_open:
            topic = one.kind if one.kind in {"leaderless", "flapping"} else "down"
            opens = groups[topic, _is_cut_off(episode, one)]
            if opens and one.grows(opens[-1]):
                opens.pop()
            opens.append(one)
    limits = {}
    if episode.crashes:
        # The last failure lasts, so it may be told beside the flapping.
        limits = {"down": FAILURES_BEFORE_FLAPPING + 1, "leaderless": len(episode.crashes) + 1}
    for (topic, _), opens in groups.items():
        if len(opens) > limits.get(topic, 1):
            yield ", ".join(map(_cite, opens))


def _stale(episode: Episode) -> Iterator[str]:
    for one in episode.messages:
        over_at = episode.whole_at if one.kind == "leaderless" else episode.ended_at
        # Flapping is concluded from returns, so it may open after the last one.
        if one.is_open and one.kind != "flapping" and one.at > over_at + NEWS_TIME:
            yield f"{_cite(one)}, {one.at - over_at:.1f} s after the end"


def _unmerged(episode: Episode) -> Iterator[str]:
    """A message that waited for the repair must be the only one that announces the outage."""
    if episode.crashes:
        return
    opened = {one.id for one in episode.messages if one.is_open}
    news = [
        one for one in episode.messages if one.members and (one.is_open or one.id not in opened)
    ]
    has_waited = any(
        not one.is_open or (episode.fault.is_muted and _is_cut_off(episode, one)) for one in news
    )
    is_growth = all(later.grows(earlier) for earlier, later in pairwise(news))
    if has_waited and not is_growth:
        yield ", ".join(map(_cite, news))


def _shared_ids(episode: Episode) -> Iterator[str]:
    """Two sides may open one ID, but only about the same members, until it grows."""
    still_open: dict[str, Message] = {}
    for one in episode.messages:
        other = still_open.pop(one.id, None)
        if not one.is_open:
            continue
        still_open[one.id] = one
        if other is None or one.grows(other) or episode.fault.kind is Kind.SWITCH:
            continue
        if _is_cut_off(episode, one) == _is_cut_off(episode, other):
            is_same = (one.kind, one.members) == (other.kind, other.members)
        else:
            is_same = one.members == other.members or bool(set(one.members) & set(other.members))
        if not is_same:
            yield f"{_cite(other)} and {_cite(one)}"


def _wrong_endings(episode: Episode, messages: list[Message]) -> Iterator[str]:
    for one in messages:
        if one.is_open:
            wanted = None
        elif one.kind == "leaderless":
            continue  # it ends with any leader, whatever became of the last
        elif _is_early_crash(episode, one):
            wanted = Ending.RETURNED
        elif one.at < episode.ended_at:
            yield f"{_cite(one)}, but the fault lasted until {episode.ended_at:.1f}"
            continue
        else:
            wanted = episode.fault.ending
        if one.ending != wanted:
            yield f"{_cite(one)} says {one.ending} instead of {wanted}"


def _wrong_durations(episode: Episode, messages: list[Message]) -> Iterator[str]:
    for one in messages:
        if one.lasted is None:
            continue
        shortest, longest = _true_duration(episode, one)
        claims = [(one.lasted, 0.0)]
        own_lengths = list(_OWN_DURATION.finditer(one.text))
        for match in own_lengths or filter(None, [_DURATION.search(one.text)]):
            hours, minutes, seconds = map(int, match.groups("0")[:3])
            omitted = 60 if hours else 0  # beside hours, the text has no seconds
            names = re.split(", | and ", match[4]) if own_lengths else one.members
            killed_at = min((episode.killed_at.get(name, 0.0) for name in names), default=0.0)
            later = max(killed_at - episode.due_at, 0.0)  # victims can go down in turn
            claims.append((3600 * hours + 60 * minutes + seconds, omitted + later))
        if false := [claim for claim, slack in claims if not shortest - slack <= claim <= longest]:
            yield f"{_cite(one)} says {false[0]:.0f} s instead of {shortest:.0f} to {longest:.0f}"


def _true_duration(episode: Episode, message: Message) -> tuple[float, float]:
    """Return the least and the most seconds that an agent can have measured."""
    if message.kind == "leaderless":
        return 0, episode.whole_at - episode.began_at + REUNION_TIME
    is_slow = episode.fault.kind in CUTS or episode.fault.ending is Ending.GIVEN_UP
    longest = episode.ended_at - episode.began_at + (REUNION_TIME if is_slow else NEWS_TIME)
    if episode.crashes:
        return 0, longest
    if episode.fault.ending is Ending.GIVEN_UP:
        longest += episode.due_at - episode.began_at  # the timeout may count from the verdict
    # An agent that is cut off doubts itself, and nobody confirms its suspicions.
    delay = LASTING if _is_cut_off(episode, message) else VERDICT_TIME
    return max(episode.ended_at - episode.due_at - delay, 0), longest
