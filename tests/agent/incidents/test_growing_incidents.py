"""Machines that lose power one after another make one partition, which grows after its message."""

import asyncio

import pytest

from tests.agent.incidents import faults
from tests.agent.incidents.fleet import Fleet
from tests.agent.incidents.plan import Fault, Kind, Plan
from tests.agent.incidents.rules import judge

pytestmark = pytest.mark.slow

NAMES = tuple(f"m{number:02}" for number in range(15))
VICTIMS = NAMES[8:]
NOTIFICATIONS = "agent.monitoring.notifications"


@pytest.fixture
def play(monkeypatch):
    kill = Fleet.kill

    async def kill_in_turn(fleet, name, **how):
        await asyncio.sleep(6 * (name > VICTIMS[2]))
        await kill(fleet, name, **how)

    monkeypatch.setattr(Fleet, "kill", kill_in_turn)
    return lambda: faults.run(Plan(1, NAMES, (Fault(Kind.RACK, VICTIMS, 120),)))


def test_every_member_of_a_growing_partition_is_named_while_it_is_down(play):
    record = play()

    opens = [one for one in record.episodes[0].messages if one.is_open]
    assert {name for one in opens for name in one.members} == set(VICTIMS)
    assert [one.id for one in opens] == [opens[0].id] * 2
    assert judge(record) == []


def test_the_search_finds_growth_that_is_not_told(play, monkeypatch):
    monkeypatch.setattr(f"{NOTIFICATIONS}.growth.Growth.gained", lambda *_: 0)

    assert "grown" in {one.rule for one in judge(play())}
