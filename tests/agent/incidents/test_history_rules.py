"""The histories are true for each member, and each rule about them finds a bug that is planted for it."""

import asyncio

import pytest

from agent.monitoring.incidents import grouping, listing, spans
from agent.pools.beginnings import Beginnings
from tests.agent.incidents import faults
from tests.agent.incidents.plan import Fault, Kind, Plan
from tests.agent.incidents.rules import judge

pytestmark = pytest.mark.slow

NAMES = "m0", "m1", "m2", "m3", "m4"
KILL = Fault(Kind.KILL, ("m3",), 46)
IN_TURN = (
    Fault(Kind.KILL, ("m1",), 12),
    Fault(Kind.PAUSE, ("m2",), 20),
    Fault(Kind.KILL, ("m3",), 12),
)
BLACKOUT = Fault(Kind.BLACKOUT, (), 10)


def broken(*story):
    return {one.rule for one in judge(faults.run(Plan(1, NAMES, story)))}


def with_spans(monkeypatch, change):
    """Plant a bug that lists `change(span, entry)` instead of each span."""

    def spans_of(entry, now):
        return [change(span, entry) for span in spans.spans_of(entry, now)]

    monkeypatch.setattr(listing, "spans_of", spans_of)


def booting_in_turn(monkeypatch):
    async def spread(_round, action, names):
        for name in names:
            await action(name)
            await asyncio.sleep(6)

    monkeypatch.setattr("tests.agent.incidents.faults._Round._spread", spread)


def restarting(monkeypatch, *, after, off):
    """Let m0 stop cleanly during the fault."""

    async def twist(round_):
        fleet = round_._fleet  # noqa: SLF001 - it stands in for a method
        await asyncio.sleep(after)
        await fleet.stop("m0")
        await asyncio.sleep(off)
        await fleet.start("m0")

    monkeypatch.setattr("tests.agent.incidents.faults._Round._twist", twist)


def test_failures_one_after_another_keep_their_times_and_causes():
    assert broken(*IN_TURN) == set()


def test_members_that_boot_in_turn_after_a_power_cut_do_not_join(monkeypatch):
    booting_in_turn(monkeypatch)

    assert broken(BLACKOUT) == set()


def test_a_member_that_is_suspect_at_the_restart_of_an_agent_does_not_join(monkeypatch):
    restarting(monkeypatch, after=0.5, off=3)

    assert broken(Fault(Kind.CABLE, ("m3",), 7)) == set()


def test_a_failure_during_the_restart_of_an_agent_is_in_its_history(monkeypatch):
    restarting(monkeypatch, after=0.5, off=15)

    assert broken(Fault(Kind.POWER, ("m3",), 46)) == set()


def test_a_failure_that_is_left_to_its_witnesses_breaks_history_kept(monkeypatch):
    restarting(monkeypatch, after=0.5, off=15)
    monkeypatch.setattr(grouping, "list_hearsay", lambda *_: None)

    assert broken(Fault(Kind.POWER, ("m3",), 46)) == {"history-kept"}


def test_a_forgotten_peer_breaks_history_join(monkeypatch):
    booting_in_turn(monkeypatch)
    monkeypatch.setattr(Beginnings, "is_first_sight", lambda *_: False)

    assert broken(BLACKOUT) == {"history-join"}


def test_the_times_of_the_whole_group_break_history_time(monkeypatch):
    monkeypatch.setattr(listing, "spans_of", lambda *_: [])

    assert "history-time" in broken(*IN_TURN)


@pytest.mark.parametrize(
    ("rule", "field"),
    [("history-blame", {"member": "m1"}), ("history-cause", {"cause": "its machine was down"})],
)
def test_a_false_span_breaks_its_rule(monkeypatch, rule, field):
    with_spans(monkeypatch, lambda span, _: span._replace(**field))

    assert rule in broken(KILL)
