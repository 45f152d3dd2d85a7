"""Notifications tell the truth under random faults, and each rule finds a bug that is planted for it."""

import asyncio
import os
import subprocess
import sys
from dataclasses import replace

import pytest

from agent.monitoring.incidents.tracker import Tracker
from agent.monitoring.notifications import webhook_outbox
from agent.monitoring.notifications.notifier import Notifier
from tests import ROOT
from tests.agent.incidents import faults
from tests.agent.incidents.__main__ import main
from tests.agent.incidents.plan import Ending, Fault, Kind, Plan, Twist, draw
from tests.agent.incidents.rules import judge

pytestmark = pytest.mark.slow

KILL = Fault(Kind.KILL, ("m3",), 46)
NAMES = "m0", "m1", "m2", "m3", "m4"
SWITCH = Fault(Kind.SWITCH, NAMES, 46, is_muted=True)
REMOVAL = replace(KILL, ending=Ending.REMOVED)
CLOCKS = replace(KILL, twist=Twist.CLOCKS)
MAINTENANCE = Fault(Kind.MAINTENANCE, ("m3",), 30)


def violations(fault):
    return judge(faults.run(Plan(1, NAMES, (fault,))))


def sending(change, delay=0):
    """Return a bug that posts the bodies `change(body)` instead of each body."""

    def plant(monkeypatch):
        real = webhook_outbox.post

        async def post(receiver, body, _connected):
            await asyncio.sleep(delay)
            for one in change(body):
                await real(receiver, one)

        monkeypatch.setattr(webhook_outbox, "post", post)

    return plant


def resolving(**changes):
    return sending(lambda body: [body | changes if body["end"] else body])


def replacing(owner, name, function):
    return lambda monkeypatch: monkeypatch.setattr(owner, name, function)


async def nothing(*_):
    pass


DEAF = replacing(Notifier, "_hear", nothing)
BUGS = {
    "nothing is queued": ("told", KILL, replacing(Notifier, "_add", lambda *_: None)),
    "the sender is named": ("blame", KILL, sending(lambda b: [b | {"members": [b["sender"]]}])),
    "nothing is held": ("early", MAINTENANCE, replacing(Tracker, "is_held", lambda *_: False)),
    "every agent posts": ("once", KILL, DEAF),
    "a worded message waits": ("stale", KILL, sending(lambda b: [b], delay=45)),
    "every agent posts its queue": ("merged", SWITCH, DEAF),
    "two kinds share an ID": ("id", KILL, sending(lambda b: [b, b | {"kind": "flapping"}])),
    "the end has another ID": ("ended", KILL, resolving(id="other")),
    "the end is repeated": ("ended-once", KILL, sending(lambda b: [b, b] if b["end"] else [b])),
    "every end is a return": ("ending", REMOVAL, resolving(ending="returned")),
    "the start is from another clock": ("duration", KILL, resolving(start="2001-01-01T00:00:00Z")),
    "the text has another time": ("duration", KILL, resolving(text="m3 is back after 5 m 40 s.")),
    "a listener raises": ("error", KILL, replacing(Notifier, "_add", lambda *_: 1 / 0)),
}


@pytest.mark.search(seed=[1, 3])
@pytest.mark.any_seed
@pytest.mark.parametrize("seed", [1, 2, 3])
def test_notifications_tell_the_truth_under_random_faults(seed):
    assert judge(faults.run(draw(seed, list(Kind), 3))) == []


@pytest.mark.parametrize("fault", [KILL, SWITCH, REMOVAL, CLOCKS, MAINTENANCE])
def test_no_rule_is_broken_without_a_planted_bug(fault):
    assert violations(fault) == []


@pytest.mark.parametrize("seed", [119, 271], ids=["reboot during a cut", "missed return of a flap"])
def test_an_agent_that_saw_only_a_part_repeats_nothing(seed):
    kinds = [kind for kind in Kind if kind is not Kind.LONE_START]  # as when the seeds were found

    assert judge(faults.run(draw(seed, kinds, 1))) == []


@pytest.mark.parametrize("is_muted", [False, True])
@pytest.mark.parametrize("expects_back", [False, True])
def test_an_agent_that_boots_into_a_firewall_reports_only_itself(expects_back, is_muted):
    fault = Fault(Kind.LONE_START, ("m3",), 120, is_muted=is_muted)

    record = faults.run(Plan(1, NAMES, (fault,), "m0", expects_back))

    assert judge(record) == []
    own = [m for m in record.episodes[0].messages if m.sender == "m3" and m.is_open]
    assert [m.members for m in own] == ([] if is_muted else [("m3",)])


def in_turn(monkeypatch, pause):
    """Stop and start the members of a pool in the order of their names."""

    async def spread(_round, action, names):
        for name in names:
            await action(name)
            await asyncio.sleep(pause)

    monkeypatch.setattr("tests.agent.incidents.faults._Round._spread", spread)


def told(plan):
    messages = faults.run(plan).episodes[0].messages
    return [(message.state, message.kind, message.members[-1]) for message in messages]


def test_the_last_member_to_shut_down_is_missed(monkeypatch):
    in_turn(monkeypatch, 1)
    plan = Plan(1, NAMES, (Fault(Kind.SHUTDOWN, ("m4",), 100),), expects_back=True)

    assert told(plan) == [("open", "missing", "m4"), ("resolved", "missing", "m4")]


def test_slow_boots_after_a_power_cut_are_one_incident(monkeypatch):
    in_turn(monkeypatch, 25)
    plan = Plan(1, NAMES, (Fault(Kind.BLACKOUT, ("m4",), 60),))

    assert told(plan) == [("open", "failed", "m4"), ("resolved", "failed", "m4")]


def losing_power(monkeypatch, name, after):
    """Let one more machine fail during the fault, for good."""

    async def twist(round_):
        await asyncio.sleep(after)
        await round_._fleet.kill(name, power=True)  # noqa: SLF001 - it stands in for a method

    monkeypatch.setattr("tests.agent.incidents.faults._Round._twist", twist)
    monkeypatch.setattr(faults, "MAX_CALM", 0)


def test_a_death_while_the_switch_is_down_is_the_only_open(monkeypatch):
    losing_power(monkeypatch, "m3", after=20)

    messages = told(Plan(1, NAMES, (SWITCH,)))

    assert sorted(messages) == [("open", "failed", "m3"), ("resolved", "partition", "m4")]


def test_a_later_failure_does_not_hide_in_an_open_partition(monkeypatch):
    losing_power(monkeypatch, "m3", after=40)

    messages = told(Plan(1, (*NAMES, "m5", "m6"), (Fault(Kind.RACK, ("m5", "m6"), 75),)))

    assert messages == [
        ("open", "partition", "m6"),
        ("open", "failed", "m3"),
        ("resolved", "partition", "m6"),
    ]


def test_in_a_pool_of_two_the_one_that_was_cut_off_blames_nobody():
    cable = Fault(Kind.CABLE, ("m1",), 75, is_muted=True)

    assert judge(faults.run(Plan(1, NAMES[:2], (cable,)))) == []


@pytest.mark.parametrize(("rule", "fault", "plant"), BUGS.values(), ids=BUGS)
def test_a_planted_bug_breaks_its_rule(monkeypatch, rule, fault, plant):
    plant(monkeypatch)

    assert rule in {one.rule for one in violations(fault)}


def test_a_seed_gives_the_same_story_in_every_process():
    command = [
        sys.executable,
        "-m",
        "tests.agent.incidents",
        "-views",
        "-seed=36",
        "-faults=1",
    ]

    first, second = (
        subprocess.run(
            [*command, "-kind=split", "-size=5"],
            cwd=ROOT,
            env=os.environ | {"PYTHONHASHSEED": hash_seed},
            capture_output=True,
            text=True,
            check=False,
        ).stdout
        for hash_seed in "12"
    )

    assert "FAULT split" in first
    assert "suspect > failed" in first
    assert first == second


def test_the_summary_names_the_rule_the_fault_and_the_seed(monkeypatch, capsys):
    DEAF(monkeypatch)

    status = main(["-seeds=2", "-faults=1", "-kind=kill", "-size=5"])

    assert status == 1
    assert "COUNT once kill 2 seeds 1 2" in " ".join(capsys.readouterr().out.split())
