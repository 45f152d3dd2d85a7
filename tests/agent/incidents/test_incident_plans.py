"""Faults that the search of incidents has found, as written plans. A seed's plan can change."""

import asyncio

import pytest

from tests.agent.incidents import faults
from tests.agent.incidents.plan import Fault, Kind, Plan, Twist
from tests.agent.incidents.rules import judge

pytestmark = pytest.mark.slow

NAMES = tuple(f"m{number}" for number in range(9))
TWIST = "tests.agent.incidents.faults._Round._twist"


def opened(record):
    return [(one.kind, one.members) for one in record.episodes[0].messages if one.is_open]


@pytest.mark.parametrize("restarts", [["m0"], ["m0", "m1", "m0"]], ids=["one agent", "all agents"])
def test_a_restart_soon_after_a_power_cut_leaves_one_alarm(monkeypatch, restarts):
    async def restart_early(round_):
        for name in restarts:
            await asyncio.sleep(5)
            await round_._restart(name)  # noqa: SLF001 - it stands in for a method

    monkeypatch.setattr(TWIST, restart_early)
    blackout = Fault(Kind.BLACKOUT, ("m2",), 120, twist=Twist.RESTART)

    record = faults.run(Plan(1, NAMES[:3], (blackout,), expects_back=True))

    assert opened(record) == [("failed", ("m2",))]
    assert judge(record) == []


def test_the_smaller_side_of_a_split_has_one_sender():
    record = faults.run(Plan(1001, NAMES, (Fault(Kind.SPLIT, ("m0", "m3"), 60),)))

    assert opened(record) == [("partition", ("m0", "m3"))] * 2  # one from each side
    assert judge(record) == []


@pytest.mark.pinned_seed(
    "the repair must come during a roll call, after all four were declared failed"
)
@pytest.mark.parametrize(
    ("seed", "split"),
    [
        (4, Fault(Kind.SPLIT, ("m0", "m1", "m5", "m6"), 7.3, is_muted=True)),
        (9, Fault(Kind.SPLIT, ("m0", "m1", "m5", "m7"), 7.4)),
    ],
    ids=["a failed member misses its ping", "members that were never suspect miss theirs"],
)
def test_pings_from_before_a_repair_blame_nobody(seed, split):
    messages = faults.run(Plan(seed, NAMES, (split,))).episodes[0].messages

    assert {name for one in messages for name in one.members} == set(split.members)
    own = [one.text for one in messages if one.sender in split.members]
    assert len(own) == 1
    assert "reach 5 members again" in own[0]


def test_a_death_during_a_short_split_is_still_reported(monkeypatch):
    async def lose_power(round_):
        await asyncio.sleep(1)
        await round_._fleet.kill("m2", power=True)  # noqa: SLF001 - it stands in for a method

    monkeypatch.setattr(TWIST, lose_power)
    monkeypatch.setattr(faults, "MAX_CALM", 0)
    monkeypatch.setattr(faults, "CALM", 100)
    split = Fault(Kind.SPLIT, ("m0", "m1", "m5", "m6"), 7.3, is_muted=True)

    assert ("failed", ("m2",)) in opened(faults.run(Plan(4, NAMES, (split,))))
