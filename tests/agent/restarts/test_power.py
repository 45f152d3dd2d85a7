"""Real power cuts of real agents, and the rules that judge them."""

import random
import subprocess
import sys
from itertools import islice

import pytest

from tests import ROOT
from tests.agent.restarts.history import Run
from tests.agent.restarts.power.record import MEMBERS, Cut, Found, Kind, Promises, Record
from tests.agent.restarts.power.rounds import schedule
from tests.agent.restarts.power.rules import costs, judge
from tests.support.prerequisites import require_power_disks


@pytest.mark.system
def test_agents_keep_their_promises_through_a_power_cut_of_each_kind():
    require_power_disks()
    flags = ["-power", "-seed=1", f"-cycles={len(Kind)}"]
    command = [sys.executable, "-m", "tests.agent.restarts", *flags]

    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stdout + done.stderr
    assert done.stdout.count("1, of which 0 failed") == len(Kind)


@pytest.mark.parametrize("kinds", [list(Kind), [Kind.KEYS, Kind.WRITES]])
def test_two_passes_cut_each_kind_at_one_member_and_at_all(kinds):
    cuts = islice(schedule(kinds, random.Random(1)), 2 * len(kinds))

    assert len({cut.title for cut in cuts}) == 2 * len(kinds)


@pytest.fixture
def record():
    """A correct record. At time 100, ``one`` loses its power."""
    cut = Cut(Kind.HANDLERS, ("one",), at=100, acknowledged=2)
    cut.node_ids = {name: f"id-{name}" for name in MEMBERS}
    cut.promises = Promises({"kv/1"}, {"kv/2"}, "deploy-2")
    cut.fired = {"job-1": "two", "deploy-2": "one"}
    cut.later = ["job-4", "deploy-5"]
    record = Record([cut])
    times = {"job-1": 10, "deploy-2": 20, "job-4": 110, "deploy-5": 120}
    for name in MEMBERS:
        feed = [("series", label) for label in times]
        cut.found[name] = Found(f"id-{name}", {"kv/1"}, "deploy-2", feed)
        for label, at in times.items():
            add_run(record, name, label, at)
    return record


def add_run(record, member, label, at):
    record.runs.append(Run(member, label.partition("-")[0], [label], at))
    record.runs.sort(key=lambda run: run.start)


def run_of(record, label):
    return next(run for run in record.runs if (run.member, run.events) == ("one", [label]))


def found(record):
    return record.cuts[0].found["one"]


def lose_everywhere(record, label):
    for one in record.cuts[0].found.values():
        one.feed.remove(("series", label))


def broken_rules(record):
    return {line.partition(":")[0] for wrong in judge(record) for line in wrong}


def test_a_correct_record_passes_and_its_events_are_counted(record):
    assert judge(record) == [[]]
    assert costs(record)["events accepted"] == 2


@pytest.mark.parametrize(
    ("rule", "damage"),
    [
        ("stuck", lambda r: vars(r.cuts[0]).update(stuck="one ended with status 1", found={})),
        ("evidence", lambda r: r.cuts[0].found.pop("two")),
        ("evidence", lambda r: r.cuts[0].later.clear()),
        ("evidence", lambda r: vars(r.cuts[0]).update(acknowledged=0)),
        ("identity", lambda r: vars(found(r)).update(node_id="new")),
        ("lost", lambda r: found(r).things.clear()),
        ("undeleted", lambda r: found(r).things.add("kv/2")),
        ("retained", lambda r: vars(found(r)).update(version="deploy-1")),
        ("retained", lambda r: vars(found(r)).update(version="")),
        ("retained", lambda r: vars(found(r)).update(doubts="its file was damaged")),
        ("missing", lambda r: lose_everywhere(r, "job-1")),  # its sender kept its power
        ("missing", lambda r: lose_everywhere(r, "deploy-2")),  # its sender lost its power
        ("missing", lambda r: lose_everywhere(r, "job-4")),  # it was fired after the cut
        ("missing", lambda r: found(r).feed.remove(("series", "deploy-2"))),  # others have it
        ("twice", lambda r: found(r).feed.append(("other", "job-1"))),
        ("order", lambda r: found(r).feed.reverse()),
        ("skipped", lambda r: r.runs.remove(run_of(r, "job-4"))),
        ("skipped", lambda r: r.runs.remove(run_of(r, "deploy-5"))),
        ("untold", lambda r: r.runs.remove(run_of(r, "job-1"))),
        ("repeated", lambda r: add_run(r, "two", "job-1", 105)),
        ("repeated", lambda r: add_run(r, "one", "job-4", 115)),
        ("repeated", lambda r: add_run(r, "one", "job-1", 15)),
        ("latest", lambda r: add_run(r, "one", "deploy-2", 105)),
        ("latest", lambda r: add_run(r, "one", "deploy-1", 105)),
        ("latest", lambda r: add_run(r, "one", "deploy-1", 25)),
    ],
)
def test_a_broken_record_breaks_its_rule_and_no_other(record, rule, damage):
    damage(record)

    assert broken_rules(record) == {rule}


def test_an_event_may_be_lost_after_a_warning_of_its_sender(record):
    record.cuts[0].warned = {"one"}
    lose_everywhere(record, "deploy-2")

    assert judge(record) == [[]]
    assert costs(record)["events lost everywhere"] == 1


def test_an_ordinary_run_may_repeat_across_a_cut_of_its_member(record):
    add_run(record, "one", "job-1", 105)

    assert broken_rules(record) == set()
    assert costs(record)["ordinary runs repeated"] == 1


@pytest.mark.parametrize(("told_at", "expected"), [(110, set()), (50, {"untold"})])
def test_a_handler_may_skip_an_event_if_it_is_told_after_the_cut(record, told_at, expected):
    record.runs.remove(run_of(record, "job-1"))
    vars(run_of(record, "job-4")).update(missed=1, start=told_at)

    assert broken_rules(record) == expected


def test_a_violation_counts_for_the_last_cut_before_it(record):
    first = record.cuts[0]
    record.cuts.append(Cut(Kind.KEYS, MEMBERS, 200, 1, later=first.later, found=first.found))
    add_run(record, "one", "deploy-5", 210)

    assert judge(record) == [[], ["latest: deploy-5 ran after deploy-5 (at one)"]]
