"""Judges the messages of the kind `unhealthy` by what the applications did. Pure.

tests/RULES.md lists the rules.
"""

import re
from collections import Counter
lazy from collections.abc import Iterator

from tests.agent.incidents.plan import CHECKS, CUTS, Care, Ending, Pattern, Twist
from tests.agent.incidents.record import OUTPUT, Span, repeated_ends, unended
from tests.agent.incidents.truth import Truth, overlap
lazy from tests.agent.incidents.plan import Plan
lazy from tests.agent.incidents.record import Case, Episode, Message

__all__ = ["SITUATIONS", "judge", "situations"]

TELLING_TIME = 60.0
"""Seconds after the delay by which a failure must have been told. Members gather for up to 48."""
NEWS_TIME = 10.0
"""Seconds in which a sender may not know of a change at another member, or is about to post."""

SITUATIONS = (
    *(f"applications: {pattern}" for pattern in Pattern),
    *(f"  with {care}" for care in Care if care is not Care.NONE),
    "  that had to be told",
    "  that had to be silent",
    "  beside a second check",
    "  while their agent stopped or paused",
    "  while their agent was cut off",
    "  while another agent stopped or paused",
    "  around a clock that was set",
    "groups that had to be one message",
    "unhealthy: open",
    "unhealthy: resolved",
    "unhealthy: closed",
)

_MEMBER = re.compile(r"\bm\d+\b")
_FAILING = re.compile(r"Failing: ([^.]*)\.")
_RECOVERED = re.compile(r"([^.:]*) ha(?:s|ve) recovered")


def judge(plan: Plan, episode: Episode) -> dict[str, Iterator[str]]:
    """Return the violations of each rule."""
    truth = Truth(plan, episode)
    return {
        "app-told": _untold(truth),
        "app-blame": _unfounded(truth),
        "app-stale": _stale(truth),
        "app-held": _unheld(truth),
        "app-together": _scattered(truth),
        "app-once": _repeated(truth),
        "app-check": _unnamed_checks(truth),
        "app-output": (_cite(one) for one in truth.course.messages if OUTPUT in one.body),
        "app-resolved": _falsely_resolved(truth),
        "app-closed": _falsely_closed(truth),
        "app-ended": (f"{_cite(one)} never ends" for one in unended(truth.course.messages)),
        "app-ended-once": _ended_again(truth),
    }


def situations(plan: Plan, episode: Episode) -> Counter[str]:
    """Count the `SITUATIONS` of an episode."""
    truth = Truth(plan, episode)
    cases = truth.course.cases
    found = Counter({"groups that had to be one message": len(list(_groups(truth)))})
    for case in cases:
        name = case.member
        span = Span(case.down[0].start, case.down[-1].end)
        is_cut = episode.fault.kind in CUTS and name in episode.fault.members
        others = (one for other in plan.names if other != name for one in truth.blind(other))
        facts = {
            f"applications: {case.failure.pattern}": True,
            f"  with {case.failure.care}": name == case.failure.members[0],
            "  that had to be told": any(_deadlines(truth, case)),
            "  that had to be silent": not truth.may_be_reported(case, span.end + truth.delay),
            "  beside a second check": sum(one.member == name for one in cases) > 1,
            "  while their agent stopped or paused": overlap(truth.blind(name), span),
            "  while their agent was cut off": is_cut and truth.was_apart([name], span),
            "  while another agent stopped or paused": overlap(others, span),
            "  around a clock that was set": episode.fault.twist in {Twist.CLOCK, Twist.CLOCKS},
        }
        found.update(fact for fact, is_true in facts.items() if is_true)
    for one in truth.course.messages:
        end = "resolved" if one.ending == Ending.RETURNED else "closed"
        found[f"unhealthy: {'open' if one.is_open else end}"] += 1
    return found


# What a message says


def _cite(message: Message) -> str:
    return f"{message} at {message.at:.1f}"


def _named_checks(message: Message, name: str) -> set[str]:
    """Return the checks of a member in "Failing: web on m1 and m2; queue and web on m3."."""
    match = _FAILING.search(message.text)
    parts = (
        part for part in (match[1].split(";") if match else ()) if name in _MEMBER.findall(part)
    )
    # A message names four checks of a member, so "and others" is the fifth.
    return {check for part in parts for check in CHECKS if check in part or "others" in part}


def _called_unhealthy(message: Message) -> list[str]:
    """Return the members that the text of an ``open`` message says are unhealthy now.

    These are the names before the word "unhealthy", as in "m1 and m2 are unhealthy". They can be
    fewer than `Message.members`: the text shortens a long list, and leaves out or names later the
    members that have recovered. The rules about what the text claims therefore use this list.
    """
    return _MEMBER.findall(message.text.partition(" unhealthy")[0])


def _cases_in(truth: Truth, message: Message, name: str) -> list[Case]:
    """Return the applications of a member that a message may be about."""
    checks = _named_checks(message, name) or CHECKS
    cases = (
        one for one in truth.course.cases if one.member == name and one.failure.check in checks
    )
    return [one for one in cases if truth.may_be_reported(one, message.at)]


def _open_at(truth: Truth, at: float) -> list[Message]:
    """Return each ``open`` that the receiver had, and whose incident had not ended."""
    still_open: list[Message] = []
    for one in truth.course.messages:
        if one.at < at and one.is_open:
            still_open.append(one)
        elif one.at < at:
            still_open = [other for other in still_open if other.id != one.id]
    return still_open


def _opens(truth: Truth) -> list[Message]:
    return [one for one in truth.course.messages if one.is_open]


def _ends(truth: Truth) -> list[Message]:
    return [one for one in truth.course.messages if not one.is_open]


# The rules


def _deadlines(truth: Truth, case: Case) -> Iterator[float]:
    """Yield the first and the last moment of each time in which an incident must be open."""
    for due in truth.due_spans(case):
        if due.start + TELLING_TIME <= due.end:
            yield from (due.start + TELLING_TIME, due.end)


def _has_missed_its_group(truth: Truth, case: Case, at: float) -> bool:
    """Return True if a known limit excuses that no open incident names this failure at `at`.

    The ``open`` of a group can lack a member that was out of touch when it was sent. The excuse
    needs an incident that is open at `at`, and three facts: the member was out of touch in the
    `NEWS_TIME` before its ``open``, the failure may have been reportable by then, and a message
    that ends an incident with that ID names the member.
    """
    return any(
        truth.was_apart([case.member], Span(one.at - NEWS_TIME, one.at))
        and truth.may_be_reported(case, one.at)
        and any(end.id == one.id and case.member in end.members for end in _ends(truth))
        for one in _open_at(truth, at)
    )


def _untold(truth: Truth) -> Iterator[str]:
    for case in truth.course.cases:
        for at in _deadlines(truth, case):
            naming = (one for one in _open_at(truth, at) if case.member in one.members)
            is_named = any(case in _cases_in(truth, one, case.member) for one in naming)
            if not is_named and not _has_missed_its_group(truth, case, at):
                yield f"nothing was open about {case.failure.check} on {case.member} at {at:.1f}"
                break


def _unfounded(truth: Truth) -> Iterator[str]:
    for one in truth.course.messages:
        for name in one.members:
            founded = {case.failure.check for case in _cases_in(truth, one, name)}
            if not founded or not _named_checks(one, name) <= founded:
                yield f"{_cite(one)} names {name} or its check without a lasting failure"


def _stale(truth: Truth) -> Iterator[str]:
    for one in _opens(truth):
        for name in _called_unhealthy(one):
            times = [
                truth.known_recovered_at(case, one.sender) for case in _cases_in(truth, one, name)
            ]
            if times and one.at > max(times) + NEWS_TIME:
                yield f"{_cite(one)}, but {name} had recovered by {max(times):.1f}"


def _unheld(truth: Truth) -> Iterator[str]:
    for one in _opens(truth):
        holds = [truth.hold(name, one) for name in one.members]
        is_held = all(hold and hold.start + NEWS_TIME < one.at < hold.end for hold in holds)
        if is_held and not truth.was_apart([one.sender], Span(one.at - TELLING_TIME, one.at)):
            yield f"{_cite(one)}, during a hold"


def _groups(truth: Truth) -> Iterator[list[Case]]:
    """Yield each group of application failures that a single ``open`` message must name together.

    A group has the cases of one `Pattern.DEATH` failure on at least two members. The failure must
    last for the report delay plus `TELLING_TIME`, and all agents must be running and in touch for
    that time. Members that are in maintenance during it are left out.
    """
    for failure in dict.fromkeys(case.failure for case in truth.course.cases):
        cases = [case for case in truth.course.cases if case.failure == failure]
        start = min(case.down[0].start for case in cases)
        span = Span(start, start + truth.delay + TELLING_TIME)
        cases = [case for case in cases if not overlap(truth.maintenance(case.member), span)]
        is_lasting = failure.pattern is Pattern.DEATH and start + failure.seconds >= span.end
        if len(cases) > 1 and is_lasting and truth.is_whole(span):
            yield cases


def _scattered(truth: Truth) -> Iterator[str]:
    for cases in _groups(truth):
        if not any(
            all(
                case.member in one.members and case in _cases_in(truth, one, case.member)
                for case in cases
            )
            for one in _opens(truth)
        ):
            names = " ".join(case.member for case in cases)
            yield f"no message has {cases[0].failure.check} on all of {names}"


def _repeated(truth: Truth) -> Iterator[str]:
    """Yield a violation for each ``open`` that duplicates one whose incident is still open.

    Two messages are duplicates if they have the same ID, or name the same check of the same member.
    That is allowed only for growth, or if a network cut kept their senders from agreeing.
    """
    for one in _opens(truth):
        for other in _open_at(truth, one.at):
            is_same = one.id == other.id or any(
                _named_checks(one, name) & _named_checks(other, name) for name in one.members
            )
            if is_same and not one.grows(other) and not truth.may_both_send(other, one):
                yield f"{_cite(other)} and {_cite(one)}"


def _unnamed_checks(truth: Truth) -> Iterator[str]:
    for one in _opens(truth):
        for name in _called_unhealthy(one):
            could_ask = truth.could_talk(name, one.sender, Span(one.at - NEWS_TIME, one.at))
            if could_ask and not _named_checks(one, name):
                yield f"{_cite(one)} names no check of {name}"


def _has_recovered(truth: Truth, end: Message, name: str) -> bool:
    """Whether the applications of a member have recovered, as far as the ``open`` named them."""
    opens = [one for one in _open_at(truth, end.at) if one.id == end.id and name in one.members]
    first = opens[0] if opens else end
    since = first.at - TELLING_TIME if opens else 0.0
    cases = _cases_in(truth, first, name)
    recovered = [truth.may_have_recovered(case, since, end.at) for case in cases]
    return all(recovered) if _named_checks(first, name) else any(recovered)


def _called_recovered(message: Message) -> list[str]:
    if message.ending == Ending.RETURNED:
        return list(message.members)
    match = _RECOVERED.search(message.text)
    return _MEMBER.findall(match[1]) if match else []


def _falsely_resolved(truth: Truth) -> Iterator[str]:
    for one in _ends(truth):
        for name in _called_recovered(one):
            if not _has_recovered(truth, one, name):
                yield f"{_cite(one)}, but {name} had not recovered"


def _falsely_closed(truth: Truth) -> Iterator[str]:
    """Yield a violation for each incident that ended as "closed", not "resolved", without a reason.

    There are two valid reasons. One of its members has left, or was removed or reaped. Or a member
    has recovered, and it or the sender was out of touch at some earlier time, so that the sender
    may have missed the recovery.
    """
    for one in _ends(truth):
        if one.ending == Ending.RETURNED:
            continue
        unseen = (
            name for name in one.members if truth.was_apart([name, one.sender], Span(0, one.at))
        )
        has_left = any(truth.has_left(name, one.at) for name in one.members)
        if not has_left and not any(_has_recovered(truth, one, name) for name in unseen):
            yield f"{_cite(one)} says {one.ending}, but no member had gone"


def _ended_again(truth: Truth) -> Iterator[str]:
    for first, second in repeated_ends(truth.course.messages):
        if not truth.may_both_send(first, second):
            yield f"{_cite(second)} ends it again"
