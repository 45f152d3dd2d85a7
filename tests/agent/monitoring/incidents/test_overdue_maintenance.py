"""A node's maintenance excuses its checks only until the window of ``-for`` is over."""

import asyncio

import pytest

from tests.agent.monitoring.incidents.checked_pool import TOLD

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("restarts", [False, True])
def test_a_check_that_failed_in_the_window_is_reported_after_it(play, restarts):
    async def story(pool, fleet):
        await pool.put("a", "maintenance?enable=true&for=3m")
        await pool.fail("a")
        if restarts:
            await fleet.stop("a")
            await fleet.start("a")
            await pool.fail("a")
        assert await pool.told(180) == []
        assert await pool.told() == ["open a"]
        await pool.repair("a")
        assert await pool.told() == ["returned a"]

    play(story, names="ab")


def test_the_last_window_counts(play):
    async def story(pool, _):
        await pool.put("a", "maintenance?enable=true&for=1m")
        await pool.fail("a")
        await asyncio.sleep(70)  # it has run out, but the delay has not
        await pool.put("a", "maintenance?enable=true&for=1h")
        assert await pool.told(300) == []
        await pool.put("a", "maintenance?enable=true&for=10s")
        assert await pool.told(10 + TOLD) == ["open a"]

    play(story, names="a")


@pytest.mark.parametrize("follows_window", [False, True])
def test_maintenance_without_a_window_stays_silent(play, follows_window):
    async def story(pool, _):
        if follows_window:
            await pool.put("a", "maintenance?enable=true&for=1s")
            await asyncio.sleep(5)
            await pool.put("a", "maintenance?enable=false")
        await pool.put("a", "maintenance?enable=true")
        await pool.fail("a")
        assert await pool.told(600) == []

    play(story, names="a")


def test_no_mark_of_maintenance_alerts_after_the_window(play):
    """Nor does an alias that repeats one, or the check of a service with maintenance of its own."""

    async def story(pool, _):
        await pool.put("a", "check/register", {"Name": "mirror", "AliasNode": "a"})
        await pool.put("a", "service/register", {"Name": "shop", "Check": {"TTL": "1h"}})
        await pool.put("a", "service/maintenance/shop?enable=true")
        await pool.put("a", "maintenance?enable=true&for=10s")
        await pool.fail("a", check="service:shop")
        assert await pool.told(300) == []

    play(story, names="a")
