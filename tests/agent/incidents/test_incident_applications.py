"""Messages about applications tell the truth under random faults, and planted bugs are found."""

from dataclasses import replace

import pytest

from agent.local.reporting.reporter import CheckReporter
from agent.local.reporting.troubles import Reading, Trouble
from agent.monitoring.incidents import unhealthy
from agent.monitoring.incidents.incident import Ending
from agent.pools.unhealthy import UnhealthyMembers
from tests.agent.incidents import faults
from tests.agent.incidents.__main__ import main
from tests.agent.incidents.plan import (
    Care,
    Failure,
    Fault,
    Kind,
    Pattern,
    Plan,
    draw,
    with_applications,
)
from tests.agent.incidents.record import OUTPUT
from tests.agent.incidents.rules import judge

pytestmark = pytest.mark.slow

FAILURES = (
    Failure(Pattern.DEATH, ("m0", "m1"), "web", -90, 130),
    Failure(Pattern.CRASH_LOOP, ("m2",), "web", -90, 130),
    Failure(Pattern.BLIPS, ("m1",), "queue", -90, 130),
    Failure(Pattern.DEATH, ("m3",), "web", -90, 60, Care.THROUGHOUT),
    Failure(Pattern.DEATH, ("m0",), "queue", -45, 85),
)
STORY = Plan(
    1, ("m0", "m1", "m2", "m3"), (Fault(Kind.STOP, ("m0",), 5, failures=FAILURES),), report_delay=20
)
"""Each kind of failure, and an unhealthy member that leaves and returns."""


def good_result_forgives(monkeypatch):
    real = Trouble.read

    def read(trouble, reading):
        real(trouble, reading)
        if reading is Reading.GOOD:
            trouble.critical_for = 0.0

    monkeypatch.setattr(Trouble, "read", read)


def maintenance_is_ignored(monkeypatch):
    real = CheckReporter._reading  # noqa: SLF001 - the bug is planted here

    def reading(*args, **options):
        found = real(*args, **options)
        return Reading.CRITICAL if found is Reading.EXCUSED else found

    monkeypatch.setattr(CheckReporter, "_reading", reading)


def any_end_is_a_recovery(monkeypatch):
    real = unhealthy.UnhealthyEntries._ending  # noqa: SLF001 - the bug is planted here

    def ending(*args, **options):
        return real(*args, **options) and Ending.RETURNED

    monkeypatch.setattr(unhealthy.UnhealthyEntries, "_ending", ending)


def no_key_is_shared(monkeypatch):
    monkeypatch.setattr(UnhealthyMembers, "gathering", lambda _: [])


BUGS = {
    good_result_forgives: "app-told",
    maintenance_is_ignored: "app-blame",
    any_end_is_a_recovery: "app-resolved",
    no_key_is_shared: "app-together",
}


@pytest.fixture(scope="module")
def record():
    return faults.run(STORY)


def test_no_rule_is_broken_without_a_planted_bug(record):
    assert judge(record) == []


@pytest.mark.parametrize(("plant", "rule"), BUGS.items())
def test_a_planted_bug_breaks_its_rule(monkeypatch, plant, rule):
    plant(monkeypatch)

    assert rule in {one.rule for one in judge(faults.run(STORY))}


FORGERIES = {
    "app-blame": lambda one: [replace(one, members=(*one.members, "m3"))],
    "app-stale": lambda one: [replace(one, at=one.at + 600)],
    "app-once": lambda one: [one, replace(one, at=one.at + 1)],
    "app-check": lambda one: [replace(one, text=one.text.partition("Failing")[0])],
    "app-output": lambda one: [replace(one, body=one.body + OUTPUT)],
    "app-closed": lambda one: [
        one if one.is_open else replace(one, at=one.at - 600, ending="removed")
    ],
    "app-ended": lambda one: [one] if one.is_open else [],
    "app-ended-once": lambda one: [one] if one.is_open else [one, one],
}


@pytest.mark.parametrize(("rule", "forge"), FORGERIES.items(), ids=FORGERIES)
def test_a_forged_message_breaks_its_rule(record, rule, forge):
    (episode,) = record.episodes
    messages = [forged for one in episode.course.messages for forged in forge(one)]
    episode = replace(episode, course=replace(episode.course, messages=messages))

    assert rule in {one.rule for one in judge(replace(record, episodes=[episode]))}


def test_a_message_during_a_hold_breaks_its_rule(record):
    (episode,) = record.episodes
    holds = dict.fromkeys(STORY.names, episode.course.maintenance["m3"])
    episode = replace(episode, course=replace(episode.course, holds=holds))

    assert "app-held" in {one.rule for one in judge(replace(record, episodes=[episode]))}


def test_applications_leave_the_faults_of_a_seed_as_they_are():
    plan = draw(7, list(Kind), 3)

    drawn = with_applications(plan).faults

    assert tuple(replace(one, failures=()) for one in drawn) == plan.faults


def test_random_seeds_are_right_and_the_summary_counts_their_messages(capsys):
    status = main(["-applications", "-seeds=2", "-faults=1", "-size=5"])

    summary = " ".join(capsys.readouterr().out.split())
    assert status == 0, summary
    assert "COUNT" not in summary
    assert "unhealthy: resolved" in summary
    assert "unhealthy: resolved never" not in summary
