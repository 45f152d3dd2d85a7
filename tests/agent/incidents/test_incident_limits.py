"""The judge allows for the limits that the manual states, and for nothing just beyond them."""

from dataclasses import replace
from math import inf

import pytest

from tests.agent.incidents import faults
from tests.agent.incidents.plan import Fault, Kind, Plan, Twist
from tests.agent.incidents.record import Episode, Message, Record, Span
from tests.agent.incidents.rules import judge

pytestmark = pytest.mark.slow

NAMES = tuple(f"m{number}" for number in range(9))
SMALLER = NAMES[:4]
LARGER = NAMES[4:]
BEGAN = 100.0


def broken(record):
    return {one.rule for one in judge(record)}


def opened(sender, member, *, kind="failed"):
    return Message(BEGAN + 15, member, "open", kind, (member,), sender, "", None, None)


def resolved(sender, *members, unreachable=(), at=BEGAN + 30, lasted=2):
    kind = "partition" if len(members) > 1 else "failed"
    key = "".join(members)
    return Message(
        at, key, "resolved", kind, members, sender, "", "returned", lasted, "", unreachable
    )


# A clock that is ahead during a hold


def hold(clocks, *, kind=Kind.MAINTENANCE, later=None):
    """Return a hold of 60 s for m3. m0 tells of its failure 45 s early, and m1 of its return."""
    episode = Episode(Fault(kind, ("m3",), 30), BEGAN, BEGAN + 60, BEGAN + 30, BEGAN + 30)
    episode.clock_errors = [(-inf, clocks), *([later] if later else [])]
    episode.messages = [opened("m0", "m3"), resolved("m1", "m3", at=BEGAN + 35)]
    return Record(Plan(1, NAMES, (), expects_back=True), [episode])


ALL_AHEAD = dict.fromkeys(NAMES, 3600)
HOLDS = {
    "the sender is far enough ahead": (hold({"m0": 1845}), set()),
    "the member is behind": (hold({"m3": -3600}), set()),
    "all clocks are set in the hold": (hold({}, later=(BEGAN + 10, ALL_AHEAD)), set()),
    "the excess is too small": (hold({"m0": 1830}), {"early"}),
    "the sender is behind": (hold({"m0": -3600}), {"early"}),
    "another agent is ahead": (hold({"m2": 3600}), {"early"}),
    "all clocks were set before": (hold(ALL_AHEAD), {"early"}),
    "the clock is set after the message": (hold({}, later=(BEGAN + 20, {"m0": 3600})), {"early"}),
}


@pytest.mark.parametrize(("record", "rules"), HOLDS.values(), ids=HOLDS)
def test_a_hold_may_end_early_only_by_the_excess_of_the_senders_clock(record, rules):
    assert broken(record) == rules


def test_no_clock_shortens_expect_back():
    record = hold({"m0": 3600}, kind=Kind.STOP)
    (episode,) = record.episodes
    episode.messages = [replace(one, kind="missing") for one in episode.messages]

    assert broken(record) == {"early"}


@pytest.mark.parametrize(("ahead", "is_wrong"), [(1830, True), (1850, False)])
def test_the_same_holds_for_an_unhealthy_member(ahead, is_wrong):
    record = hold({"m0": ahead})
    course = record.episodes[0].course
    course.holds["m4"] = Span(BEGAN, BEGAN + 60)
    course.messages = [opened("m0", "m4", kind="unhealthy")]

    assert ("app-held" in broken(record)) is is_wrong


def test_an_agent_whose_clock_is_an_hour_ahead_notifies_during_a_hold(monkeypatch):
    class Ahead(faults.Fleet):
        def __init__(self, *arguments):
            super().__init__(*arguments)
            self.clock_errors["m0"] = 3600

    monkeypatch.setattr(faults, "Fleet", Ahead)

    record = faults.run(Plan(1, NAMES[:5], (Fault(Kind.MAINTENANCE, ("m3",), 30),)))

    (episode,) = record.episodes
    assert [one.sender for one in episode.messages if one.is_open] == ["m0"]
    assert judge(record) == []
    episode.clock_errors.clear()
    assert broken(record) == {"early"}


# A split that ends before its verdicts are complete

WHOLE = resolved("m5", *SMALLER)
OWN_SIDE = replace(resolved("m1", *SMALLER, unreachable=LARGER), id="own side")


def split(message, *, seconds=7, kind=Kind.SPLIT):
    """Return a cut whose end m5 has told in full, and another agent in this message."""
    ended = BEGAN + seconds
    episode = Episode(Fault(kind, SMALLER, seconds), BEGAN, BEGAN, ended, ended)
    episode.messages = [WHOLE, message]
    return Record(Plan(1, NAMES, ()), [episode])


MERGED = {"merged"}
VIEW = {"view", "merged"}
BLAME = {"blame", "merged"}
SPLITS = {
    "the larger side lost one": (split(resolved("m4", "m1")), MERGED),
    "the smaller side lost one": (split(resolved("m0", "m4")), VIEW),
    "the smaller side lost two": (split(resolved("m1", "m4", "m5")), VIEW),
    "the smaller side counts both": (split(OWN_SIDE), MERGED),
    "just short enough": (split(resolved("m0", "m4"), seconds=19.9), VIEW),
    "too long": (split(resolved("m0", "m4"), seconds=20), BLAME),
    "no split": (split(resolved("m0", "m4"), kind=Kind.RACK), BLAME),
    "an ID is repeated": (split(replace(OWN_SIDE, id=WHOLE.id)), {"merged", "ended-once"}),
    "an alarm about the larger side": (split(opened("m0", "m4"), seconds=15), {*BLAME, "ended"}),
    "both sides are blamed": (split(resolved("m0", "m1", "m5")), BLAME),
    "the larger side blames itself": (split(resolved("m4", "m5")), BLAME),
    "a false length": (split(resolved("m0", "m4", lasted=300)), {*VIEW, "duration"}),
}


@pytest.mark.parametrize(("record", "rules"), SPLITS.values(), ids=SPLITS)
def test_only_the_end_of_a_short_split_may_name_the_larger_side(record, rules):
    assert broken(record) == rules


FOUND = {
    "both sides tell": (
        Plan(
            0,
            NAMES,
            (Fault(Kind.SPLIT, ("m1", "m2", "m3", "m7"), 7, twist=Twist.CLOCK, is_muted=True),),
        ),
        MERGED,
    ),
    "the smaller side has lost one member": (
        Plan(
            57,
            NAMES[:7],
            (Fault(Kind.SPLIT, ("m1", "m4", "m5"), 7.6, twist=Twist.RESTART, is_muted=True),),
        ),
        VIEW,
    ),
}


@pytest.mark.parametrize(("plan", "rules"), FOUND.values(), ids=FOUND)
def test_agents_tell_different_parts_of_a_short_split(plan, rules):
    assert broken(faults.run(plan)) == rules
