"""An agent that is paused past a member's due time first catches up, and then judges the member."""

import asyncio

import pytest

from agent.monitoring.incidents.missing import CATCH_UP, TOGETHER
from tests.agent.incidents.fleet import EXPECT_BACK

pytestmark = pytest.mark.slow

TOLD = 45
"""Seconds after a wake by which its messages have come."""


def messages(fleet):
    return [message.state for message in fleet.inbox if message.kind == "missing"]


async def recorded(pool, name):
    entries = (await pool.get(name, "history"))["Entries"]
    return [one["Members"] for one in entries if one["Kind"] == "missing"]


async def stop_a(fleet, observer):
    """Stop `a`, and return the time at which the observer would report it."""
    await fleet.stop("a")
    await asyncio.sleep(5)
    return fleet.monitor(observer).agent.lan.absences.expected()["a"].due_at + TOGETHER


async def sleep_until(at):
    await asyncio.sleep(at - asyncio.get_running_loop().time())


@pytest.mark.parametrize(
    ("overslept", "is_read_first"), [(30, False), (30, True), (0.1, False), (-0.1, False)]
)
def test_a_member_that_was_back_in_time_is_not_missing(play, overslept, is_read_first):
    async def story(pool, fleet):
        report_at = await stop_a(fleet, "c")
        fleet.loop.machines["c"].pause()
        fleet.loop.network.partition("frozen", [["c"]])
        await asyncio.sleep(EXPECT_BACK / 2)
        await fleet.start("a")
        await sleep_until(report_at + overslept)

        fleet.loop.machines["c"].resume()
        if is_read_first:  # before the pool has noticed the stall
            with fleet.loop.on_machine(fleet.loop.machines["c"]):
                fleet.monitor("c").incidents.refresh()
        await asyncio.sleep(0.3)
        fleet.loop.network.mend("frozen")
        await asyncio.sleep(TOLD)

        assert messages(fleet) == []
        assert await recorded(pool, "c") == []

    play(story)


@pytest.mark.parametrize("keeps_stalling", [False, True])
def test_a_member_that_stays_away_is_reported_soon_after_the_wake(play, keeps_stalling):
    async def story(pool, fleet):
        report_at = await stop_a(fleet, "b")
        observer = fleet.loop.machines["b"]
        observer.pause()
        await sleep_until(report_at + 30)
        observer.resume()

        for _ in range(round(CATCH_UP + TOGETHER) // 4 + 1):
            await asyncio.sleep(1)
            if keeps_stalling:
                observer.pause()
            await asyncio.sleep(3)
            observer.resume()

        assert await recorded(pool, "b") == [["a"]]
        await asyncio.sleep(TOLD)
        assert messages(fleet) == ["open"]

    play(story, names="ab")


def test_an_earlier_pause_does_not_delay_the_report(play):
    async def story(pool, fleet):
        report_at = await stop_a(fleet, "b")
        fleet.loop.machines["b"].pause(20)

        await sleep_until(report_at + 0.5)

        assert await recorded(pool, "b") == [["a"]]

    play(story, names="ab")
