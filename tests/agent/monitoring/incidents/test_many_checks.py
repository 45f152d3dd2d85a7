"""A member with many failing checks, also with more incident IDs than its tag holds."""

import asyncio

import pytest

from agent.model.fail_tag import LONGEST_FAIL_TAG
from tests.agent.monitoring.incidents.checked_pool import DELAY

pytestmark = pytest.mark.slow


async def fail_in_turn(pool, count):
    """Return by check the ID of its alarm."""
    alarms = {}
    for check in (f"check{number:02}" for number in range(count)):
        await pool.add("a", check)
        await pool.fail("a", check=check)
        await pool.told()
        (message,) = (one for one in pool.last if one.is_open)
        assert f"Failing: {check} on a." in message.text
        assert len(pool.tag("a")) <= len(LONGEST_FAIL_TAG)
        alarms[check] = message.id
    return alarms


@pytest.mark.parametrize(("count", "step"), [(5, 1), (8, -1), (20, 1)])
def test_each_check_has_its_own_alarm_and_its_own_end(play, count, step):
    async def story(pool, _):
        alarms = await fail_in_turn(pool, count)
        assert not any(one["Ending"] for one in await pool.history("b"))
        for check in list(alarms)[::step]:
            await pool.repair("a", check=check)
            assert await pool.told() == ["returned a"]
            assert pool.last[0].id == alarms[check]
        assert await pool.told() == []
        assert pool.tag("a") is None

    play(story, names="ab")


def test_alarms_outside_the_tag_outlast_restarts_and_can_end_all_at_once(play):
    async def story(pool, fleet):
        alarms = await fail_in_turn(pool, 10)
        for name in "ab":
            await fleet.stop(name)
            await fleet.start(name)
            assert await pool.told(90) == []

        await pool.put("a", "check/deregister/check05")
        assert await pool.told() == ["removed a"]
        assert pool.last[0].id == alarms.pop("check05")
        for check in alarms:
            await pool.repair("a", check=check)
        assert await pool.told(90) == 9 * ["returned a"]
        assert {one.id for one in pool.last} == set(alarms.values())

    play(story, names="ab")


@pytest.mark.parametrize("gap", [7, 11, 16])
def test_checks_that_fail_in_quick_succession_are_all_named(play, gap):
    async def story(pool, _):
        checks = [f"check{number:02}" for number in range(20)]
        for check in checks:
            await pool.add("a", check)
            await pool.fail("a", check=check)
            await asyncio.sleep(gap)
        assert set(await pool.told(90)) == {"open a"}
        assert all(sum(check in one.text for one in pool.last) == 1 for check in checks)

    play(story, names="ab")


@pytest.mark.parametrize("lag", [2, 12, 22, 32])
def test_no_member_takes_an_id_that_returns_to_the_tag(play, lag):
    async def story(pool, _):
        await fail_in_turn(pool, 7)
        await pool.repair("a", check="check00")
        await asyncio.sleep(lag)
        await pool.fail("b")
        assert sorted(await pool.told()) == ["open b", "returned a"]

    play(story, names="ab")


def test_a_check_that_must_wait_for_its_turn_joins_no_other_members_incident(play):
    async def story(pool, _):
        await fail_in_turn(pool, 8)
        for check in ("check06", "check07"):
            await pool.repair("a", check=check)
        await pool.fail("b")
        await asyncio.sleep(2)
        await pool.fail("a")
        await pool.told(90)
        assert any("Failing: web on a" in one.text for one in pool.last)

    play(story, names="ab")


def test_a_full_tag_shows_a_recovery_for_a_minute_too(play):
    async def story(pool, _):
        await fail_in_turn(pool, 8)
        await pool.repair("a", check="check00")
        await asyncio.sleep(DELAY + 55)

        assert "+" in pool.tag("a")

    play(story, names="ab")
